//! The refusal of a request that would exceed a budget of replicated state.

use std::fmt;

use floe_model::limits::OFFSETS_PARTITIONS;

use crate::config::limits::StateLimits;

/// A kind of replicated state that has a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    /// The partition replicas on one node.
    Replicas,
    /// The metadata of topics.
    Topics,
    /// Users, ACLs and quotas.
    Access,
    /// The consumer groups of one coordinator.
    Groups,
    /// The committed and staged offsets of one coordinator.
    Offsets,
    /// The transactional ids of one coordinator.
    Transactions,
}

impl StateKind {
    /// The limit of one budget of this kind.
    pub(crate) fn limit(self, limits: &StateLimits) -> u64 {
        let share = |total_bytes| total_bytes / u64::from(OFFSETS_PARTITIONS);
        match self {
            Self::Replicas => limits.replicas,
            Self::Topics => limits.topics_bytes,
            Self::Access => limits.access_bytes,
            Self::Groups => share(limits.groups_bytes),
            Self::Offsets => share(limits.offsets_bytes),
            Self::Transactions => share(limits.transactions_bytes),
        }
    }
}

/// The refusal of a request that would grow replicated state beyond its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverBudget {
    /// The state.
    pub kind: StateKind,
    /// What the state would take with the request: a number of replicas, or else bytes.
    pub needed: u64,
    /// The budget, in the same unit.
    pub limit: u64,
}

impl fmt::Display for OverBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (needed, limit) = (self.needed, self.limit);
        let (what, remedy) = match self.kind {
            StateKind::Replicas => {
                return write!(
                    f,
                    "a node would have {needed} partition replicas, but the limit is {limit}; \
                     delete topics, add nodes, or raise limits.replicas_per_node"
                );
            }
            StateKind::Topics => (
                "the metadata of topics",
                "delete topics, or raise limits.topics_memory",
            ),
            StateKind::Access => (
                "users, ACLs and quotas",
                "delete unused ones, or raise limits.access_memory",
            ),
            StateKind::Groups => (
                "the consumer groups of this coordinator",
                "delete unused groups, or raise limits.groups_memory",
            ),
            StateKind::Offsets => (
                "the committed offsets of this coordinator",
                "delete unused groups, or raise limits.offsets_memory",
            ),
            StateKind::Transactions => (
                "the transactional ids of this coordinator",
                "reuse ids, shorten transactions.id_expiry, or raise limits.transactions_memory",
            ),
        };
        let (needed_kib, limit_kib) = (needed.div_ceil(1024), limit / 1024);
        write!(
            f,
            "{what} would take {needed_kib} KiB, but the budget is {limit_kib} KiB; {remedy}"
        )
    }
}
