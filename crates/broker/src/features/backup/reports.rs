//! A leader's part of a backup: it stores what the bucket lacks of its Raft groups, and reports how far that has got.
//!
//! An upload or a copy can take longer than a request, so the controller asks again until it is complete.
//!
//! Invariant: a reported end lies beyond every record that was acknowledged before the request was sent.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::TopicConfig;
use floe_model::{Offset, RaftGroupId};
use floe_remote::{Chunk, GroupBackup};
use floe_rpc::BackupMethod;
use futures::stream::{self, StreamExt as _};

use super::Backups;
use super::coverage::{is_covered, method_of};
use super::protocol::{ClosedPartition, Entries, Files, RESPONSE_TIMEOUT, Report, Round, Wanted};
use crate::core::Moment;
use crate::partition::Partition;

/// How many leaderships are confirmed at a time.
const CONCURRENT_CONFIRMATIONS: usize = 64;
/// The longest time for which a backup delays a client's trim. It is well below the request timeouts of clients.
const TRIM_DELAY_MAX: Duration = Duration::from_secs(10);

impl Backups {
    fn leader_partition(&self, group: RaftGroupId) -> Option<Arc<Partition>> {
        let partition = self.core.partitions.by_group(group)?;
        partition.role().serving_epoch()?;

        Some(partition)
    }

    /// Where the partitions that this node leads begin and end.
    pub(super) fn positions(&self, files: &Files) -> Entries {
        let now_ms = self.core.clock.wall_ms();

        files
            .iter()
            .filter_map(|(group, _)| self.leader_partition(*group))
            .map(|partition| (partition.group(), Some(position_of(&partition, now_ms))))
            .collect()
    }

    /// Like [`Self::positions`], and keeps clients from trimming records that the backup has not stored yet.
    pub(super) fn hold_starts(&self, files: &Files) -> Entries {
        let delay = TRIM_DELAY_MAX.min(self.core.config.remote.backup_interval / 2);
        let mut positions = self.positions(files);

        for (group, position) in &mut positions {
            let admitted = self.retention.delay_trims(*group, delay);
            if let Some(position) = position {
                position.log_start_offset = admitted.max(position.log_start_offset);
            }
        }

        positions
    }

    /// Reports to a controller below feature level 17, which takes tiered partitions as they are.
    pub(super) fn entries(&self, files: Files) -> Entries {
        self.copies.forget_closed(&self.core);

        let mut entries = Entries::new();
        for (group, previous_file) in files {
            if let Some(report) = self.report(Round::default(), group, previous_file)
                && (report.saved.is_some() || report.is_in_progress)
            {
                entries.push((group, report.saved));
            }
        }
        entries
    }

    /// Starts what is needed to save the `wanted` Raft groups that this node leads, and reports on each.
    pub(super) async fn save(
        &self,
        round: Round,
        wanted: Vec<Wanted>,
    ) -> Vec<(RaftGroupId, Report)> {
        self.copies.forget_closed(&self.core);
        let deadline = self.core.env.clock.now() + RESPONSE_TIMEOUT / 3;

        let save = |wanted: Wanted| async move {
            let group = wanted.group;
            let report = match self.leader_partition(group) {
                Some(partition) => {
                    self.save_partition(round, &partition, wanted, deadline)
                        .await?
                }
                None if self.core.partitions.by_group(group).is_some() => return None,
                None => self.report(round, group, wanted.previous_file)?,
            };
            Some((group, report))
        };

        let reports = stream::iter(wanted)
            .map(save)
            .buffer_unordered(CONCURRENT_CONFIRMATIONS);
        reports.filter_map(std::future::ready).collect().await
    }

    /// Closes the partitions that this node leads, and reports those whose end is final.
    pub(super) async fn close_partitions(
        &self,
        closings: Vec<(RaftGroupId, u64)>,
    ) -> Vec<(RaftGroupId, ClosedPartition)> {
        let clock = &self.core.env.clock;
        let deadline = clock.now() + RESPONSE_TIMEOUT / 3;

        let close = |(group, version): (RaftGroupId, u64)| async move {
            let partition = self.leader_partition(group)?;
            let time_left = deadline.checked_sub(clock.now())?;
            let closing = Box::pin(partition.close_to_producers(version));
            let end = tokio::time::timeout(time_left, closing).await.ok()?.ok()?;

            let uploaded_offset = partition.stable_view().uploaded_offset();
            let progress = self.copies.progress(group, uploaded_offset);

            let state = partition.state().lock();
            let closed = ClosedPartition {
                progress,
                offsets: state.log_start_offset.min(end)..end,
                has_open_transaction: state.last_stable_offset(end) < end,
            };
            Some((group, closed))
        };

        let reports = stream::iter(closings)
            .map(close)
            .buffer_unordered(CONCURRENT_CONFIRMATIONS);
        reports.filter_map(std::future::ready).collect().await
    }

    /// Fixes the end that this backup needs of the partition, and starts the copy or the uploads that reach it.
    async fn save_partition(
        &self,
        round: Round,
        partition: &Partition,
        wanted: Wanted,
        deadline: Duration,
    ) -> Option<Report> {
        let group = wanted.group;
        let end = match wanted.end {
            Some(end) => Some(end),
            None => self.confirmed_end(partition, deadline).await,
        };
        let waiting = Report {
            end,
            is_in_progress: true,
            ..Report::default()
        };
        let Some(end) = end else {
            return Some(waiting);
        };

        let state = self.core.metadata.state();
        let config = &state.topic(&partition.key.topic_id)?.config;
        let stable_end = partition.last_stable_offset().min(end);
        if is_covered(config) && stable_end < end && round.awaits_transactions {
            return Some(waiting);
        }

        let mut report = self.report(round, group, wanted.previous_file)?;
        report.end = Some(end);
        report.expired_before = self.retention.expired_before(partition);

        if let Some(saved) = &report.saved
            && is_covered(config)
            && config.is_tiered()
            && saved.file.is_empty()
            && saved.saved_offset < stable_end
            && self.core.config.remote.bucket.is_some()
        {
            // A deletion is waiting, or a client that has trimmed the partition before may be waiting to do so again.
            let is_urgent = state.deletions().closing(&partition.key.topic_id).is_some()
                || saved.log_start_offset > report.expired_before;
            let now = Moment::at(self.core.clock.wall_ms());
            self.remote
                .uploads
                .demand(group, stable_end, is_urgent, now);
            report.is_in_progress = true;
        }

        if !report.is_in_progress {
            self.retention.allow_trims(group);
        }
        Some(report)
    }

    /// A deposed leader would miss records, and so would the high watermark if producers use `acks=1`.
    async fn confirmed_end(&self, partition: &Partition, deadline: Duration) -> Option<Offset> {
        let time_left = deadline.checked_sub(self.core.env.clock.now())?;
        let confirmation = tokio::time::timeout(time_left, partition.raft().read_index()).await;

        match confirmation {
            Ok(Ok(_)) => Some(partition.log().next_offset()),
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// What the bucket has of a Raft group, if this node leads it. Starts a copy if the group needs one.
    fn report(
        &self,
        round: Round,
        group: RaftGroupId,
        previous_file: Vec<Chunk>,
    ) -> Option<Report> {
        let core = &self.core;
        let epoch = core.raft.group(group)?.role().serving_epoch()?;

        if let Some(partition) = core.partitions.by_group(group) {
            let state = core.metadata.state();
            let config = &state.topic(&partition.key.topic_id)?.config;

            // The previous backup knows more of the bucket than an incomplete manifest.
            if config.is_tiered() && partition.unlisted_offsets().is_some() {
                return Some(Report::default());
            }
            if !needs_copy(&partition, config, &previous_file) {
                let saved = Some(position_of(&partition, core.clock.wall_ms()));
                return Some(Report {
                    saved,
                    ..Report::default()
                });
            }
        } else if !self.offsets.lock().contains_key(&group) {
            return None;
        }

        if core.config.remote.bucket.is_none() {
            return Some(Report::default());
        }
        Some(
            self.copies
                .collect(core, round, group, epoch, previous_file),
        )
    }
}

fn needs_copy(partition: &Partition, config: &TopicConfig, previous_file: &[Chunk]) -> bool {
    let view = partition.stable_view();
    if view.local_start_offset != view.log_start_offset {
        return false;
    }

    match method_of(config) {
        BackupMethod::None => false,
        BackupMethod::Copied => true,
        // A copied topic that has become tiered keeps its copy until the uploads have replaced it.
        BackupMethod::Tiered => {
            let compacted_end = partition
                .compaction_marks()
                .before
                .max(view.log_start_offset + 1);
            !previous_file.is_empty()
                && view.uploaded_offset() < view.last_stable_offset.min(compacted_end)
        }
    }
}

/// Where a partition and its manifest end.
pub(super) fn position_of(partition: &Partition, at_ms: i64) -> GroupBackup {
    let view = partition.stable_view();
    GroupBackup {
        at_ms,
        log_start_offset: view.log_start_offset,
        high_watermark: view.high_watermark,
        saved_offset: view.uploaded_offset(),
        manifest: view.remote.and_then(|manifest| manifest.end()),
        file: Vec::new(),
    }
}
