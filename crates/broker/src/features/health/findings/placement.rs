//! Determines what the failure of each rack would make unavailable, and finds the racks that have failed.
//!
//! Invariants:
//! - `Exposure::add` alone decides whether a Raft group depends on a rack. The finding `quorum_in_one_rack` applies it to
//!   the assigned replicas, and the verdict on each rack to the replicas that are in sync now.
//! - No rack may fail while a node has none, because that node could be in any of them.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::{DesiredNodeState, ReplicaSet, State};
use floe_model::NodeId;
use floe_rpc::RackTolerance;

use super::finding::{Finding, MetadataVotes};
use super::messages::lack_rack;
use crate::core::Core;
use crate::error::Error;
use crate::features::health::Health;
use crate::features::recovery::findings::given_up_among;
use crate::report::wording::Names;

/// Smaller Raft groups tolerate no failure regardless of placement, and are reported as `few_replicas`.
const REPLICAS_MIN: usize = 3;

pub(super) fn check(core: &Core, state: &State) -> Vec<Finding> {
    let racks = nodes_by_rack(state);
    if racks.is_empty() {
        return Vec::new();
    }

    let mut findings = Vec::new();
    let lacking = nodes_without_rack(state);
    if !lacking.is_empty() {
        findings.push(Finding::RackMissing(lacking));
    }

    for (&rack, nodes) in &racks {
        if can_be_given_up(core, state, nodes) {
            findings.push(Finding::RackUnreachable {
                rack: rack.to_owned(),
                given_up: given_up_among(state, nodes),
            });
        }
    }

    let exposure = Exposure::of(core, state, |set, members| {
        members.extend(set.replicas.iter().map(|replica| Member {
            node: replica.node_id,
            is_in_sync: true,
        }));
    });

    let stays = |node: &NodeId| state.desired_state(*node) == DesiredNodeState::Stay;
    let rack_count = racks.values().filter(|it| it.iter().any(stays)).count();
    for (rack, mut groups_by_risk) in exposure.groups {
        if let Some(groups) = groups_by_risk.remove(&Risk::Crowded) {
            findings.push(Finding::QuorumInOneRack {
                rack: rack.to_owned(),
                groups,
                rack_count,
            });
        }
    }
    findings
}

impl Health {
    /// Whether each rack may fail now, ordered by name.
    pub(crate) async fn rack_tolerance(&self) -> Result<Vec<RackTolerance>, Error> {
        self.core.scan(judge_racks).await
    }
}

fn judge_racks(core: &Core) -> Vec<RackTolerance> {
    let state = core.metadata.state();

    // An idle replica on a full disk does not lag, but it cannot take over either.
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let full: BTreeSet<NodeId> = nodes.filter(|&node| core.has_full_disk(node)).collect();

    let exposure = Exposure::of(core, &state, |set, members| {
        let (leader, _) = core.newest_leader(set);
        members.extend(core.current_replicas(set, leader).map(|replica| Member {
            node: replica.node_id,
            is_in_sync: core.is_in_sync(set, replica, leader) && !full.contains(&replica.node_id),
        }));
    });

    let lacking = nodes_without_rack(&state);
    let mut verdicts = Vec::new();
    for (rack, nodes) in nodes_by_rack(&state) {
        let mut obstacles = exposure.obstacles(rack);
        if !lacking.is_empty() {
            obstacles.push(lack_rack(&lacking));
        }

        verdicts.push(RackTolerance {
            rack: rack.to_owned(),
            is_running: nodes.iter().any(|&node| core.is_running(node)),
            obstacles,
        });
    }
    verdicts
}

fn nodes_without_rack(state: &State) -> Vec<NodeId> {
    let lacking = state
        .nodes()
        .filter(|node| node.registration.rack.is_none());
    lacking.map(|node| node.registration.node_id).collect()
}

fn nodes_by_rack(state: &State) -> BTreeMap<&str, Vec<NodeId>> {
    let mut racks: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in state.nodes() {
        if let Some(rack) = node.registration.rack.as_deref() {
            racks
                .entry(rack)
                .or_default()
                .push(node.registration.node_id);
        }
    }
    racks
}

/// Whether all nodes of a rack are unreachable and still expected back, while enough others run to replace them.
fn can_be_given_up(core: &Core, state: &State, rack: &[NodeId]) -> bool {
    let is_running = |node: &NodeId| core.is_running(*node);
    let stays = |node: &NodeId| state.desired_state(*node) == DesiredNodeState::Stay;
    if rack.iter().any(is_running) || !rack.iter().any(stays) || core.is_cut_off() {
        return false;
    }

    let nodes = state.nodes().map(|node| node.registration.node_id);
    nodes.filter(is_running).filter(stays).count() >= REPLICAS_MIN
}

/// A voter of a Raft group.
struct Member {
    node: NodeId,
    is_in_sync: bool,
}

/// Why a Raft group would have no majority without a rack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Risk {
    Crowded,
    OthersMissing,
    FewReplicas,
}

impl Risk {
    fn describe(self, groups: &Names) -> String {
        match self {
            Self::Crowded => format!("it has at least half of the replicas of {groups}"),
            Self::OthersMissing => format!("too few replicas of {groups} are available elsewhere"),
            Self::FewReplicas => {
                let has = groups.choose("has", "have");
                format!("{groups} {has} fewer than three replicas")
            }
        }
    }
}

/// The Raft groups that depend on each rack.
#[derive(Default)]
struct Exposure<'a> {
    rack_by_node: BTreeMap<NodeId, &'a str>,
    groups: BTreeMap<&'a str, BTreeMap<Risk, Names>>,
}

impl<'a> Exposure<'a> {
    /// Examines all Raft groups. `list_members` appends the voters of a partition to a reused list.
    fn of(
        core: &Core,
        state: &'a State,
        list_members: impl Fn(&ReplicaSet, &mut Vec<Member>),
    ) -> Self {
        let mut exposure = Self::default();
        for (rack, nodes) in nodes_by_rack(state) {
            for node in nodes {
                exposure.rack_by_node.insert(node, rack);
            }
        }

        let mut members = Vec::new();
        if let Some(votes) = MetadataVotes::of(core) {
            members.extend(votes.voters.iter().map(|&node| Member {
                node,
                is_in_sync: !votes.unreachable.contains(&node),
            }));
            exposure.add(&members, |names| names.add(|| "the metadata".to_owned()));
        }

        for topic in state.topics() {
            for partition in &topic.partitions {
                members.clear();
                list_members(&partition.replica_set, &mut members);
                exposure.add(&members, |names| {
                    names.add(|| format!("{}-{}", topic.name, partition.index));
                });
            }
        }

        for (index, offsets) in state.offsets_partitions().enumerate() {
            members.clear();
            list_members(&offsets.replica_set, &mut members);
            exposure.add(&members, |names| names.add_coordinator(index));
        }
        exposure
    }

    /// Lists a Raft group under each of its racks without which it has no majority.
    fn add(&mut self, members: &[Member], add_to: impl Fn(&mut Names)) {
        for (index, member) in members.iter().enumerate() {
            let Some(&rack) = self.rack_by_node.get(&member.node) else {
                continue;
            };
            let is_elsewhere = |it: &Member| self.rack_by_node.get(&it.node) != Some(&rack);
            let is_first_in_rack = members[..index].iter().all(is_elsewhere);

            let elsewhere = members.iter().filter(|&it| is_elsewhere(it));
            let in_sync = elsewhere.clone().filter(|it| it.is_in_sync).count();
            if !is_first_in_rack || 2 * in_sync > members.len() {
                continue;
            }

            let risk = if members.len() < REPLICAS_MIN {
                Risk::FewReplicas
            } else if 2 * elsewhere.count() > members.len() {
                Risk::OthersMissing
            } else {
                Risk::Crowded
            };
            add_to(
                self.groups
                    .entry(rack)
                    .or_default()
                    .entry(risk)
                    .or_default(),
            );
        }
    }

    /// Why `rack` must not fail.
    fn obstacles(&self, rack: &str) -> Vec<String> {
        let risks = self.groups.get(rack).into_iter().flatten();
        risks.map(|(risk, groups)| risk.describe(groups)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exposure of one partition. An empty name means no rack, and the first `missing` replicas are not in sync.
    fn exposure(racks: &[&'static str], missing: u32) -> Exposure<'static> {
        let mut exposure = Exposure::default();
        let mut members = Vec::new();
        for (node, &rack) in (0..).map(NodeId).zip(racks) {
            let is_in_sync = node.0 >= missing;
            members.push(Member { node, is_in_sync });
            if !rack.is_empty() {
                exposure.rack_by_node.insert(node, rack);
            }
        }

        exposure.add(&members, |names| names.add(|| "t-0".to_owned()));
        exposure
    }

    fn critical(racks: &[&'static str], missing: u32) -> Vec<&'static str> {
        exposure(racks, missing).groups.into_keys().collect()
    }

    #[test]
    fn a_rack_is_critical_if_the_other_replicas_are_no_majority() {
        assert_eq!(critical(&["a", "a", "b"], 0), ["a"]);
        assert_eq!(critical(&["a", "a", "b", "b"], 0), ["a", "b"]);
        assert!(critical(&["a", "b", "c"], 0).is_empty());
        assert!(critical(&["a", "a", "b", "b", "c"], 0).is_empty());
        assert!(critical(&["", "", "a"], 0).is_empty(), "no rack is set");

        assert_eq!(critical(&["a", "b", "c"], 1), ["b", "c"]);
        assert_eq!(critical(&["a", "a", "b", "b", "c"], 1), ["b"]);
    }

    #[test]
    fn the_obstacle_names_the_partition_once_with_its_cause() {
        assert_eq!(
            exposure(&["a", "a", "b"], 0).obstacles("a"),
            ["it has at least half of the replicas of t-0"]
        );
        assert_eq!(
            exposure(&["a", "b", "c"], 1).obstacles("b"),
            ["too few replicas of t-0 are available elsewhere"]
        );
        assert_eq!(
            exposure(&["a"], 0).obstacles("a"),
            ["t-0 has fewer than three replicas"]
        );
    }
}
