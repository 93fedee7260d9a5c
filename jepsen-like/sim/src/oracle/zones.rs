//! Checks that the Raft groups of a cluster with several nodes per zone tolerate the loss of any zone.
//!
//! The zones come from the simulator and not from the metadata, and no code of the planner or of `floe doctor` is used.
//!
//! Invariant: a partition that has once tolerated the loss of any zone is never assigned to nodes on which it does not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_metadata::{DesiredNodeState, RaftGroupOwner, State};
use floe_model::{NodeId, RaftGroupId};
use floe_raft::RaftGroup;

use crate::book::Book;
use crate::cluster::{Server, ZONES, zone_of};

/// What a Raft group stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupKind {
    /// The cluster's metadata.
    Metadata,
    /// An offsets partition.
    Coordinator,
    /// A partition of a topic.
    Partition,
}

/// Where the metadata wants the voters of one Raft group.
struct Assignment {
    kind: GroupKind,
    /// The nodes, with the preferred leader first.
    nodes: Vec<u32>,
    is_moving: bool,
}

type Assignments = BTreeMap<RaftGroupId, Assignment>;

/// The assignments in the newest metadata, and how they have changed.
#[derive(Default)]
pub struct Zones {
    state: Option<Arc<State>>,
    assignments: Assignments,
    /// The partitions that have tolerated the loss of any zone, and must continue to.
    spread: BTreeSet<RaftGroupId>,
    /// The groups whose assignment has changed.
    pub(super) moved: BTreeSet<RaftGroupId>,
    /// The number of those changes, including new preferred leaders.
    pub moves: BTreeMap<GroupKind, u64>,
}

impl Zones {
    pub(super) fn look(&mut self, servers: &[Server], book: &Book) {
        let known_version = self.state.as_ref().map(|state| state.version());
        let brokers = servers.iter().filter_map(Server::broker);
        let states = brokers.map(|broker| broker.metadata_state());
        let newer = states.filter(|state| Some(state.version()) > known_version);
        let Some(state) = newer.max_by_key(|state| state.version()) else {
            return;
        };

        for violation in self.update(assignments_in(&state)) {
            book.trouble(violation);
        }
        self.state = Some(state);
    }

    /// Takes over newer assignments, and describes the partitions that lose their spread through them.
    fn update(&mut self, assignments: Assignments) -> Vec<String> {
        let mut violations = Vec::new();

        for (&group, assignment) in &assignments {
            let nodes = &assignment.nodes;
            let before = self.assignments.get(&group).map_or(nodes, |it| &it.nodes);
            if before != nodes {
                self.moved.insert(group);
                *self.moves.entry(assignment.kind).or_default() += 1;
            }

            if let Some(zone) = essential_zone(nodes) {
                if self.spread.remove(&group) {
                    violations.push(format!(
                        "spread-lost: {group} moves from {before:?} to {nodes:?}, and then needs zone {zone}"
                    ));
                }
            } else if assignment.kind == GroupKind::Partition && !assignment.is_moving {
                self.spread.insert(group);
            }
        }

        self.assignments = assignments;
        violations
    }

    /// Describes the first group of this kind that does not tolerate the loss of some zone.
    pub fn unspread(&self, kind: GroupKind) -> Option<String> {
        let mut of_kind = self.assignments.iter().filter(|(_, it)| it.kind == kind);

        of_kind.find_map(|(group, Assignment { nodes, .. })| {
            let zone = essential_zone(nodes)?;
            Some(format!(
                "zone-needed: {group} ({kind:?}) on {nodes:?} has no majority without zone {zone}"
            ))
        })
    }

    /// Describes a node that has a replica of every coordinator, although its zone has other nodes.
    pub fn crowded_node(&self) -> Option<String> {
        let all = self.assignments.values();
        let coordinators: Vec<_> = all.filter(|it| it.kind == GroupKind::Coordinator).collect();
        let has_all = |node: &&u32| coordinators.iter().all(|it| it.nodes.contains(node));

        let node = coordinators.first()?.nodes.iter().find(has_all)?;
        Some(format!("node-crowded: all coordinators use node {node}"))
    }

    /// Describes a balancing, a drain or a move that has not ended. If there is none, the assigned nodes are the real voters.
    pub fn unfinished(&self, servers: &[Server]) -> Option<String> {
        let Some(state) = &self.state else {
            return Some("unfinished: no node has the metadata".to_owned());
        };
        if state.operations().is_balancing {
            return Some("unfinished: the cluster is still balancing".to_owned());
        }

        for (&group, assignment) in &self.assignments {
            let nodes = &assignment.nodes;
            let leaves =
                |node: &&u32| state.desired_state(NodeId(**node)) != DesiredNodeState::Stay;
            if let Some(node) = nodes.iter().find(leaves) {
                return Some(format!("unfinished: the drained node {node} has {group}"));
            }

            let leader = serving_leader(servers, group);
            let voters = leader.as_ref().map(voting_nodes).unwrap_or_default();
            if !assignment.is_in_effect(&voters) {
                return Some(format!(
                    "unfinished: {group} is moving to {nodes:?}, and its leader has the voters {voters:?}"
                ));
            }
        }
        None
    }

    /// Whether every Raft group has a leader that serves.
    pub fn has_all_leaders(&self, servers: &[Server]) -> bool {
        let mut groups = self.assignments.keys();
        groups.all(|group| serving_leader(servers, *group).is_some())
    }
}

impl Assignment {
    fn is_in_effect(&self, voter_sets: &[BTreeSet<u32>]) -> bool {
        let assigned: BTreeSet<u32> = self.nodes.iter().copied().collect();
        !self.is_moving && matches!(voter_sets, [only] if *only == assigned)
    }
}

/// The nodes of each Raft configuration of a replica. There are two configurations during joint consensus.
pub(super) fn voting_nodes(replica: &RaftGroup) -> Vec<BTreeSet<u32>> {
    let sets = replica.voter_sets().into_iter();
    sets.map(|set| set.iter().map(|voter| voter.node_id.0).collect())
        .collect()
}

/// The first zone without which `voters` have no majority.
fn essential_zone(voters: &[u32]) -> Option<u32> {
    ZONES.into_iter().find(|&zone| {
        let survivors = voters.iter().filter(|node| zone_of(**node) != zone);
        2 * survivors.count() <= voters.len()
    })
}

fn serving_leader(servers: &[Server], group: RaftGroupId) -> Option<RaftGroup> {
    let mut replicas = servers.iter().filter_map(|server| server.replica(group));
    replicas.find(|replica| replica.role().serving_epoch().is_some())
}

fn assignments_in(state: &State) -> Assignments {
    let mut assignments = Assignments::new();
    if state.formation().is_none() {
        return assignments;
    }

    let metadata = state.replica_set(RaftGroupId::METADATA);
    for set in state.replica_sets().chain(metadata) {
        let kind = match state.owner_of(set.raft_group) {
            Some(RaftGroupOwner::Metadata) => GroupKind::Metadata,
            Some(RaftGroupOwner::Offsets(_)) => GroupKind::Coordinator,
            Some(RaftGroupOwner::Partition(_)) | None => GroupKind::Partition,
        };

        let mut nodes: Vec<u32> = set.replicas.iter().map(|it| it.node_id.0).collect();
        if kind == GroupKind::Metadata {
            nodes.truncate(state.metadata_votes());
        }

        let assignment = Assignment {
            kind,
            nodes,
            is_moving: set.moving.is_some(),
        };
        assignments.insert(set.raft_group, assignment);
    }
    assignments
}

#[cfg(test)]
mod tests;
