//! Metrics of the budgets for the state that clients can grow.

use floe_metadata::State;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::registry::Registry;

use crate::core::Core;
use crate::features::health::budgets;
use crate::report::budget::BudgetUsage;
use crate::report::gauges::family;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    kind: &'static str,
}

pub(super) fn add(core: &Core, state: &State, to: &mut Registry) {
    let usages = budgets::all(core, state);
    let by_kind = |amount: fn(&BudgetUsage) -> u64| {
        family(usages.iter().map(|usage| {
            let (kind, amount) = (usage.budget.kind, amount(usage));
            (
                KindLabel { kind },
                i64::try_from(amount).unwrap_or(i64::MAX),
            )
        }))
    };
    to.register(
        "budget_used",
        "How much of each budget is in use, in bytes or as a count",
        by_kind(|usage| usage.used),
    );
    to.register(
        "budget_limit",
        "The limit of each budget, in the same unit",
        by_kind(|usage| usage.limit),
    );
}
