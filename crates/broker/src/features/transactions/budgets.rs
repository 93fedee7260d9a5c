//! The budget of transactional ids. The usage is that of the fullest coordinator on this node.

use super::Transactions;
use crate::error::StateKind;
use crate::report::budget::{Budget, BudgetUsage};

const TRANSACTIONS: Budget = Budget {
    kind: "transactions_bytes",
    what: "the transactional ids of one coordinator",
    is_cluster_wide: false,
    at_limit: "new transactional ids are refused",
    advice: "reuse transactional ids, shorten transactions.id_expiry, or raise limits.transactions_memory",
};

pub(super) fn all(transactions: &Transactions) -> Vec<BudgetUsage> {
    let active = transactions.coordinators.active().into_iter();
    let used = active
        .map(|coordinator| coordinator.state.transactions.lock().size_bytes())
        .max();

    let limit = StateKind::Transactions.limit(&transactions.core.config.state_limits);
    vec![TRANSACTIONS.usage(used.unwrap_or(0) as u64, limit)]
}
