//! The state that all produce requests of a node share.

use std::ops::Range;
use std::sync::Arc;

use floe_env::Env;
use floe_rpc::{FrameBudget, ReadGate};
use parking_lot::Mutex;

use super::byte_budget::ByteBudget;
use crate::config::NodeConfig;
use crate::partition::budget::StateBudgets;

pub(crate) struct ProduceState {
    /// Limits the memory of produce requests in progress. A request counts against the limit from its arrival until its
    /// last batch has succeeded or failed, even if the client disconnects earlier.
    pub(crate) budget: ByteBudget,
    /// If the node's memory is bounded, limits the native requests that are being read or are waiting for `budget` too.
    frames: Option<FrameBudget>,
    /// Limits the producers and the aborted transactions that the partition replicas hold.
    pub(crate) state_budgets: Arc<StateBudgets>,
    /// The unused ids in the block of producer ids that this node reserved in the metadata.
    pub(crate) producer_ids: Mutex<Range<i64>>,
    /// The high bits of the producer ids that this process issues: random, positive and below 2^31.
    pub(crate) producer_id_prefix: i64,
}

impl ProduceState {
    pub(super) fn new(config: &NodeConfig, env: &Env) -> Self {
        // A frame counts until its request is answered, so this budget covers the admitted requests and half as many more.
        let frames = || FrameBudget::new(config.produce_bytes_max / 2 * 3);
        Self {
            frames: config.memory.total_bytes().map(|_| frames()),
            budget: ByteBudget::new(config.produce_bytes_max),
            state_budgets: StateBudgets::new(
                config.producer_state_bytes_max,
                config.aborted_bytes_max,
            ),
            producer_ids: Mutex::default(),
            producer_id_prefix: 1 + env.rng.below((1 << 31) - 1).cast_signed(),
        }
    }

    /// Creates the gate that controls reading from a new native connection.
    pub(crate) fn read_gate(&self) -> ReadGate {
        let frames = self.frames.clone();
        frames.map_or_else(ReadGate::default, ReadGate::within)
    }
}
