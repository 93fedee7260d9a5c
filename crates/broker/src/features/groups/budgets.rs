//! The budgets of groups and committed offsets. The usage is that of the fullest coordinator on this node.

use std::sync::atomic::Ordering;

use super::Groups;
use crate::error::StateKind;
use crate::report::budget::{Budget, BudgetUsage};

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

pub(super) fn all(groups: &Groups) -> Vec<BudgetUsage> {
    let (mut members, mut offsets) = (0, 0);
    for coordinator in groups.coordinators.all() {
        if coordinator.replica.serving_epoch().is_ok() {
            members = members.max(coordinator.groups_bytes.load(Ordering::Relaxed));
            offsets = offsets.max(coordinator.state.lock().offsets_bytes());
        }
    }
    let limit = |kind: StateKind| kind.limit(&groups.core.config.state_limits);
    vec![
        GROUPS.usage(members, limit(StateKind::Groups)),
        OFFSETS.usage(offsets as u64, limit(StateKind::Offsets)),
    ]
}
