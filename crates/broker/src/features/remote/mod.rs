//! Tiered storage: leaders upload records to the bucket, and replicas delete what local retention no longer keeps
//! (ADR 75). `core/remote/` reads those records back.
//!
//! Invariants:
//! - No produce request waits for anything here.
//! - A replica deletes only records below the committed local start offset, which never passes the uploaded offset.
//! - Nothing here deletes an object, because the command that refers to it may have been committed.

mod access;
mod findings;
mod manifest_sync;
pub(crate) mod marker;
mod metrics;
mod outage;
mod plan;
pub(crate) mod uploads;

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{State, TopicConfig};
use floe_model::RaftGroupId;
use floe_rpc::NodeFacts;
use futures::stream::{self, StreamExt as _};

use self::access::Access;
use self::manifest_sync::ManifestSyncs;
use self::plan::Plan;
use self::uploads::Uploads;
use crate::core::{Core, Feature, Moment};
use crate::partition::{Control, Partition, PartitionEvent, Schedule};
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// The longest time between the visits of a partition that has work left.
const VISIT_INTERVAL: Duration = Duration::from_secs(1);
/// A tiered partition without work is visited this much less often. Its appends publish no event.
const IDLE_VISIT_FACTOR: u32 = 5;
/// How many partitions are visited at a time. A busy partition can take seconds to accept a command.
const CONCURRENT_PARTITIONS: usize = 32;
/// How long to wait for the controller to confirm that a topic is no longer tiered.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);

/// Moves records from the disks to the bucket.
pub(crate) struct Remote {
    core: Arc<Core>,
    /// The next visits, in milliseconds of the monotonic clock.
    schedule: Schedule,
    pub(crate) uploads: Uploads,
    manifest_syncs: ManifestSyncs,
    access: Access,
}

impl Remote {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            schedule: Schedule::default(),
            uploads: Uploads::new(&core.config.remote),
            manifest_syncs: ManifestSyncs::default(),
            access: Access::default(),
        })
    }

    /// Whether this node has records to upload, and its last attempt has failed.
    pub(crate) fn are_uploads_failing(&self) -> bool {
        self.uploads.outage.failing().is_some() && !self.uploads.is_idle()
    }

    fn interval(&self) -> Duration {
        VISIT_INTERVAL.min(self.core.config.retention_check)
    }
}

impl Feature for Remote {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(access::run(Arc::clone(&self)));

        let Some(bucket) = &core.config.remote.bucket else {
            return;
        };
        core.spawn_until_stop(run(Arc::clone(&self)));
        for _ in 0..uploads::CONCURRENT_UPLOADS {
            core.spawn_until_stop(uploads::run(Arc::clone(&self), Arc::clone(bucket)));
        }
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        if event == PartitionEvent::Closed {
            self.manifest_syncs.forget(group);
        }
        if self.core.config.remote.bucket.is_some() {
            self.schedule.now(group);
        }
    }

    fn facts(&self, facts: &mut NodeFacts) {
        facts.bucket_worked_ago = self.access.worked_ago(self.core.env.clock.now());
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::Disk, findings::check(self, state));
    }
}

pub(crate) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Visits the partitions that are due. Runs until the future is dropped.
async fn run(remote: Arc<Remote>) {
    let remote = &*remote;
    let core = &*remote.core;
    let mut timer = core.expiry_timer_every(remote.interval());

    loop {
        let moment = timer.tick().await;
        core.remote.remove_unused();

        let now = core.env.clock.now();
        let visit = |group| async move {
            if let Some(partition) = core.partitions.by_group(group)
                && let Some(after) = visit(remote, &partition, moment).await
            {
                remote.schedule.at(group, millis(now + after));
            }
        };
        let due = stream::iter(remote.schedule.take_due(millis(now)));
        due.for_each_concurrent(CONCURRENT_PARTITIONS, visit).await;
    }
}

/// Does what is due for one replica. Returns when to visit it again, or `None` if an event will say so.
async fn visit(remote: &Remote, partition: &Partition, moment: Moment) -> Option<Duration> {
    let core = &*remote.core;
    let state = core.metadata.state();
    let config = &state.topic(&partition.key.topic_id)?.config;
    let is_leader = partition.serving_epoch().is_ok();

    let mut next_visit = None;
    if is_leader && config.is_tiered() {
        next_visit = Some(visit_tiered_leader(remote, partition, config, moment).await);
    } else if is_leader && config.discards_remote_records() && has_remote_records(partition) {
        discard_remote_records(core, partition).await;
        next_visit = Some(remote.interval());
    }

    let has_segments_left = delete_segments(partition).await;
    if has_segments_left {
        return Some(remote.interval());
    }
    next_visit
}

/// Requests an upload and advances the local start offset, if either is due. Returns when to visit the partition again.
async fn visit_tiered_leader(
    remote: &Remote,
    partition: &Partition,
    config: &TopicConfig,
    moment: Moment,
) -> Duration {
    let idle_interval = remote.interval() * IDLE_VISIT_FACTOR;

    // An upload task syncs the manifest, which must precede any other change to it.
    if remote.manifest_syncs.is_due(partition) {
        remote.uploads.request(partition.group(), moment);
        return idle_interval;
    }

    let plan = Plan::of(&remote.core, partition, config, moment);
    if plan.upload_before.is_some() {
        remote.uploads.request(partition.group(), moment);
    }
    if let Some(offset) = plan.drop_before {
        propose(partition, Control::DropLocalBefore(offset)).await;
    }

    if plan.pending_bytes > 0 {
        remote.interval()
    } else {
        idle_interval
    }
}

fn has_remote_records(partition: &Partition) -> bool {
    partition.local_start_offset() > partition.log_start_offset()
        || partition
            .manifest()
            .is_some_and(|manifest| manifest.end().is_some())
}

/// Gives up the partition's objects, if the controller confirms that tiering was turned off. If it is turned on again, all
/// remaining records are uploaded again, which is how a cluster recovers from the loss of its bucket.
async fn discard_remote_records(core: &Core, partition: &Partition) {
    let start = partition.local_start_offset();
    let Ok(state) = core.confirmer.confirm(CONFIRM_LIMIT).await else {
        return;
    };

    let config = state
        .topic(&partition.key.topic_id)
        .map(|topic| &topic.config);
    if config.is_some_and(TopicConfig::discards_remote_records) {
        let command = Control::ReplaceManifest {
            log_start: start,
            manifest: Arc::default(),
        };
        propose(partition, command).await;
    }
}

async fn propose(partition: &Partition, command: Control) {
    if let Err(failure) = partition.control(command.clone()).await {
        tracing::debug!(group = %partition.group(), %failure, ?command, "failed to commit a command");
    }
}

/// Deletes the segments below the local start offset sooner than retention would. Returns whether any may be left.
async fn delete_segments(partition: &Partition) -> bool {
    if partition.manifest().is_none() {
        return false;
    }

    let log = partition.log();
    let start = partition.local_start_offset();
    let segments = log.segments();
    if log.first_offset() >= start {
        return false;
    }

    // The last segment is the active one, so it does not count.
    let is_first_deletable = segments.len() > 1 && segments[0].next_offset <= start;

    // A segment counts as closed only once its last entries have been written, which no event reports.
    let last_base_offset = segments
        .last()
        .map_or(log.first_offset(), |last| last.base_offset);
    let is_closing = last_base_offset < log.growing_from();

    if is_first_deletable && matches!(partition.raft().trim(start).await, Ok(false)) {
        // Only synced segments can be deleted.
        log.request_checkpoint();
    }
    is_first_deletable || is_closing
}
