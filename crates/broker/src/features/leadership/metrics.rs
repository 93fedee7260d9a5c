//! The metrics of leadership.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    pub(super) leader_changes: Counter,
}

impl Counters {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "raft_leader_changes",
            "Times that this node became the leader of a Raft group",
            self.leader_changes.clone(),
        );
    }
}
