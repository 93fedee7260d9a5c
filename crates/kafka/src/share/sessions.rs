//! The share sessions of a gateway, and their epochs.
//!
//! Invariant: as in Kafka, a member has one session. Any connection can continue it, and it ends with the one that opened it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use floe_broker::api::{Error, RetryCause, ShareSession};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{GroupName, MemberId};
use parking_lot::Mutex;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;

pub(crate) const OPEN_EPOCH: i32 = 0;
pub(crate) const CLOSE_EPOCH: i32 = -1;

pub(crate) type Member = (GroupName, MemberId);

/// The session of each member. The node limits their number.
///
/// Dropping a session releases its records, so that is done outside the mutex.
#[derive(Debug, Default)]
pub(crate) struct ShareSessions {
    by_member: Mutex<BTreeMap<Member, Entry>>,
    next_owner_id: AtomicU64,
}

#[derive(Debug)]
struct Entry {
    session: Arc<ShareSession>,
    next_epoch: i32,
    owner_id: u64,
    /// Whether the client may count on a partition whose topic did not exist.
    has_missed_topic: bool,
    /// [`KafkaIds::returns`](floe_broker::api::KafkaIds::returns) at its last fetch.
    topic_returns: u64,
}

impl ShareSessions {
    pub(crate) fn remove(&self, member: &Member) {
        let removed = self.by_member.lock().remove(member);
        drop(removed);
    }

    /// Fails if a topic that the session has missed may be back under its Kafka id. The client sees no change in that, so
    /// it names those partitions again only in a new session.
    pub(crate) fn check_no_topic_returned(
        &self,
        member: &Member,
        misses_topic: bool,
        topic_returns: u64,
    ) -> Result<(), AdminError> {
        let mut all = self.by_member.lock();
        let Some(entry) = all.get_mut(member) else {
            return Ok(());
        };

        entry.has_missed_topic |= misses_topic;
        let earlier_returns = std::mem::replace(&mut entry.topic_returns, topic_returns);
        if entry.has_missed_topic && earlier_returns != topic_returns {
            let reason = "a topic of the session was restored";
            return Err(AdminError::new(KafkaError::SHARE_SESSION_NOT_FOUND, reason));
        }
        Ok(())
    }
}

/// Ends the sessions that a connection has opened when it is dropped.
#[derive(Debug)]
pub(crate) struct SessionOwner {
    sessions: Arc<ShareSessions>,
    id: u64,
}

impl Drop for SessionOwner {
    fn drop(&mut self) {
        let mut ended = Vec::new();
        self.sessions.by_member.lock().retain(|_, entry| {
            if entry.owner_id == self.id {
                ended.push(Arc::clone(&entry.session));
            }
            entry.owner_id != self.id
        });
        drop(ended);
    }
}

/// Authorizes and validates the sender of a request.
pub(crate) async fn member(
    cx: &RequestContext,
    api: ApiKey,
    group: Option<&str>,
    id: Option<&str>,
) -> Result<Member, AdminError> {
    let group = group.unwrap_or_default();
    cx.may_use_group(api, group)
        .await
        .map_err(|code| match code {
            KafkaError::GROUP_AUTHORIZATION_FAILED => {
                AdminError::new(code, "this needs Read on the group")
            }
            _ => unavailable(&Error::NotController(None)),
        })?;
    let group = GroupName::new(group).ok().filter(|_| !group.is_empty());
    let member = group.zip(MemberId::new(id.unwrap_or_default()).ok());
    member.ok_or_else(|| AdminError::invalid("the group id or the member id is missing or invalid"))
}

/// Every client responds to this code by opening a new session.
pub(crate) fn unavailable(failure: &Error) -> AdminError {
    AdminError::new(KafkaError::SHARE_SESSION_NOT_FOUND, failure.to_string())
}

/// Opens, continues or closes the member's session, as its epoch says.
pub(crate) async fn advance(
    cx: &RequestContext,
    member: &Member,
    epoch: i32,
) -> Result<Arc<ShareSession>, AdminError> {
    if epoch == OPEN_EPOCH {
        return Box::pin(open(cx, member)).await;
    }

    let mut all = cx.shared.share_sessions.by_member.lock();
    let Some(entry) = all.get_mut(member) else {
        return Err(AdminError::new(
            KafkaError::SHARE_SESSION_NOT_FOUND,
            "the member has no session on this node",
        ));
    };

    let session = Arc::clone(&entry.session);
    if epoch == CLOSE_EPOCH {
        all.remove(member);
    } else if epoch == entry.next_epoch {
        entry.next_epoch = epoch.checked_add(1).unwrap_or(1);
    } else {
        return Err(AdminError::new(
            KafkaError::INVALID_SHARE_SESSION_EPOCH,
            format!("the session expects the epoch {}", entry.next_epoch),
        ));
    }
    Ok(session)
}

/// Replaces the member's session. The member keeps its locks, because the old session ends after the new one has begun.
async fn open(cx: &RequestContext, member: &Member) -> Result<Arc<ShareSession>, AdminError> {
    let (group, id) = member.clone();
    let topic_returns = cx.broker().metadata_state().kafka_ids().returns();
    let session = match cx.broker().open_share_session(group, id).await {
        Ok(session) => Arc::new(session),
        Err(failure @ (Error::Share(_) | Error::Retry(RetryCause::TooManyShareSessions))) => {
            return Err(failure.into());
        }
        Err(failure) => return Err(unavailable(&failure)),
    };

    let sessions = &cx.shared.share_sessions;
    let owner = cx
        .connection
        .share_session_owner
        .get_or_init(|| SessionOwner {
            sessions: Arc::clone(sessions),
            id: sessions.next_owner_id.fetch_add(1, Ordering::Relaxed),
        });
    let entry = Entry {
        session: Arc::clone(&session),
        next_epoch: 1,
        owner_id: owner.id,
        has_missed_topic: false,
        topic_returns,
    };

    let replaced = sessions.by_member.lock().insert(member.clone(), entry);
    drop(replaced);
    Ok(session)
}
