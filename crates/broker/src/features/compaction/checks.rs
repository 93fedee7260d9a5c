//! Checks the compacted partitions that are due, proposes their compaction marks, and queues passes for the cleaner.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::CleanerRequest;
use floe_metadata::{State, Topic};
use floe_model::{Offset, RaftGroupId};
use futures::future::join_all;

use super::back_pressure::BackPressure;
use super::plan::{Backlog, Plan, Rules};
use super::queue::CleanerQueue;
use super::{Compaction, cleaner, purge};
use crate::core::{Core, Moment, Slices};
use crate::features::retention::segments::exceeds_share;
use crate::partition::{CompactionMarks, Control, Partition};

/// The minimum time between two rounds of checks.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// How many partitions are checked together, because a check may wait for a commit.
const CHECKS_AT_ONCE: usize = 16;

/// The delay before a partition is checked again while it waits for a segment to be written or synced.
pub(super) const DISK_POLL: Duration = Duration::from_millis(250);

/// The longest delay before work that has failed or was held back is tried again.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// A partition that waits for the cleaner may grow by at least this much before its producers are slowed down.
const ALLOWANCE_BYTES_MIN: u64 = 4 << 20;

/// The bounds of the size limit of a compacted segment.
const COMPACTED_SEGMENT_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 20;

/// Runs until the future is dropped.
pub(crate) async fn run(compaction: Arc<Compaction>) {
    let queue = CleanerQueue::default();
    let back_pressure = BackPressure::default();

    tokio::join!(
        schedule(&compaction, &queue, &back_pressure),
        cleaner::run(&compaction, &queue),
        back_pressure.run(&compaction),
        check_all_when_full(&compaction),
    );
}

/// Checks every compacted partition when this node's disk becomes full, because no produce request will trigger that.
async fn check_all_when_full(compaction: &Compaction) {
    let core = &compaction.core;
    let mut status = core.journal.status();
    while status.changed().await.is_ok() {
        if core.has_full_disk(core.config.node_id) {
            for group in compaction.compacted_groups() {
                compaction.request_check(group);
            }
        }
    }
}

async fn schedule(compaction: &Compaction, queue: &CleanerQueue, back_pressure: &BackPressure) {
    let core = &compaction.core;
    let mut timer = core.expiry_timer_every(CHECK_PAUSE);
    let mut now_ms = i64::MIN;

    loop {
        compaction
            .schedule
            .wait(now_ms, core.config.retention_check)
            .await;
        let moment = timer.tick().await;
        now_ms = moment.now_ms;

        let mut slices = Slices::default();
        for groups in compaction.schedule.take_due(now_ms).chunks(CHECKS_AT_ONCE) {
            slices.visit(groups.len()).await;
            let checks = groups
                .iter()
                .map(|group| check(compaction, queue, back_pressure, *group, moment));
            for (group, next_ms) in groups.iter().zip(join_all(checks).await) {
                compaction.finish_check(*group, next_ms);
            }
        }
    }
}

/// Does what is due for one replica. Returns the time of its next check, or `None` if it needs no more checks.
async fn check(
    compaction: &Compaction,
    queue: &CleanerQueue,
    back_pressure: &BackPressure,
    group: RaftGroupId,
    moment: Moment,
) -> Option<i64> {
    let core = &compaction.core;
    let partition = core.partitions.by_group(group)?;
    let state = core.metadata.state();
    let topic = state.topic(&partition.key.topic_id)?;
    let marks = partition.compaction_marks();
    if !topic.config.requires_keys() && marks == CompactionMarks::default() {
        return None;
    }

    // If the cleaner or a transfer has found damage, stop the replica so that it is replaced.
    if partition.raft().withdraw_damaged() {
        return None;
    }

    let log = partition.log();
    let rules = rules_of(core, topic, &partition);
    limit_segment_age(&state, topic, &partition, &rules);

    let mut backlog = Backlog::of(&partition);
    let is_held_back = backlog.hold_back_unstable(compactable_end(compaction, &partition));
    let expired_before = backlog.expired_before(&rules, moment);
    let request = cleaner_request(compaction, topic, &partition, marks, expired_before);

    let purge_delay = purge::run(core, &partition, segment_bytes(core, topic)).await;
    partition.forget_compacted_aborts();
    let mut next_check = NextCheck {
        at_ms: backlog.next_tombstone_expiry_ms(&rules, moment),
        delay: purge_delay,
    };

    if log.needs_cleaning(&request) {
        let allowance_bytes =
            segment_bytes(core, topic).max(ALLOWANCE_BYTES_MIN) + backlog.clean_bytes() / 2;
        queue.push(compaction, log, request, allowance_bytes);
        back_pressure.watch(core, &partition);
        // The cleaner asks for the next check after each commit. The delay covers a pass that fails.
        next_check.within(retry_pause(core));

        // A pass that waits for its turn is extended, or it would leave behind all that was written during the wait.
        if state.compacts(topic)
            && backlog.has_closed_segments()
            && !compaction.cleaner.is_cleaning(group)
            && let Plan::Propose(marks) = backlog.plan(&rules, moment)
        {
            propose(&partition, marks).await;
        }
    } else if state.compacts(topic) {
        match backlog.plan(&rules, moment) {
            _ if awaits_leader(&partition, marks) => {}
            Plan::WaitUntil(at_ms) => {
                next_check.no_later_than(at_ms);
                // No event reports that the disk of another node has become full, or that a transaction has ended.
                if backlog.has_closed_segments() || is_held_back {
                    next_check.within(core.config.retention_check);
                }
            }
            Plan::Propose(marks) => {
                propose(&partition, marks).await;
                next_check.within(retry_pause(core));
            }
        }
    } else if topic.config.requires_keys() {
        // A change of the feature level can start compaction without a change of the topic.
        next_check.within(core.config.retention_check);
    }

    if log.is_closing_segment() {
        next_check.within(DISK_POLL);
    }
    Some(next_check.due_ms(moment.now_ms))
}

/// When a partition is checked again: at a time or after a delay, whichever comes first.
struct NextCheck {
    at_ms: i64,
    delay: Option<Duration>,
}

impl NextCheck {
    fn no_later_than(&mut self, at_ms: i64) {
        self.at_ms = self.at_ms.min(at_ms);
    }

    fn within(&mut self, delay: Duration) {
        let shortest = self.delay.unwrap_or(Duration::MAX);
        self.delay = Some(shortest.min(delay));
    }

    fn due_ms(&self, now_ms: i64) -> i64 {
        let delay = self.delay.unwrap_or(Duration::MAX);
        let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        self.at_ms.min(now_ms.saturating_add(delay_ms))
    }
}

/// The offset at which compaction must stop: the last stable offset, or the limit that a repair has set.
fn compactable_end(compaction: &Compaction, partition: &Partition) -> Offset {
    // This is read first, because a gap turns open transactions into aborted ones.
    let last_stable_offset = partition.last_stable_offset();

    match compaction.repairs.limit(&compaction.core, partition) {
        Some(limit) => limit.min(last_stable_offset),
        None => last_stable_offset,
    }
}

/// Whether this replica follows and has compacted up to `marks`. An event reports the next marks, or its own election.
fn awaits_leader(partition: &Partition, marks: CompactionMarks) -> bool {
    partition.serving_epoch().is_err()
        && partition.log().compaction_status().clean_before >= marks.before
}

/// Replicates `marks` if this replica leads. Applying the entry schedules the partition's next check.
async fn propose(partition: &Partition, marks: CompactionMarks) {
    if partition.serving_epoch().is_ok()
        && let Err(failure) = partition.control(Control::CleanBefore(marks)).await
    {
        tracing::debug!(group = %partition.group(), %failure, "failed to start a compaction");
    }
}

/// Makes `max.compaction.lag.ms` close segments, because the minimum lag is measured per segment.
fn limit_segment_age(state: &State, topic: &Topic, partition: &Partition, rules: &Rules) {
    if state.compacts(topic) && rules.lag_max_ms < i64::MAX {
        partition
            .log()
            .set_roll(topic.config.segment_bytes(), Some(rules.segment_ms));
    }
}

fn rules_of(core: &Core, topic: &Topic, partition: &Partition) -> Rules {
    let settings = topic.config.compaction();

    // A full disk stops the producers, so the partition would never reach its dirty ratio.
    let voters = partition.raft().voters();
    let lacks_space = voters.iter().any(|voter| core.has_full_disk(voter.node_id));
    let dirty_ratio = if lacks_space {
        0.0
    } else {
        settings.dirty_ratio
    };

    Rules {
        dirty_ratio,
        lag_min_ms: settings.lag_min_ms,
        lag_max_ms: settings.lag_max_ms,
        tombstone_ms: settings.delete_retention_ms,
        segment_ms: segment_ms(core, topic).min(settings.lag_max_ms),
        // With a full disk, the leader accepts no records, so the active segment is closed only once.
        closes_segment: core.has_full_disk(core.config.node_id),
        created_at_ms: topic.created_at_ms,
    }
}

fn segment_bytes(core: &Core, topic: &Topic) -> u64 {
    topic
        .config
        .segment_bytes()
        .unwrap_or(core.config.journal.partition_segment_bytes)
}

/// Describes a pass up to the committed `marks`, which removes no tombstone at or after `expired_before`.
fn cleaner_request(
    compaction: &Compaction,
    topic: &Topic,
    partition: &Partition,
    marks: CompactionMarks,
    expired_before: Offset,
) -> CleanerRequest {
    let core = &compaction.core;

    // These limit the size and the time span of a compacted segment.
    let mut size_bytes = segment_bytes(core, topic);
    let mut span_ms = segment_ms(core, topic);
    if exceeds_share(&compaction.retention, partition) {
        size_bytes = size_bytes.max(core.config.journal.partition_segment_bytes);
        span_ms = span_ms.max(core.config.journal.partition_segment_ms);
    }
    if topic.config.retention_ms().is_none() {
        span_ms = i64::MAX;
    }

    CleanerRequest {
        before: marks.before,
        tombstones_before: marks.tombstones_before.min(expired_before),
        log_start_offset: partition.log_start_offset(),
        segment_bytes: size_bytes.min(compacted_segment_bytes_max(core)),
        merge_span_ms: span_ms,
        key_map_bytes: core.config.compaction_memory_bytes,
    }
}

/// A pass needs free space for one compacted segment, which must fit into the disk reserve whatever `segment.bytes` is.
pub(super) fn compacted_segment_bytes_max(core: &Core) -> u64 {
    let (least, most) = COMPACTED_SEGMENT_BYTES.into_inner();
    (core.config.journal.disk_reserve_bytes / 4).clamp(least, most)
}

fn segment_ms(core: &Core, topic: &Topic) -> i64 {
    topic
        .config
        .segment_ms()
        .unwrap_or(core.config.journal.partition_segment_ms)
}

pub(super) fn retry_pause(core: &Core) -> Duration {
    core.config.retention_check.min(RETRY_MAX)
}
