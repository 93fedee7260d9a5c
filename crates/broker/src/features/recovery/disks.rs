//! Determines which disks a recovery gives up.
//!
//! Invariant: a disk is given up only if every running member has confirmed that it is not connected to that disk.

use floe_metadata::{LostDisk, State};
use floe_model::NodeId;

use super::old_disk;
use super::survey::Survey;
use crate::core::Core;
use crate::error::Error;

/// The disks of the `named` nodes, and those whose replacement waits for consent.
pub(super) async fn to_give_up(
    core: &Core,
    state: &State,
    named: &[NodeId],
) -> Result<Vec<LostDisk>, Error> {
    if let Some(node) = named.iter().find(|node| state.node(**node).is_none()) {
        return Err(Error::invalid_request(format!(
            "the cluster has no node {node}"
        )));
    }

    let survey = Survey::take(core, state, &[]).await;
    let mut lost = Vec::new();
    let mut unasked = None;
    for member in state.nodes().map(|node| &node.registration) {
        let node = member.node_id;
        if state.is_retired(&member.node_uuid) {
            continue;
        }

        let disks = survey.disks_of(node);
        let is_reached = survey.has_answered(node) || disks.contains(&member.node_uuid);
        let is_named = named.contains(&node);
        if is_reached && is_named {
            return Err(Error::invalid_request(format!(
                "node {node} is not lost, because the cluster still reaches it"
            )));
        }

        let is_replaced = !is_reached && !disks.is_empty();
        if is_named || (is_replaced && old_disk::groups_needing(core, state, node).await > 0) {
            lost.push(LostDisk {
                node_id: node,
                node_uuid: member.node_uuid,
                incarnation: member.incarnation,
            });
        } else if is_reached && !survey.has_answered(node) {
            unasked = Some(node);
        }
    }

    if let Some(node) = unasked.filter(|_| !lost.is_empty()) {
        return Err(Error::invalid_request(format!(
            "node {node} is running but did not say whether it reaches the lost nodes; repeat the command"
        )));
    }
    Ok(lost)
}
