//! Deletes local replicas that were removed from their Raft group or whose topic was deleted.
//!
//! Invariant: a replica is deleted only if the metadata shows that its topic is deleted, or that its group has
//! committed a membership without it.

use std::collections::BTreeSet;

use floe_journal::StoreError;
use floe_metadata::{Command, State};
use floe_model::RaftGroupId;
use futures::stream::{self, StreamExt as _};

use super::{CONCURRENT, Reconciler};
use crate::core::Slices;
use crate::metadata::METADATA_TIMEOUT;

impl Reconciler {
    /// Deletes the replicas that were removed from their Raft groups, even if the topic has since been deleted.
    /// Returns whether all of them are gone.
    pub(super) async fn delete_left(
        &mut self,
        state: &State,
        groups: &BTreeSet<RaftGroupId>,
    ) -> bool {
        // Skip replicas whose deletion the controller is waiting for as part of a topic deletion. `delete_dead` deletes
        // those replicas and confirms their deletion to the controller.
        let node_id = self.replicas.core.config.node_id;
        let mut left = Vec::new();
        let mut slices = Slices::default();
        for &group in groups {
            slices.visit(1).await;
            if !state.must_delete(node_id, group) && self.has_left(state, group) {
                left.push(group);
            }
        }

        let deleted = self.delete(&left).await;
        for group in &deleted {
            tracing::info!(%group, "deleted a replica that was removed from its group");
        }
        deleted.len() == left.len()
    }

    fn has_left(&self, state: &State, group: RaftGroupId) -> bool {
        let core = &self.replicas.core;
        let set = state.replica_set(group);
        let placed = set.and_then(|set| set.kept_on(core.config.node_id));
        let placed = placed.map(|replica| replica.replica_id);
        let is_open = placed.is_some() && placed == self.opened.get(&group).copied();
        if group == RaftGroupId::METADATA || is_open {
            return false;
        }
        // A damaged replica that is being replaced by a new replica on this node is not deleted here. The damaged files
        // are moved aside when the new replica is opened.
        let log = core.journal.group(group);
        let is_succeeded = placed.is_some() && log.is_some_and(|log| log.is_damaged().is_some());
        let stored = core.raft.stored_spec(group);
        !is_succeeded && stored.is_some_and(|stored| state.has_left(group, stored.replica_id))
    }

    /// Deletes the replicas of deleted topics, and confirms that to the controller.
    pub(super) async fn delete_dead(
        &mut self,
        state: &State,
        groups: &BTreeSet<RaftGroupId>,
    ) -> bool {
        let node_id = self.replicas.core.config.node_id;
        // A node that replays the deletion may already have a replica of the restored topic, which has a later id.
        let is_former = |group| {
            let stored = self.replicas.core.raft.stored_spec(group);
            stored.is_none_or(|stored| state.has_left(group, stored.replica_id))
        };
        let is_dead = |group: &RaftGroupId| state.must_delete(node_id, *group) && is_former(*group);
        let dead: Vec<RaftGroupId> = groups.iter().copied().filter(is_dead).collect();
        if dead.is_empty() {
            return true;
        }
        let deleted = self.delete(&dead).await;
        if deleted.is_empty() {
            return false;
        }
        let all = deleted.len() == dead.len();
        let core = &self.replicas.core;
        let command = Command::ConfirmDeleted {
            node_id,
            node_uuid: core.process.identity.node_uuid,
            raft_groups: deleted,
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => all,
            Err(error) => {
                tracing::warn!(%error, "could not confirm the deletion of replicas; retrying");
                false
            }
        }
    }

    /// Stops and deletes these replicas, and returns those that are gone.
    async fn delete(&mut self, groups: &[RaftGroupId]) -> Vec<RaftGroupId> {
        let core = &self.replicas.core;
        for group in groups {
            core.close_partition(*group);
        }
        let deleted: Vec<RaftGroupId> = stream::iter(groups.iter().copied())
            .map(|group| async move {
                match core.raft.delete_group(group).await {
                    // A node that was offline may never have created the replica.
                    Ok(()) | Err(StoreError::UnknownGroup(_) | StoreError::Deleted(_)) => {
                        Some(group)
                    }
                    Err(error) => {
                        tracing::error!(%group, %error, "could not delete the replica");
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
            self.reported_damaged.remove(group);
        }
        deleted
    }
}
