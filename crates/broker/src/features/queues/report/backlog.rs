//! Finds the first unfinished record of each share partition, for its age and for the warning before retention takes it.
//!
//! That takes a read, for which metrics and findings cannot wait, so one task per node does it in the background.
//!
//! Invariants:
//! - Only the share partitions that this node led at the last survey, and that had a lag, have a sample.
//! - A stalled queue causes at most one read per partition and [`REREAD_MS`], once it has a record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, SubscriptionId};
use parking_lot::Mutex;

use crate::features::list_offsets::search::first_record;
use crate::features::queues::Queues;
use crate::features::queues::progress::SharePartitionKey;
use crate::features::retention::forecast::is_expiring_by_object;
use crate::partition::Partition;

pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Compaction or an abort can remove the first record of a queue that has not moved.
const REREAD_MS: i64 = 300_000;

/// The first unfinished record of a share partition.
#[derive(Clone, Copy, Default)]
pub(super) struct Oldest {
    /// It is 0 for a record without a timestamp.
    pub(super) age_ms: u64,
    pub(super) is_expiring: bool,
}

/// The result of one read.
#[derive(Clone)]
struct Lookup {
    offsets: Range<Offset>,
    /// The offset and timestamp. It is `None` if only markers and aborted records are left.
    first: Option<(Offset, i64)>,
    /// By the monotonic clock.
    valid_until_ms: i64,
}

impl Lookup {
    fn is_valid_for(&self, offsets: &Range<Offset>, now_ms: i64) -> bool {
        now_ms < self.valid_until_ms
            && self.offsets.start == offsets.start
            && (self.first.is_some() || self.offsets.end == offsets.end)
    }
}

#[derive(Clone)]
struct Sample {
    lookup: Lookup,
    oldest: Oldest,
}

/// The results of the last survey.
#[derive(Default)]
pub(super) struct Backlogs {
    samples: Mutex<BTreeMap<SharePartitionKey, Sample>>,
}

impl Backlogs {
    pub(super) fn oldest(&self, key: SharePartitionKey) -> Oldest {
        self.get(key)
            .map(|sample| sample.oldest)
            .unwrap_or_default()
    }

    fn get(&self, key: SharePartitionKey) -> Option<Sample> {
        self.samples.lock().get(&key).cloned()
    }
}

/// Surveys the backlogs periodically. Runs until the future is dropped.
pub(crate) async fn run(queues: Arc<Queues>) {
    let interval = queues.core.config.retention_check.min(INTERVAL_MAX);
    loop {
        tokio::time::sleep(interval).await;

        let mut samples = BTreeMap::new();
        let groups: Vec<_> = queues.leaders.lock().keys().copied().collect();
        for group in groups {
            let Some(partition) = queues.core.partitions.by_group(group) else {
                continue;
            };

            let ids: Vec<_> = partition.state().lock().shares.ids().collect();
            for id in ids {
                tokio::task::consume_budget().await;
                if let Some(sample) = Box::pin(sample(&queues, &partition, id)).await {
                    samples.insert(SharePartitionKey::new(group, id), sample);
                }
            }
        }

        *queues.counters.backlogs.samples.lock() = samples;
    }
}

async fn sample(queues: &Queues, partition: &Partition, id: SubscriptionId) -> Option<Sample> {
    let start = partition.state().lock().shares.get(id)?.start_offset();
    let offsets = start..partition.log().high_watermark();
    if offsets.is_empty() {
        return None;
    }

    let now = queues.now();
    let key = SharePartitionKey::new(partition.group(), id);
    let lookup = match queues.counters.backlogs.get(key) {
        Some(known) if known.lookup.is_valid_for(&offsets, now.monotonic_ms) => known.lookup,
        // Other findings report a partition that cannot be read.
        Some(_) | None => Lookup {
            first: first_record(&queues.core, partition, start).await.ok()?,
            offsets,
            valid_until_ms: now.monotonic_ms + REREAD_MS,
        },
    };

    let mut oldest = Oldest::default();
    if let Some((offset, timestamp_ms)) = lookup.first {
        if (0..now.wall_ms).contains(&timestamp_ms) {
            oldest.age_ms = now.wall_ms.abs_diff(timestamp_ms);
        }
        oldest.is_expiring = is_expiring_by_object(&queues.core, partition, offset).await;
    }
    Some(Sample { lookup, oldest })
}
