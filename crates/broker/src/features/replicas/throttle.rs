//! Stores the replication throttles that an operator sets at runtime, for example with `kafka-reassign-partitions`.
//!
//! The sending node enforces the limit, in addition to its own adaptive throttle (`raft/src/recovery.rs`).

use floe_metadata::{Command, MoveRate, State};
use floe_model::NodeId;

use super::Replicas;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

impl Replicas {
    /// The lowest throttle that applies to any node, in bytes per second.
    pub(crate) fn replication_throttle(&self) -> Option<u64> {
        let state = self.core.metadata.state();
        let nodes = state.nodes().map(|node| node.registration.node_id);
        nodes.filter_map(|node| ceiling(&state, node)).min()
    }

    /// The throttles that are set for a node, or the cluster default if `node` is `None`.
    pub(crate) fn copy_rate(&self, node: Option<NodeId>) -> MoveRate {
        configured_rate(&self.core.metadata.state(), node)
    }

    /// Changes the replication throttles of a node, or the cluster default. If no limit is set, replica recovery is
    /// limited only by the adaptive throttle that each sending node computes itself.
    ///
    /// # Errors
    /// The node does not exist, or the controller did not respond.
    pub(crate) async fn edit_copy_rate(
        &self,
        node: Option<NodeId>,
        edit: impl FnOnce(&mut MoveRate) + Send,
    ) -> Result<(), Error> {
        let core = &self.core;
        let state = self.core.confirmed_metadata().await?;
        let before = configured_rate(&state, node);
        let mut rate = before;
        edit(&mut rate);
        if rate == before {
            return Ok(());
        }
        let command = Command::SetMoveRate {
            node_id: node,
            rate: (rate != MoveRate::default()).then_some(rate),
        };
        core.controller.propose(&command, METADATA_TIMEOUT).await?;
        Ok(())
    }
}

fn configured_rate(state: &State, node: Option<NodeId>) -> MoveRate {
    let rates = &state.operations().move_rates;
    rates.get(&node).copied().unwrap_or_default()
}

/// The maximum rate, in bytes per second, at which node `me` may send records to replicas that are catching up. A
/// sender cannot see what other nodes send to the same receiver, so the sender uses the lowest receive limit of any
/// other node.
pub(crate) fn ceiling(state: &State, me: NodeId) -> Option<u64> {
    let sent = state.move_rate(me).and_then(|rate| rate.sent_bytes);
    let others = state.nodes().map(|node| node.registration.node_id);
    let received = others
        .filter(|&node| node != me)
        .filter_map(|node| state.move_rate(node)?.received_bytes);
    received.chain(sent).min()
}
