//! The text of the finding about a budget that is nearly used up.

use floe_model::NodeId;

use super::Message;
use crate::report::budget::BudgetUsage;

pub(super) fn budget_filling(node: Option<NodeId>, usage: BudgetUsage) -> Message {
    let owner = node.map_or("the cluster".to_owned(), |node| format!("node {node}"));
    let budget = usage.budget;
    let limit = match (budget.kind.rsplit('_').next(), usage.limit) {
        (Some("percent"), _) => String::new(),
        (Some("bytes"), bytes @ ..0x40_0000) => format!(" ({} KiB)", bytes >> 10),
        (Some("bytes"), bytes) => format!(" ({} MiB)", bytes >> 20),
        (_, count) => format!(" ({count})"),
    };
    Message::new(
        format!(
            "{owner} uses {}% of its budget for {}{limit}; at the limit, {}",
            usage.used_percent(),
            budget.what,
            budget.at_limit
        ),
        budget.advice,
    )
}
