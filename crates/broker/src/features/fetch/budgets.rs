//! The budgets of fetch sessions, which the Kafka gateway enforces.

use super::Fetching;
use crate::report::budget::{Budget, BudgetUsage};

const FETCH_SESSIONS: Budget = Budget {
    kind: "fetch_sessions",
    what: "fetch sessions",
    is_cluster_wide: false,
    at_limit: "further consumers send full fetch requests, which cost more CPU",
    advice: "run fewer consumers, or add nodes",
};

const SESSION_PARTITIONS: Budget = Budget {
    kind: "fetch_session_partitions",
    what: "the partitions of fetch sessions",
    ..FETCH_SESSIONS
};

pub(super) fn all(fetching: &Fetching) -> Vec<BudgetUsage> {
    let sessions = fetching.sessions.usage(&FETCH_SESSIONS);
    let partitions = fetching.session_partitions.usage(&SESSION_PARTITIONS);
    sessions.into_iter().chain(partitions).collect()
}
