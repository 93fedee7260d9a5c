//! Whether a node may stop now: one at a time, and only while the others have everything.
//!
//! The controller gives a node its turn, and remembers that until the node stops or for a minute. After that
//! any controller can see that no other node may stop, because the stopped node's replicas lag until it is
//! back and has caught up.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::{Replica, State};
use floe_model::{Incarnation, Level, NodeId, RaftGroupId, ReplicaId};
use floe_raft::{Member, RaftGroup};
use floe_rpc::{ClusterReply, ClusterRequest, PeerIdentity, StopVerdict};
use futures::future::join_all;

use crate::Broker;
use crate::core::{Core, Turn};
use crate::error::Error;

/// For what one node is asked by the controller.
const ANSWER: Duration = Duration::from_secs(2);
/// For the controller, who asks all others.
const VERDICT: Duration = Duration::from_secs(5);
/// Entries that a replica may lack and still count: some are always on their way.
const LAG_MAX: u64 = 100;
/// A group with fewer replicas pauses whenever one of its nodes is away.
const REPLICAS_MIN: usize = 3;

impl Broker {
    /// Whether this node may stop now, by what the controller knows; with `takes_turn` no other may for a
    /// while then.
    ///
    /// # Errors
    /// The controller is not known or did not answer.
    pub async fn may_stop(&self, takes_turn: bool) -> Result<StopVerdict, Error> {
        let core = &self.core;
        let controller = core.live_controller().ok_or(Error::NotController(None))?;
        if !core.understands_turns(controller) {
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
                tracing::info!(%controller, %error, "not told whether this node may stop");
                Err(Error::NotController(None))
            }
        }
    }
}

impl Core {
    /// Answers a node that wants to stop. Only the controller does.
    pub(crate) async fn judge_stop(
        &self,
        principal: &PeerIdentity,
        takes_turn: bool,
    ) -> Result<StopVerdict, Error> {
        if !self.controller.is_here() {
            return Err(Error::NotController(None));
        }
        let now = self.env.clock.now();
        let of_another = |node| StopVerdict {
            turn_of: Some(node),
            ..StopVerdict::default()
        };
        let still_runs = |node, incarnation| self.still_runs(node, incarnation);
        if let Some(other) = self
            .cluster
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
        // Before the others are asked: of all who ask at once only one goes on.
        if takes_turn && let Err(other) = self.cluster.stop_turn.take(turn) {
            return Ok(of_another(other));
        }
        let verdict = self.look_at_others(principal.node_id).await;
        if takes_turn && !verdict.is_yes() {
            self.cluster.stop_turn.give_back(turn);
        }
        Ok(verdict)
    }

    fn still_runs(&self, node: NodeId, incarnation: Incarnation) -> bool {
        if node == self.config.node_id {
            return incarnation == self.lifecycle.identity.incarnation;
        }
        let process = self.raft.process_at(node);
        self.is_alive(node) && process.is_none_or(|process| process.incarnation == incarnation)
    }

    fn understands_turns(&self, node: NodeId) -> bool {
        let process = || self.raft.process_at(node);
        node == self.config.node_id
            || process().is_some_and(|process| process.levels.newest >= Level::OPERATIONS)
    }

    /// Whether everybody but `leaving` has what it should, by what each leader says.
    async fn look_at_others(&self, leaving: NodeId) -> StopVerdict {
        let state = self.metadata.state();
        let nodes = state.nodes().map(|node| node.registration.node_id);
        let nodes: Vec<_> = nodes.filter(|&node| self.is_alive(node)).collect();
        let asked = nodes.into_iter().map(|node| async move {
            if !self.understands_turns(node) {
                return (node, None);
            }
            let request = ClusterRequest::NodesBehind;
            match self.raft.cluster_call(node, request, ANSWER).await {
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
            set.replicas.len() >= REPLICAS_MIN && self.live_leader(set).is_none()
        };
        StopVerdict {
            turn_of: None,
            behind: behind.into_iter().collect(),
            without_leader: u32::try_from(sets.filter(is_stuck).count()).unwrap_or(u32::MAX),
            unasked,
        }
    }

    /// Nodes that lack something of what this one leads, and itself while its own replicas are not all
    /// there.
    pub(crate) fn nodes_behind(&self) -> Vec<NodeId> {
        let state = self.metadata.state();
        let groups = self.raft.groups().into_iter();
        let led = groups.filter(|group| group.role().serving_epoch().is_some());
        let mut behind: BTreeSet<_> = led
            .flat_map(|group| self.lacking_in(&state, &group))
            .collect();
        let is_opening = *self.replicas.unopened.borrow() != Some(0);
        if is_opening || self.draining.is_cancelled() || !self.journal.damaged_groups().is_empty() {
            behind.insert(self.config.node_id);
        }
        behind.into_iter().collect()
    }

    /// The nodes whose replicas of a group led here are away, do not vote, or lack entries.
    fn lacking_in(&self, state: &State, group: &RaftGroup) -> Vec<NodeId> {
        let members = group.members();
        let end = group.log().last_log_id().map_or(0, |last| last.index.0);
        let wanted: Vec<(ReplicaId, NodeId)> = if group.id() == RaftGroupId::METADATA {
            let voters = members.iter().filter(|one| one.votes);
            let place = |one: &Member| (one.replica.replica_id, one.replica.node_id);
            voters.map(place).collect()
        } else {
            let Some(set) = state.replica_set(group.id()) else {
                return Vec::new();
            };
            // One that a move brings has never counted.
            let kept = set
                .replicas
                .iter()
                .filter(|one| !set.is_adding(one.node_id));
            let place = |one: &Replica| (one.replica_id, one.node_id);
            kept.map(place).collect()
        };
        // A hundred large entries can take many seconds to copy.
        let lagging = self.health.report_of(self.config.node_id).lagging;
        let is_whole = |replica: ReplicaId, node: NodeId| {
            let member = members.iter().find(|one| one.replica.replica_id == replica);
            let matching = member.filter(|one| one.votes).and_then(|one| one.matching);
            let matching =
                matching.filter(|at| at.index.0 >= end || !lagging.contains(&(group.id(), node)));
            node == self.config.node_id
                || (self.is_alive(node) && matching.is_some_and(|at| at.index.0 + LAG_MAX >= end))
        };
        let lacking = wanted
            .into_iter()
            .filter(|&(replica, node)| !is_whole(replica, node));
        lacking.map(|(_, node)| node).collect()
    }
}
