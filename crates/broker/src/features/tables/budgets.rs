//! The budgets of the key indexes on this node.

use super::Tables;
use crate::features::tables::indexes::WAITING_MAX;
use crate::report::budget::{Budget, BudgetUsage};

const SUMMARIES: Budget = Budget {
    kind: "key_summaries_bytes",
    what: "the summaries of key files",
    is_cluster_wide: false,
    at_limit: "gets read further summaries from disk and become slower",
    advice: "use fewer or shorter keys, add nodes, or raise limits.memory",
};

const TAIL_HASHES: Budget = Budget {
    kind: "key_hashes_bytes",
    what: "the hashes of keys behind open transactions",
    is_cluster_wide: false,
    at_limit: "gets scan the log behind those transactions and become slower",
    advice: "end the oldest transactions that write to tables, or raise limits.memory",
};

const WAITING: Budget = Budget {
    kind: "waiting_watches",
    what: "watch requests that wait for a change",
    is_cluster_wide: false,
    at_limit: "further watches are told to retry",
    advice: "watch several keys or a prefix with one watch, or add nodes",
};

pub(crate) fn budgets(tables: &Tables) -> [BudgetUsage; 3] {
    let replicas = tables.indexes.all();
    let wanted = replicas
        .iter()
        .map(|one| one.index.usage().summary_wanted_bytes);
    let (wanted_bytes, limit_bytes) = (
        wanted.sum::<usize>(),
        tables.core.config.key_summary_bytes_max,
    );
    let waiting = WAITING_MAX - tables.indexes.waiting.available_permits();
    let tail_bytes_max = tables.indexes.tail_bytes_max;
    let tail_bytes = tail_bytes_max - tables.indexes.tail_memory.available_permits();
    [
        TAIL_HASHES.usage(tail_bytes as u64, tail_bytes_max as u64),
        SUMMARIES.usage(wanted_bytes as u64, limit_bytes as u64),
        WAITING.usage(waiting as u64, WAITING_MAX as u64),
    ]
}
