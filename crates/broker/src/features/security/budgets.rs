//! The budgets of users, ACLs and quotas.

use floe_access::{ACLS_MAX, QUOTAS_MAX, USERS_MAX};
use floe_metadata::State;

use crate::core::Core;
use crate::error::StateKind;
use crate::report::budget::{Budget, BudgetUsage};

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

pub(super) fn all(core: &Core, state: &State) -> Vec<BudgetUsage> {
    let limit = |kind: StateKind| kind.limit(&core.config.state_limits);
    let [users, acls, quotas] = state.access().counts();
    vec![
        ACCESS.usage(state.access().size_bytes() as u64, limit(StateKind::Access)),
        USERS.usage(users as u64, USERS_MAX as u64),
        ACLS.usage(acls as u64, ACLS_MAX as u64),
        QUOTAS.usage(quotas as u64, QUOTAS_MAX as u64),
    ]
}
