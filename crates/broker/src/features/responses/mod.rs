//! Limits the memory of large Kafka responses that carry no records and have not been sent yet.
//!
//! Invariant: fetches, lookups and descriptions have separate budgets. Neither a stalled consumer nor a stalled
//! administration tool therefore delays the lookups that producers and consumers depend on.

use std::sync::Arc;

use floe_metadata::State;

use crate::core::{Core, Feature, FetchBudget};
use crate::report::budget::{Budget, BudgetUsage};

/// The size of each budget on a node without a memory bound.
const BYTES_MAX: usize = 64 << 20;

const LOOKUPS: Budget = Budget {
    kind: "lookup_responses_bytes",
    what: "unsent Kafka metadata and committed offsets",
    is_cluster_wide: false,
    at_limit: "large responses wait, and clients that do not read theirs are disconnected",
    advice: "find the clients that read slowly, or raise limits.memory",
};

const DESCRIPTIONS: Budget = Budget {
    kind: "description_responses_bytes",
    what: "unsent Kafka lists and descriptions",
    ..LOOKUPS
};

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
    pub(crate) fn new(core: &Core) -> Arc<Self> {
        let bytes_max = core.config.memory.share_bytes(64, BYTES_MAX);
        Arc::new(Self {
            lookups: FetchBudget::new(bytes_max),
            descriptions: FetchBudget::new(bytes_max),
        })
    }

    pub(crate) fn of(&self, kind: ResponseKind) -> &FetchBudget {
        match kind {
            ResponseKind::Lookup => &self.lookups,
            ResponseKind::Description => &self.descriptions,
        }
    }
}

impl Feature for ResponseBudgets {
    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        let usage = |budget: &'static Budget, memory: &FetchBudget| {
            budget.usage(memory.bytes_in_use() as u64, memory.bytes_max() as u64)
        };
        vec![
            usage(&LOOKUPS, &self.lookups),
            usage(&DESCRIPTIONS, &self.descriptions),
        ]
    }
}
