//! Deletes what has no place on this node any more: replicas that left their groups, and what
//! belonged to deleted topics.
//!
//! Invariant: a replica is deleted only when metadata says that its group goes on without it, which
//! a reported committed membership proves, or that its topic is deleted.

use std::collections::BTreeSet;

use floe_journal::StoreError;
use floe_metadata::{Command, State};
use floe_model::RaftGroupId;
use futures::stream::{self, StreamExt as _};

use super::{CONCURRENT, Follower};
use crate::core::METADATA_TIMEOUT;

impl Follower {
    /// Deletes the replicas that left their groups, also of topics that were deleted since; tells
    /// whether none is left.
    pub(super) async fn delete_left(
        &mut self,
        state: &State,
        groups: &BTreeSet<RaftGroupId>,
    ) -> bool {
        // The groups of a tombstone are deleted later, because their deletion must be confirmed.
        let is_dead = |group| state.must_delete(self.core.config.node_id, group);
        let groups = groups.iter().copied();
        let left = groups.filter(|&group| !is_dead(group) && self.has_left(state, group));
        let left: Vec<RaftGroupId> = left.collect();
        let deleted = self.delete(&left).await;
        for group in &deleted {
            tracing::info!(%group, "replica that left its group deleted");
        }
        deleted.len() == left.len()
    }

    fn has_left(&self, state: &State, group: RaftGroupId) -> bool {
        let core = &self.core;
        let set = state.replica_set(group);
        let placed = set.and_then(|set| set.kept_on(core.config.node_id));
        let placed = placed.map(|replica| replica.replica_id);
        let is_open = placed.is_some() && placed == self.opened.get(&group).copied();
        if group == RaftGroupId::METADATA || is_open {
            return false;
        }
        // A damaged replica with a successor is not deleted here: the successor sets it aside.
        let log = core.journal.group(group);
        let is_succeeded = placed.is_some() && log.is_some_and(|log| log.is_damaged().is_some());
        let stored = core.raft.stored_spec(group);
        !is_succeeded && stored.is_some_and(|stored| state.has_left(group, stored.replica_id))
    }

    /// Deletes what is left of deleted topics.
    pub(super) async fn delete_dead(
        &mut self,
        state: &State,
        groups: &BTreeSet<RaftGroupId>,
    ) -> bool {
        let node_id = self.core.config.node_id;
        let is_dead = |group: &RaftGroupId| state.must_delete(node_id, *group);
        let dead: Vec<RaftGroupId> = groups.iter().copied().filter(is_dead).collect();
        if dead.is_empty() {
            return true;
        }
        let deleted = self.delete(&dead).await;
        if deleted.is_empty() {
            return false;
        }
        let all = deleted.len() == dead.len();
        let core = &self.core;
        let command = Command::ConfirmDeleted {
            node_id,
            node_uuid: core.lifecycle.identity.node_uuid,
            raft_groups: deleted,
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => all,
            Err(error) => {
                tracing::warn!(%error, "deletion not confirmed");
                false
            }
        }
    }

    /// Stops and deletes these replicas; answers which are gone.
    async fn delete(&mut self, groups: &[RaftGroupId]) -> Vec<RaftGroupId> {
        let core = &self.core;
        for group in groups {
            core.partitions.remove(*group);
        }
        let deleted: Vec<RaftGroupId> = stream::iter(groups.iter().copied())
            .map(|group| async move {
                match core.raft.delete_group(group).await {
                    // A node that was away may never have had it.
                    Ok(()) | Err(StoreError::UnknownGroup(_) | StoreError::Deleted(_)) => {
                        Some(group)
                    }
                    Err(error) => {
                        tracing::error!(%group, %error, "replica not deleted");
                        None
                    }
                }
            })
            .buffer_unordered(CONCURRENT)
            .filter_map(std::future::ready)
            .collect()
            .await;
        for group in &deleted {
            self.opened.remove(group);
            self.told.remove(group);
        }
        deleted
    }
}
