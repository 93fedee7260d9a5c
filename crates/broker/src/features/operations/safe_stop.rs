//! Decides whether a node can stop without making a partition unavailable (`/stopz`).
//!
//! A rolling restart is safe if nodes stop one at a time, and only while the replicas on all other nodes are in
//! sync. The controller gives one node the *turn* to stop, and keeps the turn in memory until that node stops or a
//! minute has passed. The turn need not be durable: once the node has stopped, its replicas are out of sync until
//! it has caught up, and any controller then refuses other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::{Replica, State};
use floe_model::{Incarnation, Level, NodeId, RaftGroupId, ReplicaId};
use floe_raft::{Member, RaftGroup};
use floe_rpc::{ClusterReply, ClusterRequest, PeerIdentity, StopVerdict};
use futures::future::join_all;

use super::Operations;
use crate::error::Error;
use crate::features::operations::stop_turn::Turn;
use crate::features::replicas::reconfiguration::is_caught_up;

/// The timeout of the controller's request to each node.
const ANSWER: Duration = Duration::from_secs(2);
/// The timeout of the request to the controller, which in turn queries all nodes.
const VERDICT: Duration = Duration::from_secs(5);
/// The minimum number of replicas that a Raft group needs in order to be considered when deciding whether a node may
/// stop. A smaller group becomes unavailable whenever one of its nodes stops, so waiting would not help.
const REPLICAS_MIN: usize = 3;

impl Operations {
    /// Asks the controller whether this node can stop now without making a partition unavailable. If `takes_turn` is
    /// set, a positive response also reserves the permission to stop for this node, so that other nodes that ask are
    /// refused.
    ///
    /// # Errors
    /// The controller is not known or did not answer, or this node would lose the identity provider's keys.
    pub(crate) async fn may_stop(&self, takes_turn: bool) -> Result<StopVerdict, Error> {
        let core = &self.core;
        if takes_turn {
            core.note_stop_request();
        }

        // Nothing depends on a node that belongs to no cluster, and it has no controller to ask.
        if core.journal.identity().cluster_id.is_none() {
            return Ok(StopVerdict::default());
        }

        self.security.check_keys_survive_restart().await?;
        let controller = core.live_controller().ok_or(Error::NotController(None))?;
        if !self.understands_turns(controller) {
            return Ok(StopVerdict {
                unasked: vec![controller],
                ..StopVerdict::default()
            });
        }
        let request = ClusterRequest::MayStop { takes_turn };
        match core.raft.cluster_call(controller, request, VERDICT).await {
            Ok(ClusterReply::MayStop(verdict)) => Ok(verdict),
            Ok(_) => Err(Error::Internal),
            Err(error) => {
                tracing::info!(%controller, %error, "could not ask the controller whether this node can stop");
                Err(Error::NotController(None))
            }
        }
    }
}

impl Operations {
    /// Decides whether a node can stop. Only the controller serves this request.
    pub(crate) async fn judge_stop(
        &self,
        principal: &PeerIdentity,
        takes_turn: bool,
    ) -> Result<StopVerdict, Error> {
        if !self.core.controller.is_local() {
            return Err(Error::NotController(None));
        }
        let now = self.core.env.clock.now();
        let of_another = |node| StopVerdict {
            turn_of: Some(node),
            ..StopVerdict::default()
        };
        let still_runs = |node, incarnation| self.still_runs(node, incarnation);
        if let Some(other) = self
            .stop_turn
            .of_another(principal.node_id, now, still_runs)
        {
            return Ok(of_another(other));
        }
        let turn = Turn {
            node: principal.node_id,
            incarnation: principal.incarnation,
            since: now,
        };
        // Reserve the permission to stop before querying the other nodes, so that only one of several concurrent
        // requests proceeds.
        if takes_turn && let Err(other) = self.stop_turn.take(turn) {
            return Ok(of_another(other));
        }
        let verdict = self.check_other_nodes(principal.node_id).await;
        if takes_turn && !verdict.is_yes() {
            self.stop_turn.give_back(turn);
        }
        Ok(verdict)
    }

    fn still_runs(&self, node: NodeId, incarnation: Incarnation) -> bool {
        if node == self.core.config.node_id {
            return incarnation == self.core.process.identity.incarnation;
        }
        let process = self.core.raft.process_at(node);
        self.core.is_alive(node) && process.is_none_or(|process| process.incarnation == incarnation)
    }

    fn understands_turns(&self, node: NodeId) -> bool {
        let process = || self.core.raft.process_at(node);
        node == self.core.config.node_id
            || process().is_some_and(|process| process.levels.newest >= Level::REASSIGNMENT)
    }

    /// Asks every leader whether all replicas on nodes other than `leaving` are in sync.
    async fn check_other_nodes(&self, leaving: NodeId) -> StopVerdict {
        let state = self.core.metadata.state();
        let nodes = state.nodes().map(|node| node.registration.node_id);
        let nodes: Vec<_> = nodes.filter(|&node| self.core.is_alive(node)).collect();
        let asked = nodes.into_iter().map(|node| async move {
            if !self.understands_turns(node) {
                return (node, None);
            }
            let request = ClusterRequest::NodesBehind;
            match self.core.raft.cluster_call(node, request, ANSWER).await {
                Ok(ClusterReply::NodesBehind { nodes }) => (node, Some(nodes)),
                Ok(_) | Err(_) => (node, None),
            }
        });
        let (mut behind, mut unasked) = (BTreeSet::new(), Vec::new());
        for (node, answer) in join_all(asked).await {
            match answer {
                Some(nodes) => behind.extend(nodes),
                None => unasked.push(node),
            }
        }
        behind.remove(&leaving);
        let sets = state.replica_sets();
        let is_stuck = |set: &&floe_metadata::ReplicaSet| {
            set.replicas.len() >= REPLICAS_MIN && self.core.live_leader(set).is_none()
        };
        StopVerdict {
            turn_of: None,
            behind: behind.into_iter().collect(),
            without_leader: u32::try_from(sets.filter(is_stuck).count()).unwrap_or(u32::MAX),
            unasked,
        }
    }

    /// The nodes that have an out-of-sync replica in a Raft group that this node leads. The list also includes this
    /// node itself while it is opening replicas, has damaged replicas, or is stopping.
    pub(crate) fn nodes_behind(&self) -> Vec<NodeId> {
        let state = self.core.metadata.state();
        let groups = self.core.raft.groups().into_iter();
        let led = groups.filter(|group| group.role().serving_epoch().is_some());
        let mut behind: BTreeSet<_> = led
            .flat_map(|group| self.lacking_in(&state, &group))
            .collect();
        let is_opening = *self.replicas.unopened.borrow() != Some(0)
            || !self.replicas.awaiting_healing.lock().is_empty()
            || self.core.outdated_count(&state) > 0;
        if is_opening
            || self.core.draining.is_cancelled()
            || !self.core.journal.damaged_groups().is_empty()
        {
            behind.insert(self.core.config.node_id);
        }
        behind.into_iter().collect()
    }

    /// For a Raft group that this node leads, the nodes whose replica is unreachable, lagging or not a voter yet.
    fn lacking_in(&self, state: &State, group: &RaftGroup) -> Vec<NodeId> {
        let members = group.members();
        let end = group.log().last_log_id().unwrap_or_default().index;
        let wanted: Vec<(ReplicaId, NodeId)> = if group.id() == RaftGroupId::METADATA {
            let voters = members.iter().filter(|one| one.votes);
            let place = |one: &Member| (one.replica.replica_id, one.replica.node_id);
            voters.map(place).collect()
        } else {
            let Some(set) = state.replica_set(group.id()) else {
                return Vec::new();
            };
            // Ignore replicas that a reassignment is still adding, because the Raft group does not depend on them yet.
            let kept = set
                .replicas
                .iter()
                .filter(|one| !set.is_adding(one.node_id));
            let place = |one: &Replica| (one.replica_id, one.node_id);
            kept.map(place).collect()
        };

        // The health report measures lag in time. A few large entries can put a follower many seconds behind.
        let lagging = self.core.health.report_of(self.core.config.node_id).lagging;
        let is_in_sync = |member: &Member| {
            let node = member.replica.node_id;
            let has_all = member.matching.is_some_and(|at| at.index >= end);
            let is_lagging = !has_all && lagging.contains(&(group.id(), node));

            // The leader still remembers the progress of a replica whose node has returned with another disk.
            let disk = self.core.raft.disk_of(node);
            let is_present = self.core.is_alive(node)
                && disk.is_none_or(|disk| disk == member.replica.node_uuid);

            member.votes && is_present && is_caught_up(member, end) && !is_lagging
        };

        let is_whole = |replica: ReplicaId, node: NodeId| {
            let member = members.iter().find(|one| one.replica.replica_id == replica);
            node == self.core.config.node_id || member.is_some_and(is_in_sync)
        };
        let lacking = wanted
            .into_iter()
            .filter(|&(replica, node)| !is_whole(replica, node));
        lacking.map(|(_, node)| node).collect()
    }
}
