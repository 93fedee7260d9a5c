//! Finds cycles in the happens-before relation of a history.
//!
//! Invariant: every node is one instant within its operation, and every edge means that one instant precedes
//! another. Any cycle is therefore an anomaly.

use std::collections::{BTreeMap, BTreeSet};

use super::FindingCollector;
use super::graph::{Edge, Graph, Labels};
use super::moments::{FREE, Moments, PROCESS, REALTIME, WR, WW};
use crate::version_order::KeyLog;
use crate::{Anomaly, AnomalyKind, Dependency, Key, Link, Operation};

/// A class of cycles: the edge labels that it may contain, and its anomaly.
type Class = (Labels, AnomalyKind, fn(Vec<Link>) -> Anomaly);

/// Finds circles.
pub(super) fn check(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    found: &mut FindingCollector,
) {
    let mut moments = Moments::of(operations, logs);
    moments.add_time();
    let graph = Graph::new(moments.nodes.len(), std::mem::take(&mut moments.edges));
    // Process order is a subset of real-time order, so if this graph has no cycle, no class has one.
    if !graph.components(WW | WR | REALTIME).is_empty() {
        drop(graph);
        classify(operations, logs, found);
    }
}

/// Tries the classes from narrowest to widest, and reports each cycle in the first class that contains it.
fn classify(operations: &[Operation], logs: &BTreeMap<Key, KeyLog>, found: &mut FindingCollector) {
    let mut moments = Moments::of(operations, logs);
    moments.add_time();
    moments.add_processes(operations);
    let graph = Graph::new(moments.nodes.len(), std::mem::take(&mut moments.edges));
    let classes: [Class; 6] = [
        (WW, AnomalyKind::G0, |cycle| Anomaly::G0 { cycle }),
        (WW | WR, AnomalyKind::G1c, |cycle| Anomaly::G1c { cycle }),
        (WW | PROCESS, AnomalyKind::G0Process, |cycle| {
            Anomaly::G0Process { cycle }
        }),
        (WW | WR | PROCESS, AnomalyKind::G1cProcess, |cycle| {
            Anomaly::G1cProcess { cycle }
        }),
        (WW | REALTIME, AnomalyKind::G0Realtime, |cycle| {
            Anomaly::G0Realtime { cycle }
        }),
        (WW | WR | REALTIME, AnomalyKind::G1cRealtime, |cycle| {
            Anomaly::G1cRealtime { cycle }
        }),
    ];
    let mut explained: BTreeSet<u32> = BTreeSet::new();
    for (labels, kind, anomaly) in classes {
        for component in graph.components(labels) {
            let is_of_history = |node: &u32| moments.operation(*node).is_some();
            let members = component.iter().copied().filter(is_of_history);
            if members.clone().any(|node| explained.contains(&node)) {
                continue;
            }
            explained.extend(members);
            found.add_with(kind, || {
                let cycle = graph.short_cycle(&component, labels);
                anomaly(links(&moments, operations, &cycle))
            });
        }
    }
}

/// Converts a cycle of edges into links between operations.
fn links(moments: &Moments<'_>, operations: &[Operation], cycle: &[Edge]) -> Vec<Link> {
    let first = cycle
        .iter()
        .position(|edge| moments.operation(edge.from).is_some());
    let Some(first) = first else {
        return Vec::new();
    };
    let mut links = Vec::new();
    let mut last = cycle[first].from;
    for edge in cycle[first..].iter().chain(&cycle[..first]) {
        let (Some(from), Some(to)) = (moments.operation(last), moments.operation(edge.to)) else {
            continue;
        };
        let because = match edge.label {
            WW => Some(Dependency::Ww),
            WR => Some(Dependency::Wr),
            PROCESS => Some(Dependency::Process),
            REALTIME => Some(Dependency::Realtime),
            // Parts of one transaction.
            _ => None,
        };
        if let Some(because) = because {
            let shown = match edge.label {
                WW => moments.written(edge.to),
                WR => moments
                    .written(last)
                    .or_else(|| moments.read_of(operations, from, to)),
                _ => None,
            };
            links.push(Link {
                from,
                to,
                because,
                key: shown.map(|(key, _)| key.clone()),
                value: shown.map(|(_, value)| value),
            });
        }
        last = edge.to;
    }
    debug_assert!(cycle.iter().any(|edge| edge.label != FREE));
    links
}
