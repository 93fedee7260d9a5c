//! The share sessions of one connection, and their epochs.
//!
//! Invariant: the share requests of a connection are handled one at a time, so a session needs no lock across a request.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_broker::api::{Error, ShareSession};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{GroupName, MemberId};
use parking_lot::Mutex;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;

pub(crate) const OPEN_EPOCH: i32 = 0;
pub(crate) const CLOSE_EPOCH: i32 = -1;

pub(crate) type Member = (GroupName, MemberId);

/// Each session, with the epoch of its next request. The node limits their number.
#[derive(Debug, Default)]
pub(crate) struct ShareSessions(Mutex<BTreeMap<Member, (Arc<ShareSession>, i32)>>);

impl ShareSessions {
    pub(crate) fn remove(&self, member: &Member) {
        let removed = self.0.lock().remove(member);
        drop(removed);
    }

    /// Whether a member of this group has a session on this connection.
    pub(crate) fn has_group(&self, group: &GroupName) -> bool {
        self.0.lock().keys().any(|(of, _)| of == group)
    }

    /// Whether a member with a session on this connection holds a lock on this node.
    pub(crate) fn holds_locks(&self) -> bool {
        self.0.lock().values().any(|it| it.0.holds_locks())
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
fn unavailable(failure: &Error) -> AdminError {
    AdminError::new(KafkaError::SHARE_SESSION_NOT_FOUND, failure.to_string())
}

/// Opens, continues or closes the member's session, as its epoch says.
pub(crate) async fn advance(
    cx: &RequestContext,
    member: &Member,
    epoch: i32,
) -> Result<Arc<ShareSession>, AdminError> {
    let sessions = &cx.connection.share_sessions;
    if epoch == OPEN_EPOCH {
        let opened = Box::pin(
            cx.broker()
                .open_share_session(member.0.clone(), member.1.clone()),
        )
        .await;
        let session = Arc::new(opened.map_err(|failure| match failure {
            Error::Share(_) => failure.into(),
            _ => unavailable(&failure),
        })?);
        sessions
            .0
            .lock()
            .insert(member.clone(), (Arc::clone(&session), 1));
        return Ok(session);
    }
    let mut all = sessions.0.lock();
    let unknown = || {
        AdminError::new(
            KafkaError::SHARE_SESSION_NOT_FOUND,
            "this connection has no session of the member",
        )
    };
    let (session, next) = all.get_mut(member).ok_or_else(unknown)?;
    let session = Arc::clone(session);
    match epoch {
        CLOSE_EPOCH => drop(all.remove(member)),
        _ if epoch == *next => *next = epoch.checked_add(1).unwrap_or(1),
        _ => {
            return Err(AdminError::new(
                KafkaError::INVALID_SHARE_SESSION_EPOCH,
                format!("the session expects the epoch {next}"),
            ));
        }
    }
    Ok(session)
}
