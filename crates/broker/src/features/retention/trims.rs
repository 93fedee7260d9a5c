//! Lets backups tell the trims of clients from retention, and delay the former for a moment.
//!
//! A client trims input that it has processed, so a backup may show that trim only together with the output. If clients
//! could trim while a backup stores that output, a pipeline that trims all the time would never get a new backup.
//!
//! Invariants:
//! - No backup depends on this state for its correctness, so a new leader starts without it.
//! - There is at most one entry for each open replica.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Offset, RaftGroupId};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Retention;
use crate::partition::Partition;

#[derive(Default)]
pub(super) struct Trims(Mutex<BTreeMap<RaftGroupId, PartitionTrims>>);

#[derive(Default)]
struct PartitionTrims {
    expired_before: Offset,
    /// The newest trim that a client was allowed to propose. It may not be applied yet.
    admitted: Offset,
    delay: Option<Delay>,
}

struct Delay {
    until: Duration,
    ended: CancellationToken,
    _ends_on_drop: DropGuard,
}

impl Trims {
    pub(super) fn note_expiry(&self, group: RaftGroupId, before: Offset) {
        self.0.lock().entry(group).or_default().expired_before = before;
    }

    pub(super) fn forget(&self, group: RaftGroupId) {
        self.0.lock().remove(&group);
    }
}

impl Retention {
    /// The offset below which records are known to have been deleted whether or not anyone had read them.
    pub(crate) fn expired_before(&self, partition: &Partition) -> Offset {
        // A mirrored partition follows its source, and accepts no trim from a client.
        if partition.is_mirrored() {
            return partition.log_start_offset();
        }

        let trims = self.trims.0.lock();
        trims
            .get(&partition.group())
            .map_or(Offset::ZERO, |trims| trims.expired_before)
    }

    /// Makes the trims of clients wait until [`Self::allow_trims`], or until `limit` has passed. Returns the log start
    /// offset that the trims in progress will set.
    pub(crate) fn delay_trims(&self, group: RaftGroupId, limit: Duration) -> Offset {
        let ended = CancellationToken::new();
        let delay = Delay {
            until: self.core.env.clock.now() + limit,
            _ends_on_drop: ended.clone().drop_guard(),
            ended,
        };

        let mut all = self.trims.0.lock();
        let trims = all.entry(group).or_default();
        trims.delay = Some(delay);
        trims.admitted
    }

    pub(crate) fn allow_trims(&self, group: RaftGroupId) {
        if let Some(trims) = self.trims.0.lock().get_mut(&group) {
            trims.delay = None;
        }
    }

    /// Waits until a client's trim may be proposed.
    pub(super) async fn admit_trim(&self, group: RaftGroupId, before: Offset) {
        let waiting = {
            let mut all = self.trims.0.lock();
            let trims = all.entry(group).or_default();
            let now = self.core.env.clock.now();
            let Some(delay) = trims.delay.as_ref().filter(|delay| delay.until > now) else {
                trims.admitted = before.max(trims.admitted);
                return;
            };
            tokio::time::timeout(delay.until - now, delay.ended.clone().cancelled_owned())
        };

        if waiting.await.is_err() {
            tracing::debug!(%group, "trimming a partition that a backup has not stored yet");
        }
    }
}
