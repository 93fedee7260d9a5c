//! The sessions in which members of share groups hold locks on this node.
//!
//! A session belongs to one connection. A member that opens another one keeps its locks, so they end with its last session.
//!
//! Invariant: a session is opened only after the controller has confirmed that this node knows of every reset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use floe_model::{GroupName, MemberId, RaftGroupId, TopicIdPartition};
use floe_queue::Holder;
use parking_lot::Mutex;

use super::Queues;
use super::assignment::ShareAssignment;
use crate::error::{Error, RetryCause};
use crate::metadata::METADATA_TIMEOUT;

pub(super) const SESSIONS_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MemberKey {
    group: GroupName,
    id: MemberId,
}

#[derive(Default)]
pub(super) struct Sessions {
    members: Mutex<BTreeMap<MemberKey, Weak<Member>>>,
    pub(super) count: AtomicUsize,
    last_holder: AtomicU64,
}

/// A member's identity as a holder of locks.
pub(super) struct Member {
    queues: Weak<Queues>,
    pub(super) group: GroupName,
    id: MemberId,
    pub(super) holder: Holder,
    /// The partitions in which it has taken locks.
    pub(super) partitions: Mutex<BTreeSet<RaftGroupId>>,
    /// Counts its assignments, each of which begins with another partition.
    turn: AtomicUsize,
}

impl Member {
    fn new(queues: &Arc<Queues>, key: MemberKey) -> Arc<Self> {
        let number = queues.sessions.last_holder.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self {
            queues: Arc::downgrade(queues),
            group: key.group,
            id: key.id,
            holder: Holder(number),
            partitions: Mutex::default(),
            turn: AtomicUsize::new(number as usize),
        })
    }

    /// Counts a failed delivery for each record that the member holds.
    fn release_all(&self, queues: &Arc<Queues>) {
        let partitions = std::mem::take(&mut *self.partitions.lock());

        for group in partitions {
            // A node that stops has caused the disconnect, so the deliveries have not failed.
            if queues.core.draining.is_cancelled() {
                return;
            }
            let Some(leader) = queues.find_leader_state(group) else {
                continue;
            };

            for summary in leader.share_partitions() {
                if summary.group == self.group {
                    drop(leader.change(queues, summary.id, |delivery, rules, now| {
                        delivery.release_all(self.holder, rules, now)
                    }));
                }
            }
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let Some(queues) = self.queues.upgrade() else {
            return;
        };
        self.release_all(&queues);

        // A new session of the same member may have taken the entry already.
        let key = MemberKey {
            group: self.group.clone(),
            id: self.id.clone(),
        };
        let mut members = queues.sessions.members.lock();
        if members
            .get(&key)
            .is_some_and(|member| member.strong_count() == 0)
        {
            members.remove(&key);
        }
    }
}

/// One member's session on one connection. The member's locks end when its last session is dropped.
pub struct ShareSession {
    pub(super) member: Arc<Member>,
    assignment: Mutex<Option<Arc<ShareAssignment>>>,
}

impl ShareSession {
    /// The member's group.
    #[must_use]
    pub fn group(&self) -> &GroupName {
        &self.member.group
    }

    /// Changes the partitions that the session remembers for its client, and returns all of them.
    ///
    /// # Errors
    /// The node's sessions have too many partitions. The session should be dropped then.
    pub fn update_partitions(
        &self,
        added: &[TopicIdPartition],
        removed: &[TopicIdPartition],
    ) -> Result<Arc<ShareAssignment>, Error> {
        let mut keys = BTreeSet::<TopicIdPartition>::new();
        if let Some(current) = &*self.assignment.lock() {
            let is_assigned = |key| current.contains(key);
            if added.iter().all(is_assigned) && !removed.iter().any(is_assigned) {
                return Ok(Arc::clone(current));
            }
            keys.extend(current.keys());
        }

        keys.extend(added);
        for key in removed {
            keys.remove(key);
        }
        self.set_partitions(keys.into_iter().collect())
    }

    /// The partitions that the session remembers.
    pub(crate) fn partitions(&self) -> Option<Arc<ShareAssignment>> {
        self.assignment.lock().clone()
    }

    /// Makes the client name its partitions again.
    pub(crate) fn forget_partitions(&self) {
        *self.assignment.lock() = None;
    }

    /// Replaces the partitions that the session remembers. A partition that is named twice counts once.
    pub(crate) fn set_partitions(
        &self,
        mut keys: Vec<TopicIdPartition>,
    ) -> Result<Arc<ShareAssignment>, Error> {
        keys.sort_unstable();
        keys.dedup();

        // The old assignment ends first, so that it does not count against the new one.
        let mut current = self.assignment.lock();
        let assignment = match current.take().filter(|old| old.keys() == keys) {
            Some(unchanged) => unchanged,
            None => self.assignment_of(keys)?,
        };
        Ok(Arc::clone(current.insert(assignment)))
    }

    /// Returns an assignment of the member's group, which the session does not remember.
    ///
    /// # Errors
    /// The node's sessions have too many partitions.
    pub fn assignment_of(
        &self,
        keys: Vec<TopicIdPartition>,
    ) -> Result<Arc<ShareAssignment>, Error> {
        let queues = self.member.queues.upgrade().ok_or(Error::ShuttingDown)?;
        let turn = self.member.turn.fetch_add(1, Ordering::Relaxed);
        queues.assignments.get(self.group(), keys, turn)
    }

    /// Counts a failed delivery for each record that the member still holds, also in its other sessions.
    pub fn release_all(&self) {
        if let Some(queues) = self.member.queues.upgrade() {
            self.member.release_all(&queues);
        }
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        if let Some(queues) = self.member.queues.upgrade() {
            queues.sessions.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl std::fmt::Debug for ShareSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ShareSession")
            .field(&self.member.id)
            .finish()
    }
}

impl Queues {
    /// Returns an error for each of the partitions that the metadata does not have.
    pub(crate) async fn unknown_partitions(
        &self,
        keys: &[TopicIdPartition],
    ) -> BTreeMap<TopicIdPartition, Error> {
        let mut state = self.core.metadata.state();
        if keys.iter().all(|key| state.partition(key).is_some()) {
            return BTreeMap::new();
        }

        // This node's metadata may be behind. Unless the controller confirms it, the client should try again.
        let mut error = Error::UnknownTopicOrPartition;
        match Box::pin(self.core.confirmed_metadata()).await {
            Ok(confirmed) => state = confirmed,
            Err(_) => error = Error::Retry(RetryCause::MetadataUnconfirmed),
        }

        let unknown = keys.iter().filter(|key| state.partition(key).is_none());
        unknown.map(|key| (*key, error.clone())).collect()
    }

    pub(crate) async fn open_session(
        self: &Arc<Self>,
        group: GroupName,
        id: MemberId,
    ) -> Result<ShareSession, Error> {
        self.core.check_serving()?;
        self.check_level()?;
        self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;

        let sessions = &self.sessions;
        let mut members = sessions.members.lock();
        if sessions.count.load(Ordering::Relaxed) >= SESSIONS_MAX {
            return Err(Error::Retry(RetryCause::TooManyShareSessions));
        }
        sessions.count.fetch_add(1, Ordering::Relaxed);

        let key = MemberKey { group, id };
        let member = match members.get(&key).and_then(Weak::upgrade) {
            Some(member) => member,
            None => Member::new(self, key.clone()),
        };
        members.insert(key, Arc::downgrade(&member));

        Ok(ShareSession {
            member,
            assignment: Mutex::default(),
        })
    }
}
