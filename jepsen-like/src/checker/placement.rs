//! Checks partition placement: each epoch has one leader, and a drained node keeps no replica.

use std::collections::BTreeMap;

use floe_model::{LeaderEpoch, NodeId};

use super::FindingCollector;
use crate::{Action, Anomaly, Key, NodeChange, Operation, OperationIndex, Place, Stage};

/// Finds epochs with two leaders, and drained or removed nodes that still hold a replica at the end.
pub(super) fn check(operations: &[Operation], found: &mut FindingCollector) {
    let mut leaders: BTreeMap<(&Key, LeaderEpoch), (NodeId, OperationIndex)> = BTreeMap::new();
    // The nodes that were drained or removed and not added again, each with the time and the operation.
    let mut emptied: BTreeMap<NodeId, (u64, OperationIndex)> = BTreeMap::new();
    let mut places: BTreeMap<&Key, (&Place, OperationIndex)> = BTreeMap::new();
    for operation in operations {
        let index = OperationIndex(operation.invoked);
        match &operation.action {
            Action::Membership { change, node } => match (change, operation.acknowledged()) {
                (NodeChange::Drain | NodeChange::Remove, Some(completed)) => {
                    emptied.insert(*node, (completed, index));
                }
                // Even an attempt to add the node may have given it replicas.
                (NodeChange::Add, _) => drop(emptied.remove(node)),
                (NodeChange::Drain | NodeChange::Remove, None) => {}
            },
            Action::Placement(found_places) if operation.outcome == Stage::Ok => {
                for (key, place) in found_places {
                    places.insert(key, (place, index));
                    let Some(leader) = place.leader else { continue };
                    let here = (leader, index);
                    let (known, first) = *leaders.entry((key, place.epoch)).or_insert(here);
                    if known != leader {
                        found.add(Anomaly::TwoLeaders {
                            key: key.clone(),
                            epoch: place.epoch,
                            nodes: [known, leader],
                            operations: [first, index],
                        });
                    }
                }
            }
            _ => {}
        }
    }
    // A node's view of the placement can be stale, so only the last one of each log counts.
    for (key, (place, operation)) in places {
        for node in &place.replicas {
            if let Some(&(completed, change)) = emptied.get(node)
                && operation.0 > completed
            {
                found.add(Anomaly::DrainedNodeInUse {
                    key: key.clone(),
                    node: *node,
                    change,
                    operation,
                });
            }
        }
    }
}
