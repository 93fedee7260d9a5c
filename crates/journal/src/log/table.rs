//! The store's table of Raft groups: creation, lookup and deletion.
//!
//! Invariants:
//! - The id of a deleted or lost group can be reused only through a renewal.
//! - The journal thread adds or removes a group immediately after its frame becomes durable, so a
//!   checkpoint image always agrees with the frames that it replaces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use floe_model::RaftGroupId;

use crate::background::queue::FileWork;
use crate::durable::on_durable;
use crate::log::core::RaftGroupCore;
use crate::log::deleted::DeletedGroups;
use crate::log::position::LogPosition;
use crate::log::state::LogState;
use crate::shared::Node;
use crate::wal::queue::FrameBody;
use crate::{Damage, Journal, LogKind, RaftGroupLog, StoreError, SyncReceipt};

/// The groups of a store.
#[derive(Default)]
pub(crate) struct RaftGroupTable {
    pub(crate) live: BTreeMap<RaftGroupId, Arc<RaftGroupCore>>,
    pub(crate) deleted: DeletedGroups,
    /// Raft groups that lost records in the journal, possibly including the record of their creation.
    pub(crate) lost: BTreeMap<RaftGroupId, Damage>,
    /// Includes every live group that is damaged. The next listing drops those that were deleted or renewed since.
    pub(crate) damaged: BTreeSet<RaftGroupId>,
}

impl RaftGroupTable {
    /// Bounds the space that the ids of deleted groups take.
    pub(crate) fn shrink_deleted(&mut self) {
        self.deleted.join_old_ranges(|ids| {
            self.live.range(ids.clone()).next().is_some() || self.lost.range(ids).next().is_some()
        });
    }
}

impl Journal {
    /// The groups that exist, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<RaftGroupId> {
        self.node().groups.lock().live.keys().copied().collect()
    }

    /// Lists the damaged and lost Raft groups in ascending order of id. The `bool` is `true` if the group's damage
    /// is durably recorded, so that the damage is still known after a restart.
    #[must_use]
    pub fn damaged_groups(&self) -> Vec<(RaftGroupId, bool)> {
        let mut table = self.node().groups.lock();
        let groups = &mut *table;

        let mut all = BTreeMap::new();
        for group in groups.damaged.iter().filter_map(|id| groups.live.get(id)) {
            let state = group.lock();
            if state.damage.is_some() {
                all.insert(group.id, state.damage_recorded);
            }
        }
        groups.damaged.retain(|id| all.contains_key(id));

        // A Raft group whose creation record was lost always counts as durably recorded, because the next startup
        // finds the loss again in the journal or in the last checkpoint.
        all.extend(groups.lost.keys().map(|id| (*id, true)));
        all.into_iter().collect()
    }

    /// Lists the Raft groups that have records in the journal, but whose creation record was lost. Their ids can be
    /// reused only through `renew_group`, not through `create_group`.
    #[must_use]
    pub fn lost_groups(&self) -> Vec<(RaftGroupId, Damage)> {
        let groups = self.node().groups.lock();
        groups
            .lost
            .iter()
            .map(|(id, damage)| (*id, *damage))
            .collect()
    }

    /// One group.
    #[must_use]
    pub fn group(&self, id: RaftGroupId) -> Option<RaftGroupLog> {
        let groups = self.node().groups.lock();
        groups.live.get(&id).cloned().map(RaftGroupLog::new)
    }

    /// Durably creates a group. Repeating the call with the same arguments has no effect.
    ///
    /// # Errors
    /// Fails if the id was deleted or lost, if the group exists with different arguments, or if the
    /// store has failed.
    pub async fn create_group(
        &self,
        id: RaftGroupId,
        kind: LogKind,
        meta: Bytes,
    ) -> Result<RaftGroupLog, StoreError> {
        let node = self.node();
        check_meta(node, &meta)?;
        let existing = {
            let groups = node.groups.lock();
            if groups.deleted.contains(id) {
                return Err(StoreError::Deleted(id));
            }
            if let Some(damage) = groups.lost.get(&id) {
                let (group, damage) = (id, *damage);
                return Err(StoreError::Lost { group, damage });
            }
            groups.live.get(&id).cloned()
        };
        if let Some(group) = existing {
            self.note_journal().await?;
            return same_group(group, kind, &meta);
        }
        let state = LogState::new(LogPosition::ORIGIN);
        let made = RaftGroupCore::new(id, kind, meta.clone(), Arc::downgrade(node), state);
        let made = Arc::new(made);
        let body = FrameBody::Create {
            kind,
            meta: meta.clone(),
        };
        // Add the Raft group to the table on the journal's writer thread, so that every checkpoint taken after the
        // group's creation record is written includes the group.
        let (table, new_group) = (Arc::downgrade(node), made.clone());
        let join = move || {
            if let Some(node) = table.upgrade() {
                let mut groups = node.groups.lock();
                if !groups.deleted.contains(new_group.id) {
                    groups.live.entry(new_group.id).or_insert(new_group);
                }
            }
        };
        durable(node, &made, body, meta.len() + 1, join).await?;
        self.note_journal().await?;
        match self.group(id) {
            Some(group) => same_group(group.core().clone(), kind, &meta),
            None => Err(StoreError::Deleted(id)),
        }
    }

    /// Whether the Raft group was deleted, and its id has not been reused for a new group since. After very many
    /// deletions, this also holds for old ids that the store has never used.
    #[must_use]
    pub fn is_deleted(&self, id: RaftGroupId) -> bool {
        self.node().groups.lock().deleted.contains(id)
    }

    /// Durably deletes a group. Its files are removed in the background.
    ///
    /// # Errors
    /// The group does not exist, or the store failed.
    pub async fn delete_group(&self, id: RaftGroupId) -> Result<(), StoreError> {
        let node = self.node();
        // Deletions may run concurrently with each other, but not with `renew_group`, which replaces a Raft group
        // with an empty one.
        let _no_renewal = node.renewals.read().await;
        let group = {
            let groups = node.groups.lock();
            if groups.deleted.contains(id) {
                return Ok(());
            }
            let group = groups.live.get(&id).cloned();
            group.ok_or(StoreError::UnknownGroup(id))?
        };
        group.mark_deleted().await;
        let (table, leaving) = (Arc::downgrade(node), group.clone());
        let leave = move || {
            if let Some(node) = table.upgrade() {
                let mut groups = node.groups.lock();
                groups.deleted.insert(id);
                groups.live.remove(&id);
                drop(groups);
                leaving.forget(&node);
                node.work.push_files(FileWork::RemoveGroup(id));
            }
        };
        durable(node, &group, FrameBody::Delete, 0, leave)
            .await
            .map(drop)
    }
}

/// Returns an error if a Raft group's meta data is too large to be stored in one journal record.
pub(crate) fn check_meta(node: &Node, meta: &Bytes) -> Result<(), StoreError> {
    let (size_bytes, limit_bytes) = (meta.len() as u64, node.frame_bytes_max() / 2);
    if size_bytes > limit_bytes {
        return Err(StoreError::TooLarge {
            size_bytes,
            limit_bytes,
        });
    }
    Ok(())
}

pub(crate) fn same_group(
    group: Arc<RaftGroupCore>,
    kind: LogKind,
    meta: &Bytes,
) -> Result<RaftGroupLog, StoreError> {
    if group.kind == kind && group.meta == *meta {
        Ok(RaftGroupLog::new(group))
    } else {
        Err(StoreError::GroupDiffers(group.id))
    }
}

/// Queues a journal frame and waits until it is durable. On success, `effect` runs on the journal's writer
/// thread.
pub(crate) async fn durable(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    body: FrameBody,
    payload_bytes: usize,
    effect: impl FnOnce() + Send + 'static,
) -> Result<SyncReceipt, StoreError> {
    let (answer, finished) = on_durable();
    let done = Box::new(move |result: Result<SyncReceipt, StoreError>| {
        if result.is_ok() {
            effect();
        }
        answer(result);
    });
    group.push_frame(node, body, payload_bytes, Some(done));
    finished.await.unwrap_or(Err(StoreError::Closed))
}
