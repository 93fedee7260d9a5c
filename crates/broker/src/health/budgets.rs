//! Lists the budgets of the state that clients can grow, with this node's usage of each.
//!
//! The metrics `floe_budget_used` and `floe_budget_limit` and the finding `budget_filling` all come from this list.
//! Each feature enforces its own budgets, and `docs/limits.md` describes them.
//!
//! Invariant: the list reads counters and never scans state that clients can grow, because every scrape computes it.

mod local;
mod replicated;

use floe_metadata::State;

use crate::core::Core;

/// A budget is reported from this usage on.
const USED_PERCENT_REPORTED: u128 = 80;

/// One kind of state that has a limit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The value of the metrics' label `kind`, which must never change. It ends in its unit unless it is a count.
    pub(crate) kind: &'static str,
    /// What is limited, as it follows "its budget for".
    pub(crate) what: &'static str,
    /// Whether all nodes have the same state, so that the finding concerns the cluster and not one node.
    pub(crate) is_cluster_wide: bool,
    /// What happens at the limit, as it follows "at the limit,".
    pub(crate) at_limit: &'static str,
    /// What the operator can do.
    pub(crate) advice: &'static str,
}

/// How much of a budget is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetUsage {
    pub(crate) budget: &'static Budget,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Budget {
    pub(crate) fn usage(&'static self, used: u64, limit: u64) -> BudgetUsage {
        BudgetUsage {
            budget: self,
            used,
            limit,
        }
    }
}

impl BudgetUsage {
    pub(crate) fn used_percent(self) -> u128 {
        u128::from(self.used) * 100 / u128::from(self.limit.max(1))
    }

    /// Whether `floe doctor` warns about this budget.
    pub(crate) fn is_filling(self) -> bool {
        self.used_percent() >= USED_PERCENT_REPORTED
    }
}

const KAFKA_CONNECTIONS: Budget = Budget {
    kind: "kafka_connections",
    what: "Kafka connections",
    is_cluster_wide: false,
    at_limit: "new connections are closed",
    advice: "find the clients that leak connections, add nodes, or raise limits.connections",
};

const NATIVE_CONNECTIONS: Budget = Budget {
    kind: "native_connections",
    what: "connections of Rust clients",
    ..KAFKA_CONNECTIONS
};

/// All budgets of this node.
pub(crate) fn all(core: &Core, state: &State) -> Vec<BudgetUsage> {
    let mut all = Vec::new();
    all.extend(replicated::all(core, state));
    all.extend(connections(core));
    all.extend(local::all(core));
    all.extend(crate::replicas::key_index::budgets(core));
    all.push(crate::compaction::budget(core));
    all.extend(crate::produce::budgets::all(core));
    all
}

fn connections(core: &Core) -> [BudgetUsage; 2] {
    let limit = core.config.client_connections_max as u64;
    let (kafka, native) = (
        core.metrics.gateway.connection_count(),
        core.metrics.connections.get(),
    );
    [
        KAFKA_CONNECTIONS.usage(kafka.unsigned_abs(), limit),
        NATIVE_CONNECTIONS.usage(native.unsigned_abs(), limit),
    ]
}
