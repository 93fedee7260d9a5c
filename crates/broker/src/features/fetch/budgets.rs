//! The budgets of fetch sessions. The Kafka gateway enforces those of the sessions that its clients create.

use super::Fetching;
use crate::report::budget::{Budget, BudgetUsage};

const FETCH_SESSIONS: Budget = Budget {
    kind: "fetch_sessions",
    what: "fetch sessions",
    is_cluster_wide: false,
    at_limit: "further consumers send full fetch requests, which cost more CPU",
    advice: "run fewer consumers, add nodes, or raise limits.memory",
};

const SESSION_PARTITIONS: Budget = Budget {
    kind: "fetch_session_partitions",
    what: "the partitions of fetch sessions",
    ..FETCH_SESSIONS
};

const CONNECTION_SESSIONS: Budget = Budget {
    kind: "connection_fetch_sessions_bytes",
    what: "the fetch sessions of connections",
    at_limit: "each fetch of further consumers reads all their partitions, which costs more CPU",
    ..FETCH_SESSIONS
};

pub(super) fn all(fetching: &Fetching) -> Vec<BudgetUsage> {
    let sessions = fetching.sessions.usage(&FETCH_SESSIONS);
    let partitions = fetching.session_partitions.usage(&SESSION_PARTITIONS);

    let memory = &fetching.connection_sessions;
    let connections =
        CONNECTION_SESSIONS.usage(memory.bytes_in_use() as u64, memory.bytes_max() as u64);

    [sessions, partitions, Some(connections)]
        .into_iter()
        .flatten()
        .collect()
}
