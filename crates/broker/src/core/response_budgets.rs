//! Limits the memory of large Kafka responses that carry no records and have not been sent yet.
//!
//! Invariant: fetches, lookups and descriptions have separate budgets. Neither a stalled consumer nor a stalled
//! administration tool therefore delays the lookups that producers and consumers depend on.

use super::FetchBudget;
use crate::config::NodeConfig;

/// The size of each budget on a node without a memory bound.
const BYTES_MAX: usize = 64 << 20;

/// The budget that a large response counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// Metadata and committed offsets.
    Lookup,
    /// Lists and descriptions for administration tools.
    Description,
}

/// The budgets of one node.
pub(crate) struct ResponseBudgets {
    lookups: FetchBudget,
    descriptions: FetchBudget,
}

impl ResponseBudgets {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let bytes_max = config.memory.share_bytes(64, BYTES_MAX);
        Self {
            lookups: FetchBudget::new(bytes_max),
            descriptions: FetchBudget::new(bytes_max),
        }
    }

    pub(crate) fn of(&self, kind: ResponseKind) -> &FetchBudget {
        match kind {
            ResponseKind::Lookup => &self.lookups,
            ResponseKind::Description => &self.descriptions,
        }
    }
}
