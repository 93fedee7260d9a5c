//! Finds mistakes in how the cluster is laid out: quorums in one rack.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::State;
use floe_model::ordering::CollectMap as _;
use floe_model::{NodeId, RaftGroupId};

use super::finding::{Finding, MetadataVotes};
use crate::core::Core;
use crate::report::wording::{Names, name_of};

/// The rack check covers only Raft groups with at least this many replicas. Smaller groups tolerate no failure
/// regardless of placement, and are reported as `few_replicas` instead.
const REPLICAS_MIN: usize = 3;

pub(super) fn check(core: &Core, state: &State) -> Vec<Finding> {
    let nodes = state.nodes().map(|node| &node.registration);
    let racks: BTreeMap<NodeId, &str> = nodes
        .filter_map(|node| Some((node.node_id, node.rack.as_deref()?)))
        .collect_map();
    if racks.is_empty() {
        return Vec::new();
    }
    let voters = MetadataVotes::of(core).map(|votes| (RaftGroupId::METADATA, votes.voters));
    let sets = state.replica_sets().map(|set| {
        let nodes = set.replicas.iter().map(|one| one.node_id);
        (set.raft_group, nodes.collect::<Vec<_>>())
    });
    let mut exposed: BTreeMap<&str, Names> = BTreeMap::new();
    for (group, nodes) in voters.into_iter().chain(sets) {
        for rack in critical_racks(&nodes, &racks) {
            let names = exposed.entry(rack).or_default();
            names.add(|| name_of(state, group));
        }
    }
    let rack_count = racks.values().collect::<BTreeSet<_>>().len();
    let finding = |(rack, groups): (&str, Names)| Finding::QuorumInOneRack {
        rack: rack.to_owned(),
        groups,
        rack_count,
    };
    exposed.into_iter().map(finding).collect()
}

/// The racks whose failure leaves less than a majority of `nodes`.
fn critical_racks<'a>(nodes: &[NodeId], racks: &BTreeMap<NodeId, &'a str>) -> Vec<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for rack in nodes.iter().filter_map(|node| racks.get(node)) {
        *counts.entry(rack).or_default() += 1;
    }
    counts.retain(|_, count| nodes.len() >= REPLICAS_MIN && 2 * *count >= nodes.len());
    counts.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn critical(racks: &[Option<&'static str>]) -> Vec<&'static str> {
        let nodes: Vec<_> = (0..racks.len() as u32).map(NodeId).collect();
        let named = nodes.iter().zip(racks);
        let named = named.filter_map(|(&node, rack)| Some((node, (*rack)?)));
        critical_racks(&nodes, &named.collect())
    }

    #[test]
    fn a_rack_is_critical_if_the_other_replicas_are_no_majority() {
        let (a, b, c) = (Some("a"), Some("b"), Some("c"));
        assert_eq!(critical(&[a, a, b]), ["a"]);
        assert_eq!(critical(&[a, a, b, b]), ["a", "b"]);
        assert!(critical(&[a, b, c]).is_empty());
        assert!(critical(&[a, a, b, b, c]).is_empty());
        assert!(critical(&[None, None, a]).is_empty(), "no rack is set");
        assert!(critical(&[a]).is_empty());
    }
}
