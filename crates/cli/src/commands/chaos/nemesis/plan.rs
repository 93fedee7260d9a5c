//! Chooses the nodes that a fault affects, and the exact fault for each of them.
//!
//! Invariant: except for `kill-all`, the affected nodes are a minority, or one node in a cluster of one or
//! two. In a network partition, the remaining nodes lose only their links to the affected nodes.

use floe_client::{ChaosFault, NodeId};
use floe_env::Rng;
use floe_model::ordering::OrderBy as _;

use crate::commands::chaos::fault::{FaultKind, list};
use crate::commands::chaos::nodes::TestedNode;

/// A set of faults that are injected at the same time.
#[derive(Clone, Debug)]
pub(super) struct Strike {
    /// A description for the user: the affected nodes, and the variant of the fault if it has several.
    pub(super) target: String,
    /// One fault per affected node. A network partition is a single fault, however many nodes it involves.
    pub(super) faults: Vec<Fault>,
}

/// One fault, as the history counts it.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// A description of the affected nodes, as in [`Strike::target`].
    pub(super) target: String,
    /// The fault that each participating node must apply.
    pub(super) parts: Vec<(TestedNode, ChaosFault)>,
}

impl Strike {
    /// Chooses random nodes from `all` and a random variant of this kind of fault.
    pub(super) fn plan(kind: FaultKind, all: &[TestedNode], rng: &Rng) -> Self {
        let victims = match kind {
            FaultKind::KillAll => all.to_vec(),
            _ => minority(all, rng),
        };
        let (variant, parts) = match kind {
            FaultKind::Kill | FaultKind::KillAll => (None, each(&victims, &ChaosFault::Kill)),
            FaultKind::Pause => (None, each(&victims, &ChaosFault::Pause)),
            FaultKind::Partition => partition(all, &victims, rng),
            FaultKind::Disk => disk(&victims, rng),
            FaultKind::Clock => clock(&victims, rng),
        };
        let named = |nodes: &[NodeId]| match &variant {
            Some(variant) => format!("node {}, {variant}", list(nodes)),
            None => format!("node {}", list(nodes)),
        };
        let target = named(&ids(&victims));
        let faults = match kind {
            FaultKind::Partition => vec![Fault {
                target: target.clone(),
                parts,
            }],
            _ => parts
                .into_iter()
                .map(|part| Fault {
                    target: named(&[part.0.id]),
                    parts: vec![part],
                })
                .collect(),
        };
        Self { target, faults }
    }
}

fn each(victims: &[TestedNode], fault: &ChaosFault) -> Vec<(TestedNode, ChaosFault)> {
    let suffers = |node: &TestedNode| (node.clone(), fault.clone());
    victims.iter().map(suffers).collect()
}

/// Chooses a random minority of the nodes, but at least one node.
fn minority(all: &[TestedNode], rng: &Rng) -> Vec<TestedNode> {
    let mut left = all.to_vec();
    let most = (left.len().saturating_sub(1) / 2).max(1);
    let count = 1 + pick(rng, most);
    let mut victims: Vec<TestedNode> = (0..count)
        .map(|_| left.swap_remove(pick(rng, left.len())))
        .collect();
    victims.order_by_key(|node| node.id);
    victims
}

/// Cuts the links between the victims and the other nodes, in one or both directions.
fn partition(
    all: &[TestedNode],
    victims: &[TestedNode],
    rng: &Rng,
) -> (Option<String>, Vec<(TestedNode, ChaosFault)>) {
    let is_victim = |node: &TestedNode| victims.iter().any(|victim| victim.id == node.id);
    let others: Vec<TestedNode> = all
        .iter()
        .filter(|node| !is_victim(node))
        .cloned()
        .collect();
    let out = each(victims, &ChaosFault::Cut { from: ids(&others) });
    let back = each(&others, &ChaosFault::Cut { from: ids(victims) });
    match rng.below(4) {
        0 => (Some("outward".to_owned()), out),
        1 => (Some("inward".to_owned()), back),
        _ => (None, [out, back].concat()),
    }
}

fn disk(victims: &[TestedNode], rng: &Rng) -> (Option<String>, Vec<(TestedNode, ChaosFault)>) {
    let may_stop = victims.iter().all(|node| node.supervised);
    match rng.below(3) {
        0 if may_stop => {
            let fault = ChaosFault::DiskSyncFails;
            (Some("syncs fail".to_owned()), each(victims, &fault))
        }
        1 => (
            Some("full".to_owned()),
            each(victims, &ChaosFault::DiskFull),
        ),
        _ => {
            let delay_ms = 20 + u32::try_from(rng.below(150)).unwrap_or(0);
            let fault = ChaosFault::DiskSlow { delay_ms };
            let variant = format!("slower by {delay_ms} ms");
            (Some(variant), each(victims, &fault))
        }
    }
}

fn clock(victims: &[TestedNode], rng: &Rng) -> (Option<String>, Vec<(TestedNode, ChaosFault)>) {
    let ahead_ms = i64::try_from(1_000 + rng.below(3_600_000)).unwrap_or(1_000);
    let offset_ms = if rng.chance(0.5) { ahead_ms } else { -ahead_ms };
    let fault = ChaosFault::ClockOffset { offset_ms };
    (Some(format!("{offset_ms:+} ms")), each(victims, &fault))
}

/// The reason why a fault of this kind cannot be injected into `nodes`, or `None` if it can be.
pub(super) fn impossible(kind: FaultKind, nodes: &[TestedNode]) -> Option<&'static str> {
    match kind {
        FaultKind::Kill | FaultKind::Pause | FaultKind::KillAll => {
            let supervised = nodes.iter().all(|node| node.supervised);
            (!supervised).then_some("a node runs without a supervisor")
        }
        FaultKind::Partition => (nodes.len() < 2).then_some("the cluster has only one node"),
        FaultKind::Disk | FaultKind::Clock => None,
    }
}

fn ids(nodes: &[TestedNode]) -> Vec<NodeId> {
    nodes.iter().map(|node| node.id).collect()
}

/// A random number below `count`, which must not be 0.
pub(super) fn pick(rng: &Rng, count: usize) -> usize {
    let count = u64::try_from(count).unwrap_or(u64::MAX);
    usize::try_from(rng.below(count)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn nodes(count: u32) -> Vec<TestedNode> {
        let node = |id| TestedNode::new(NodeId(id), format!("host:{id}"), true);
        (1..=count).map(node).collect()
    }

    #[test]
    fn no_fault_but_kill_all_hits_more_than_a_minority() {
        let rng = Rng::from_seed(1);
        for count in 1..=7 {
            let all = nodes(count);
            let most = (all.len().saturating_sub(1) / 2).max(1);
            for _ in 0..200 {
                let hit: BTreeSet<NodeId> = minority(&all, &rng).iter().map(|n| n.id).collect();
                assert!((1..=most).contains(&hit.len()), "{hit:?} of {count}");
            }
            let all_killed = Strike::plan(FaultKind::KillAll, &all, &rng).faults;
            assert_eq!(all_killed.len(), all.len());
        }
    }

    #[test]
    fn every_node_that_is_hit_counts_and_a_partition_counts_once() {
        let (all, rng) = (nodes(5), Rng::from_seed(3));
        for _ in 0..50 {
            let strike = Strike::plan(FaultKind::Kill, &all, &rng);
            let hit: Vec<_> = strike
                .faults
                .iter()
                .map(|fault| &fault.target[5..])
                .collect();
            assert_eq!(strike.target, format!("node {}", hit.join(",")));
            let cut = Strike::plan(FaultKind::Partition, &all, &rng);
            assert_eq!(cut.faults.len(), 1);
        }
    }

    #[test]
    fn a_partition_cuts_across_one_line_only() {
        let (all, rng) = (nodes(5), Rng::from_seed(2));
        for _ in 0..200 {
            let victims = minority(&all, &rng);
            let side = |id: NodeId| victims.iter().any(|victim| victim.id == id);
            let (variant, cuts) = partition(&all, &victims, &rng);
            assert!(!cuts.is_empty());
            for (node, fault) in &cuts {
                let ChaosFault::Cut { from } = fault else {
                    panic!("{fault:?} in a partition");
                };
                assert!(!from.is_empty());
                assert!(
                    from.iter().all(|other| side(*other) != side(node.id)),
                    "{cuts:?}"
                );
            }
            let both = cuts.iter().any(|(node, _)| side(node.id))
                && cuts.iter().any(|(node, _)| !side(node.id));
            assert_eq!(both, variant.is_none());
        }
    }

    #[test]
    fn what_nodes_cannot_suffer_is_said() {
        let unsupervised = [TestedNode::new(NodeId(1), "host:1".to_owned(), false)];
        assert!(impossible(FaultKind::Kill, &unsupervised).is_some());
        assert!(impossible(FaultKind::Partition, &nodes(1)).is_some());
        assert!(impossible(FaultKind::Clock, &unsupervised).is_none());
        for _ in 0..50 {
            let rng = Rng::from_os().unwrap();
            let strike = Strike::plan(FaultKind::Disk, &unsupervised, &rng);
            // Without a supervisor, a failed sync would stop the node permanently.
            assert!(
                strike
                    .faults
                    .iter()
                    .flat_map(|fault| &fault.parts)
                    .all(|(_, suffered)| *suffered != ChaosFault::DiskSyncFails)
            );
        }
    }
}
