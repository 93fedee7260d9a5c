//! Reports the budgets of the partition state that producers grow, for the metrics and `floe doctor`.

use crate::core::Core;
use crate::partition::budget::{ABORT_BYTES, PRODUCER_BYTES};
use crate::report::budget::{Budget, BudgetUsage};

const PRODUCER_STATE: Budget = Budget {
    kind: "producer_state_bytes",
    what: "the state of idempotent producers",
    is_cluster_wide: false,
    at_limit: "new producers wait until others have been idle for 15 minutes",
    advice: "make applications reuse their producers, or raise limits.producer_state_memory; \
             the budget is enforced from feature level 10 on",
};

const ABORTED_TRANSACTIONS: Budget = Budget {
    kind: "aborted_transactions_bytes",
    what: "aborted transactions",
    is_cluster_wide: false,
    at_limit: "new transactions wait in the partitions that have many aborted ones",
    advice: "delete old records or shorten the retention of those topics, or raise \
             limits.aborted_transactions_memory",
};

const REFUSED_BATCHES: Budget = Budget {
    kind: "refused_batches",
    what: "refused batches that await a retry",
    is_cluster_wide: false,
    at_limit: "producers that a partition has forgotten wait longer",
    advice: "find out from floe_request_errors_total why produce requests fail, or raise \
             limits.producer_state_memory",
};

pub(crate) fn all(core: &Core) -> [BudgetUsage; 3] {
    let budgets = &core.state_budgets;
    let usage = budgets.usage();
    let (refused, refused_max) = budgets.refused_batches();

    [
        PRODUCER_STATE.usage(
            usage.producers * PRODUCER_BYTES,
            usage.producers_max * PRODUCER_BYTES,
        ),
        ABORTED_TRANSACTIONS.usage(usage.aborts * ABORT_BYTES, usage.aborts_max * ABORT_BYTES),
        REFUSED_BATCHES.usage(refused, refused_max),
    ]
}
