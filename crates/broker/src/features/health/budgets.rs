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
use crate::report::budget::{Budget, BudgetUsage};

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
    all.extend(crate::features::tables::budgets::budgets(core));
    all.push(crate::features::compaction::budget(core));
    all.extend(crate::features::produce::budgets::all(core));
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
