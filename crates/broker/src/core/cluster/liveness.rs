//! Determines which nodes are running and which replicas are in sync, from the health reports of all nodes.
//!
//! A node's own failure detector cannot distinguish a failed peer from a broken link, and only a leader knows how
//! far its followers lag. Every node therefore samples what it observes and sends a report to its peers (ADR 44).
//!
//! Invariants:
//! - Reports affect only what clients and operators are told, voluntary leadership transfers, and the timing of
//!   elections. The safety of elections and commits never depends on them.
//! - A peer's report shows a node as running only if it is newer than this node's own suspicion. A failed leader is
//!   therefore not advertised any longer than it would be without reports.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::ReplicaSet;
use floe_model::NodeId;
use floe_raft::RaftGroup;
use floe_rpc::{HealthReport, LinkState};

use crate::core::Core;

/// A report older than this no longer proves that a node is running.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);

impl Core {
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        node == self.config.node_id || !self.raft.suspects(node)
    }

    /// Whether this node is unable to reach a majority of the metadata voters.
    pub(crate) fn is_cut_off(&self) -> bool {
        let voters = self.controller.group().as_ref().map(RaftGroup::voters);
        let voters = voters.unwrap_or_default();
        let alive = voters.iter().filter(|voter| self.is_alive(voter.node_id));
        2 * alive.count() <= voters.len()
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.raft.watch_nodes().borrow().keys().copied().collect()
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.is_alive(peer) && self.raft.process_at(peer).is_some()
    }

    /// Whether new partitions should be placed on `node`. Its heartbeats do not prove that, because a node can connect
    /// to its peers long before they can resolve its name. It learns of a partition only if the controller reaches it.
    pub(crate) fn can_host_new_partitions(&self, node: NodeId) -> bool {
        let controller = self.live_controller();
        if controller.is_some_and(|controller| self.health.cannot_reach(controller, node)) {
            return false;
        }

        self.reaches_registered_disk(node)
    }

    /// Whether `node` is connected, and runs on the disk that the metadata knows rather than on one that waits to replace it.
    pub(crate) fn reaches_registered_disk(&self, node: NodeId) -> bool {
        if node == self.config.node_id {
            return true;
        }

        let state = self.metadata.state();
        let registered = state.node(node).map(|node| node.registration.node_uuid);
        let process = self.raft.process_at(node);
        self.is_alive(node)
            && process.is_some_and(|it| registered.is_none_or(|known| known == it.node_uuid))
    }

    /// This node's health report, in the form in which it is sent to a peer.
    pub(crate) fn health_report(&self) -> HealthReport {
        let peers = self.peers().into_iter();
        HealthReport {
            connected: peers.filter(|&peer| self.is_connected(peer)).collect(),
            ..self.health.report_of(self.config.node_id)
        }
    }

    /// Whether this node or one of its peers receives heartbeats from `node`. Responses to clients and operators use
    /// this definition of a running node. Code that needs a direct connection from this node to `node` uses `is_alive`
    /// instead.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        if self.is_alive(node) {
            return true;
        }
        let now = self.env.clock.now();
        let silence = self.cluster.peer_facts.silence(node, now);
        // If `node` had really failed, every peer would have noticed the failure within this time.
        let noticed_after = 2 * self.config.raft.suspect_after;
        let reports = self.health.reports.read();
        reports.iter().any(|(&witness, received)| {
            let age = now.saturating_sub(received.received_at);
            received.report.connected.contains(&node)
                && age <= REPORT_AGE_MAX
                && age + noticed_after <= silence
                && self.is_alive(witness)
        })
    }

    /// Whether the replica on `node` lags behind `leader`, cannot be reached by it, or is on a disk that hangs.
    pub(crate) fn is_out_of_sync(
        &self,
        set: &ReplicaSet,
        node: NodeId,
        leader: Option<NodeId>,
    ) -> bool {
        if leader == Some(node) {
            return false;
        }
        // An idle replica has no lag, but it could not store the next record either.
        if self.has_hanging_disk(node) {
            return true;
        }
        // If the link between this node and the leader is down, the leader's report cannot arrive.
        let is_beyond_reach = |leader| !self.is_alive(leader) && self.is_running(leader);
        if node == self.config.node_id && leader.is_some_and(is_beyond_reach) {
            return true;
        }
        let reports = self.health.reports.read();
        reports.iter().any(|(&reporter, received)| {
            let HealthReport {
                lagging,
                unreachable,
                ..
            } = &received.report;
            let lags = lagging.contains(&(set.raft_group, node));
            match leader == Some(reporter) {
                true => lags || (unreachable.contains(&node) && self.is_alive(reporter)),
                // This report is from a node that no longer leads the group. The report is still used, to cover the
                // time until the new leader has measured the lag of its followers.
                false => lags && self.is_alive(reporter),
            }
        })
    }

    /// Pairs of running nodes of which one cannot reach the other, the lower id first.
    pub(crate) fn broken_links(&self) -> BTreeSet<(NodeId, NodeId)> {
        let mut links = BTreeSet::new();
        for (&from, received) in self.health.reports.read().iter() {
            if self.is_alive(from) {
                let peers = received.report.unreachable.iter();
                links.extend(peers.map(|&to| (from.min(to), from.max(to))));
            }
        }

        // A disk that has not joined does not answer its peers, however well the network works.
        let state = self.metadata.state();
        let is_member = |node| {
            let registered = state.node(node).map(|it| it.registration.node_uuid);
            let disks = self.raft.disk_of(node).zip(registered);
            self.is_running(node) && disks.is_none_or(|(presented, known)| presented == known)
        };
        links.retain(|&(one, other)| is_member(one) && is_member(other));
        links
    }

    /// Why this node has no working connection to `peer`.
    pub(crate) fn link_fault(&self, peer: NodeId) -> String {
        if let Some(name) = self.health.unresolved_peers.lock().get(&peer) {
            return name.cause.clone();
        }
        match self.raft.link_state(peer) {
            Some(LinkState::Down {
                refusal: Some(refusal),
                ..
            }) => format!("the handshake was refused: {refusal}"),
            Some(LinkState::Down { refused: true, .. }) => "the connection was refused".to_owned(),
            Some(LinkState::Down { .. }) | None => "no connection could be established".to_owned(),
            Some(LinkState::Up { .. }) => "it does not respond".to_owned(),
        }
    }
}
