//! Lists the budgets of the state that clients can grow, with this node's usage of each.
//!
//! The metrics `floe_budget_used` and `floe_budget_limit` and the finding `budget_filling` all come from this list.
//! Each feature enforces its own budgets, and `docs/limits.md` describes them.
//!
//! Invariant: the list reads counters and never scans state that clients can grow, because every scrape computes it.

pub(crate) mod local;

use floe_metadata::State;

use crate::core::Core;
use crate::report::budget::BudgetUsage;

/// All budgets of this node.
pub(crate) fn all(core: &Core, state: &State) -> Vec<BudgetUsage> {
    core.hooks
        .features()
        .flat_map(|feature| feature.budgets(state))
        .collect()
}
