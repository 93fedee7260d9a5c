//! The budgets of replicated state.

use std::sync::atomic::Ordering;

use floe_access::{ACLS_MAX, QUOTAS_MAX, USERS_MAX};
use floe_metadata::State;

use super::{Budget, BudgetUsage};
use crate::core::Core;
use crate::error::StateKind;

const REPLICAS: Budget = Budget {
    kind: "replicas",
    what: "partition replicas",
    is_cluster_wide: false,
    at_limit: "new topics and partitions are refused",
    advice: "delete topics, add nodes, or raise limits.replicas_per_node",
};

const TOPICS: Budget = Budget {
    kind: "topics_bytes",
    what: "the metadata of topics",
    is_cluster_wide: true,
    at_limit: "new topics, partitions and long settings are refused",
    advice: "delete topics, or raise limits.topics_memory",
};

const ACCESS: Budget = Budget {
    kind: "access_bytes",
    what: "users, ACLs and quotas",
    is_cluster_wide: true,
    at_limit: "new ones are refused",
    advice: "delete unused users and ACLs, or raise limits.access_memory",
};

const USERS: Budget = Budget {
    kind: "users",
    what: "users",
    advice: "delete unused users, or use single sign-on",
    ..ACCESS
};

const ACLS: Budget = Budget {
    kind: "acls",
    what: "ACLs",
    advice: "delete unused ACLs, or replace them with ACLs for prefixes",
    ..ACCESS
};

const QUOTAS: Budget = Budget {
    kind: "quota_entities",
    what: "entities with quotas",
    advice: "delete unused quotas, or replace them with default quotas",
    ..ACCESS
};

const GROUPS: Budget = Budget {
    kind: "groups_bytes",
    what: "the consumer groups of one coordinator",
    is_cluster_wide: false,
    at_limit: "new groups are refused, and from 125% on, existing groups get no further members or partitions",
    advice: "delete unused groups, shorten groups.offsets_retention, or raise limits.groups_memory",
};

const OFFSETS: Budget = Budget {
    kind: "offsets_bytes",
    what: "the committed offsets of one coordinator",
    is_cluster_wide: false,
    at_limit: "new groups cannot commit",
    advice: "delete unused groups, shorten groups.offsets_retention, or raise limits.offsets_memory",
};

const TRANSACTIONS: Budget = Budget {
    kind: "transactions_bytes",
    what: "the transactional ids of one coordinator",
    is_cluster_wide: false,
    at_limit: "new transactional ids are refused",
    advice: "reuse transactional ids, shorten transactions.id_expiry, or raise limits.transactions_memory",
};

/// A budget that the coordinators share is reported for the fullest one that this node runs.
pub(super) fn all(core: &Core, state: &State) -> [BudgetUsage; 9] {
    let (mut groups, mut offsets, mut transactions) = (0, 0, 0);
    for coordinator in core.coordinators.all() {
        if coordinator.replica.serving_epoch().is_ok() {
            groups = groups.max(coordinator.groups_bytes.load(Ordering::Relaxed));
            offsets = offsets.max(coordinator.state.lock().offsets_bytes());
        }
    }
    for coordinator in core.transactions.active() {
        transactions = transactions.max(coordinator.state.transactions.lock().size_bytes());
    }
    let limit = |kind: StateKind| kind.limit(&core.config.state_limits);
    let replicas = state.load_of(core.config.node_id).replicas;
    let [users, acls, quotas] = state.access().counts();
    [
        REPLICAS.usage(replicas, limit(StateKind::Replicas)),
        TOPICS.usage(state.topics_bytes() as u64, limit(StateKind::Topics)),
        ACCESS.usage(state.access().size_bytes() as u64, limit(StateKind::Access)),
        USERS.usage(users as u64, USERS_MAX as u64),
        ACLS.usage(acls as u64, ACLS_MAX as u64),
        QUOTAS.usage(quotas as u64, QUOTAS_MAX as u64),
        GROUPS.usage(groups, limit(StateKind::Groups)),
        OFFSETS.usage(offsets as u64, limit(StateKind::Offsets)),
        TRANSACTIONS.usage(transactions as u64, limit(StateKind::Transactions)),
    ]
}
