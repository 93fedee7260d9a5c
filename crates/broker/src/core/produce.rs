//! The state that all produce requests of a node share.

use std::ops::Range;

use floe_env::Env;
use parking_lot::Mutex;

use super::byte_budget::ByteBudget;
use crate::NodeConfig;

pub(crate) struct ProduceState {
    /// Limits the memory of produce requests in progress. A request counts against the limit from its arrival until its
    /// last batch has succeeded or failed, even if the client disconnects earlier.
    pub(crate) budget: ByteBudget,
    /// The unused ids in the block of producer ids that this node reserved in the metadata.
    pub(crate) producer_ids: Mutex<Range<i64>>,
    /// The high bits of the producer ids that this process issues: random, positive and below 2^31.
    pub(crate) producer_id_prefix: i64,
}

impl ProduceState {
    pub(super) fn new(config: &NodeConfig, env: &Env) -> Self {
        Self {
            budget: ByteBudget::new(config.produce_bytes_max),
            producer_ids: Mutex::default(),
            producer_id_prefix: 1 + env.rng.below((1 << 31) - 1).cast_signed(),
        }
    }
}
