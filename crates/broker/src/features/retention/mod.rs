//! Enforces `retention.ms` and `retention.bytes`, and serves DeleteRecords.
//!
//! The leader decides the new log start offset and replicates it as a trim entry. Each replica then deletes
//! its own segments below that offset. Only partitions that are due are checked: see `partition/schedule.rs`.
//!
//! Invariant: a replica deletes a segment only when it lies entirely below the committed local start offset, which is
//! the log start offset unless the topic is tiered.

pub(crate) mod contents;
mod delete_records;
mod findings;
pub(crate) mod forecast;
mod full_disk;
mod producers;
pub(crate) mod segments;
mod tiered;
mod trims;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use floe_metadata::State;
use floe_model::{Offset, RaftGroupId};
use futures::stream::{self, StreamExt as _};

use self::contents::{Contents, RetentionBounds};
use self::findings::EarlyExpiries;
use self::trims::Trims;
use crate::core::{Core, Feature, Moment};
use crate::error::Error;
use crate::partition::{Control, Partition, PartitionEvent, Schedule};
use crate::report::budget::BudgetUsage;
use crate::report::findings::{Findings, Subject};

/// Deletes old records and idle producers.
pub(crate) struct Retention {
    core: Arc<Core>,
    /// When the oldest records of each led partition expire, by the cluster's clock. An empty partition has no entry.
    schedule: Schedule,
    /// The latest count of the segments of this node's partition replicas.
    segments: AtomicU64,
    trims: Trims,
    early_expiries: EarlyExpiries,
}

impl Retention {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            schedule: Schedule::default(),
            segments: AtomicU64::default(),
            trims: Trims::default(),
            early_expiries: EarlyExpiries::default(),
        })
    }
}

impl Feature for Retention {
    fn start(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(run(Arc::clone(&self)));
        core.spawn_until_stop(full_disk::run(Arc::clone(core)));
        core.spawn_until_stop(producers::run(Arc::clone(core)));
        core.spawn_until_stop(segments::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, _event: PartitionEvent) {
        // Any event can change what is due. The check of a closed replica only takes it off the schedule.
        self.schedule.now(group);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        let used = self.segments.load(Ordering::Relaxed);
        vec![segments::SEGMENTS.usage(used, self.core.config.state_limits.segments)]
    }

    fn findings(&self, _state: &State, found: &mut Findings) {
        found.add(Subject::ClientData, findings::check_dates(&self.core));
        found.add(Subject::ClientData, self.early_expiries.check(&self.core));
    }
}

/// How many partitions are checked at a time. A busy partition can take seconds to accept a trim entry.
const CONCURRENT_PARTITIONS: usize = 32;

/// Periodically enforces retention on the partitions whose retention check is due. Runs until the future is dropped.
pub(crate) async fn run(retention: Arc<Retention>) {
    let core = &retention.core;
    let mut timer = core.expiry_timer();
    loop {
        let moment = timer.tick().await;
        stream::iter(retention.schedule.take_due(moment.now_ms))
            .for_each_concurrent(CONCURRENT_PARTITIONS, |group| {
                check(&retention, group, moment)
            })
            .await;
    }
}

async fn check(retention: &Retention, group: RaftGroupId, moment: Moment) {
    // After a start or a failover, thousands of checks are due, and most have nothing to wait for.
    tokio::task::consume_budget().await;

    let core = &retention.core;
    let Some(partition) = core.partitions.by_group(group) else {
        return retention.trims.forget(group);
    };

    if let Some(at_ms) = enforce(retention, &partition, moment).await {
        retention.schedule.at(group, at_ms);
    }
}

/// Advances the log start offset if this replica leads, and then deletes the segments below it. Returns the
/// time of the partition's next check.
async fn enforce(retention: &Retention, partition: &Partition, moment: Moment) -> Option<i64> {
    let core = &*retention.core;
    let state = core.metadata.state();
    let config = &state.topic(&partition.key.topic_id)?.config;
    // A follower has no limits to enforce. An event reports the leader's trim, or its own election.
    // A mirrored partition follows the retention of its source.
    let is_leader = partition.serving_epoch().is_ok() && !partition.is_mirrored();
    let age_ms = config.retention_ms().filter(|_| is_leader);
    // With a limit of 0, an acknowledgement that closes the segment of the newest records would delete them.
    let bytes = config.retention_bytes().map(|limit| limit.max(1));
    let keep = RetentionBounds {
        moment,
        age_ms: age_ms.map(|age_ms| i64::try_from(age_ms).unwrap_or(i64::MAX)),
        bytes: bytes.filter(|_| is_leader),
    };
    let group = partition.group();
    let objects = match keep.age_ms.is_some() || keep.bytes.is_some() {
        true => Box::pin(tiered::oldest_objects(core, partition)).await,
        false => Ok(Vec::new()),
    };
    let contents = || Contents::of(partition, objects.as_deref().unwrap_or_default());

    let start = contents().next_start(&keep);
    if let Some(start) = start {
        retention.trims.note_expiry(group, start);
        if contents().has_expired_on_arrival(start, &keep) {
            let topic_id = partition.key.topic_id;
            retention
                .early_expiries
                .note(topic_id, core.env.clock.now());
        }
    }
    if let Err(failure) = trim(partition, start).await {
        tracing::debug!(%group, %failure, "failed to advance the log start offset");
    }
    if let Err(error) = partition.raft().trim(partition.local_start_offset()).await {
        tracing::debug!(%group, %error, "failed to delete expired segments");
    }
    match objects {
        Ok(_) => contents().next_check_ms(&keep),
        Err(_) => Some(moment.now_ms),
    }
}

/// The log start offset that the topic's retention would set, if it is a later one. A jump of the clock can make it too
/// high, so the caller needs a bound of its own.
pub(crate) async fn retained_from(core: &Core, partition: &Partition) -> Option<Offset> {
    let state = core.metadata.state();
    let config = &state.topic(&partition.key.topic_id)?.config;
    let keep = RetentionBounds {
        moment: Moment::at(core.clock.wall_ms()),
        age_ms: config
            .retention_ms()
            .map(|age_ms| i64::try_from(age_ms).unwrap_or(i64::MAX)),
        bytes: config.retention_bytes(),
    };

    let objects = Box::pin(tiered::oldest_objects(core, partition)).await;
    Contents::of(partition, objects.as_deref().unwrap_or_default()).next_start(&keep)
}

/// If this replica leads, moves the log start offset to `start`.
async fn trim(partition: &Partition, start: Option<Offset>) -> Result<(), Error> {
    if partition.serving_epoch().is_err() {
        return Ok(());
    }
    if let Some(start) = start {
        partition.control(Control::TrimBefore(start)).await?;
    }
    // The active segment is closed only when the next log entry arrives, and an idle partition gets no more entries.
    // Append the entry that moves the log start offset a second time, so that the segment is closed and can be deleted.
    let start = partition.log_start_offset();
    let is_emptied = partition.state().lock().is_empty();
    if is_emptied && partition.log().growing_from() < start {
        partition.control(Control::TrimBefore(start)).await?;
    }
    Ok(())
}
