//! The most that copies of replicas may take of a node, as an operator says it while the cluster runs.
//!
//! The node that sends a copy keeps to it (`raft/src/recovery.rs`), below what it judges to be harmless itself.

use floe_metadata::{Command, MoveRate, State};
use floe_model::NodeId;

use crate::Broker;
use crate::core::METADATA_TIMEOUT;
use crate::error::Error;

impl Broker {
    /// The lowest throttle that applies to any node, in bytes per second.
    #[must_use]
    pub fn replication_throttle(&self) -> Option<u64> {
        let state = self.core.metadata.state();
        let nodes = state.nodes().map(|node| node.registration.node_id);
        nodes.filter_map(|node| ceiling(&state, node)).min()
    }

    /// What was said of a node, or with `None` of all that have no rates of their own.
    #[must_use]
    pub fn copy_rate(&self, node: Option<NodeId>) -> MoveRate {
        said_of(&self.core.metadata.state(), node)
    }

    /// Changes that. What has no rate is left to the node's own judgement.
    ///
    /// # Errors
    /// There is no such node, or the controller did not answer.
    pub async fn edit_copy_rate(
        &self,
        node: Option<NodeId>,
        edit: impl FnOnce(&mut MoveRate) + Send,
    ) -> Result<(), Error> {
        let core = &self.core;
        let state = self.confirmed_metadata().await?;
        let before = said_of(&state, node);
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

fn said_of(state: &State, node: Option<NodeId>) -> MoveRate {
    let rates = &state.operations().move_rates;
    rates.get(&node).copied().unwrap_or_default()
}

/// The most that a node may send a second. A sender cannot see what others send to the same node, so it
/// keeps to the least that any of them may take.
pub(crate) fn ceiling(state: &State, me: NodeId) -> Option<u64> {
    let sent = state.move_rate(me).and_then(|rate| rate.sent_bytes);
    let others = state.nodes().map(|node| node.registration.node_id);
    let received = others
        .filter(|&node| node != me)
        .filter_map(|node| state.move_rate(node)?.received_bytes);
    received.chain(sent).min()
}
