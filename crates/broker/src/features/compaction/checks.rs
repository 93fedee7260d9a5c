//! Checks the compacted partitions that are due, proposes their compaction marks, and queues passes for the cleaner.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::CleanerRequest;
use floe_metadata::{State, Topic};
use floe_model::RaftGroupId;
use futures::future::join_all;

use super::back_pressure::BackPressure;
use super::cleaner::CleanerQueue;
use super::plan::{Backlog, Plan, Rules};
use super::{Compaction, cleaner, purge};
use crate::core::{Core, Moment};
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
        for groups in compaction.schedule.take_due(now_ms).chunks(CHECKS_AT_ONCE) {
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
    let (log, rules) = (partition.log(), rules_of(core, topic, &partition));
    limit_segment_age(&state, topic, &partition, &rules);
    let mut backlog = Backlog::of(&partition);
    // This is read first, because a gap turns open transactions into aborted ones.
    let stable = partition.last_stable_offset();
    let repaired = compaction.repairs.limit(core, &partition);
    let is_held_back = backlog.hold_back_unstable(repaired.map_or(stable, |at| at.min(stable)));
    let (merged_bytes, merge_span_ms) = merge_limits(compaction, topic, &partition);
    let request = CleanerRequest {
        before: marks.before,
        tombstones_before: marks
            .tombstones_before
            .min(backlog.expired_before(&rules, moment)),
        log_start_offset: partition.log_start_offset(),
        segment_bytes: merged_bytes,
        merge_span_ms,
        key_map_bytes: core.config.compaction_memory_bytes,
    };
    let mut delay = purge::run(core, &partition, segment_bytes(core, topic)).await;
    partition.forget_compacted_aborts();
    let mut recheck_after =
        |after: Duration| delay = Some(delay.map_or(after, |delay| delay.min(after)));
    let mut next_ms = backlog.next_tombstone_expiry_ms(&rules, moment);
    if log.needs_cleaning(&request) {
        // The cleaner asks for the next check after each commit. The delay covers a pass that fails.
        let allowance_bytes =
            segment_bytes(core, topic).max(ALLOWANCE_BYTES_MIN) + backlog.clean_bytes() / 2;
        queue.push(compaction, log, request, allowance_bytes);
        back_pressure.watch(core, &partition);
        recheck_after(retry_pause(core));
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
                next_ms = next_ms.min(at_ms);
                // No event reports that the disk of another node has become full, or that a transaction has ended.
                if backlog.has_closed_segments() || is_held_back {
                    recheck_after(core.config.retention_check);
                }
            }
            Plan::Propose(marks) => {
                propose(&partition, marks).await;
                recheck_after(retry_pause(core));
            }
        }
    } else if topic.config.requires_keys() {
        // A change of the feature level can start compaction without a change of the topic.
        recheck_after(core.config.retention_check);
    }
    if log.is_closing_segment() {
        recheck_after(DISK_POLL);
    }
    let delay_ms = delay.and_then(|delay| i64::try_from(delay.as_millis()).ok());
    Some(next_ms.min(moment.now_ms.saturating_add(delay_ms.unwrap_or(i64::MAX))))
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
    Rules {
        dirty_ratio: if lacks_space {
            0.0
        } else {
            settings.dirty_ratio
        },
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

/// The largest size and time span of a compacted segment.
fn merge_limits(compaction: &Compaction, topic: &Topic, partition: &Partition) -> (u64, i64) {
    let core = &compaction.core;
    let (mut size_bytes, mut span_ms) = (segment_bytes(core, topic), segment_ms(core, topic));
    if exceeds_share(&compaction.retention, partition) {
        size_bytes = size_bytes.max(core.config.journal.partition_segment_bytes);
        span_ms = span_ms.max(core.config.journal.partition_segment_ms);
    }
    (
        size_bytes.min(compacted_segment_bytes_max(core)),
        topic.config.retention_ms().map_or(i64::MAX, |_| span_ms),
    )
}

/// A pass needs free space for one compacted segment, which must fit into the disk reserve whatever `segment.bytes` is.
fn compacted_segment_bytes_max(core: &Core) -> u64 {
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
