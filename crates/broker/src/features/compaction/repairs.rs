//! Holds compaction back behind a repair, for as long as a transaction that the repair has aborted can stay open at its
//! coordinator. The list of aborted transactions is the only evidence that such a transaction must not commit, and
//! compaction shortens that list (ADR 120).
//!
//! Invariant: a hold is timed from when this node first needed it, so a restart or an election can only extend it.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Offset, RaftGroupId};
use parking_lot::Mutex;

use crate::core::Core;
use crate::partition::Partition;

/// For each partition that this node has held back, the history that it was in and the monotonic time of the first check.
#[derive(Default)]
pub(super) struct RepairHolds(Mutex<BTreeMap<RaftGroupId, (u32, Duration)>>);

impl RepairHolds {
    /// The offset below which the partition may be compacted now, if a repair limits that.
    pub(super) fn limit(&self, core: &Core, partition: &Partition) -> Option<Offset> {
        let epoch = partition.serving_epoch().ok()?;
        let offset = partition.first_abort_before_repair(epoch)?;
        let (history, now) = (partition.history(epoch), core.env.clock.now());
        let mut holds = self.0.lock();
        let hold = holds.entry(partition.group()).or_insert((history, now));
        if hold.0 != history {
            *hold = (history, now);
        }
        (now.saturating_sub(hold.1) < core.config.transaction_timeout_max).then_some(offset)
    }

    pub(super) fn forget(&self, group: RaftGroupId) {
        self.0.lock().remove(&group);
    }
}
