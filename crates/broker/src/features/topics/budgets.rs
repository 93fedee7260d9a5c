//! The budgets of partition replicas and of the metadata of topics.

use floe_metadata::State;

use crate::core::Core;
use crate::error::StateKind;
use crate::report::budget::{Budget, BudgetUsage};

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

pub(super) fn all(core: &Core, state: &State) -> Vec<BudgetUsage> {
    let limit = |kind: StateKind| kind.limit(&core.config.state_limits);
    let replicas = state.load_of(core.config.node_id).replicas;
    vec![
        REPLICAS.usage(replicas, limit(StateKind::Replicas)),
        TOPICS.usage(state.topics_bytes() as u64, limit(StateKind::Topics)),
    ]
}
