//! Has records backed up before a trim or a stricter cleanup removes them, and tells clients what can be undone (ADR 76).
//!
//! Invariants:
//! - A failed save never fails the removal, which may be needed to free a full disk.
//! - A record counts as saved only if the controller has stored a backup with it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::{Command, DeletedTopic, State, Topic, apply, is_repartition_topic};
use floe_model::{Level, Offset, RaftGroupId, TopicName, timeouts};
use floe_rpc::{
    DeletedTopicInfo, PartitionKey, PartitionRange, SaveRecords, SavedRecords, UndoOutlook,
};

use super::Backups;
use super::collection::positions;
use super::coverage::{groups_of, is_covered};
use super::protocol::{GROUPS_MAX, Request};
use super::saves::{Ends, REMOVAL_WAIT, SaveProgress, SaveReason};
use crate::error::Error;
use crate::features::remote::millis;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the bucket may take to respond before a removal is no longer said to be reversible.
const PROBE_WAIT: Duration = Duration::from_millis(1500);
/// How long the leaders may take to report the ends of their partitions.
const POSITIONS_WAIT: Duration = Duration::from_secs(3);
const _: () = assert!(
    POSITIONS_WAIT.as_millis() + REMOVAL_WAIT.as_millis()
        < timeouts::CLIENT_LONG_ATTEMPT.as_millis()
);

impl Backups {
    fn backs_up_first(&self, state: &State) -> bool {
        self.core.config.remote.bucket.is_some() && state.level() >= Level::BACKUPS_BEFORE_REMOVAL
    }

    /// Waits until a backup has the records that a trim deletes, and returns the offset at which to trim. A trim that will
    /// be refused passes at once.
    pub(crate) async fn save_before_trim(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Option<Offset> {
        let state = self.core.metadata.state();
        let Some((topic, partition)) = state
            .topic(&key.topic_id)
            .zip(self.core.partitions.get(&key))
        else {
            return before;
        };

        let config = &topic.config;
        let is_refused = partition.serving_epoch().is_err()
            || partition.is_mirrored()
            || config.is_protected()
            || config.only_compacts();
        let needs_backup = is_covered(config) && !is_repartition_topic(topic.name.as_str());
        if is_refused || !needs_backup || !self.backs_up_first(&state) {
            return before;
        }

        // Records that arrive during the wait are not in the backup, so they must stay.
        let high_watermark = partition.log().high_watermark();
        let end = before.unwrap_or(high_watermark);
        if end > partition.log_start_offset() && end <= high_watermark {
            let progress = self
                .await_save(vec![(partition.group(), end)], SaveReason::Trim)
                .await;
            warn_if_lacking(&state, &progress);
        }
        Some(end)
    }

    /// Waits until a backup has the records of the covered topics that `command` makes delete sooner.
    pub(crate) async fn save_before_change(&self, command: Command) {
        let state = self.core.metadata.state();
        if self.core.config.remote.bucket.is_none() {
            return;
        }
        let Some(next) = changed(&state, command) else {
            return;
        };

        let mut groups = BTreeSet::new();
        for (old, new) in changed_covered_topics(&state, &next) {
            if !is_covered(&new.config) {
                tracing::warn!(topic = %old.name, "a change of settings ends the backups of a topic's records");
            }

            let earlier = next.earlier_deletion(old, new);
            if earlier.retention_ms.is_some()
                || earlier.retention_bytes.is_some()
                || earlier.compacts_sooner
            {
                groups.extend(groups_of(old));
            }
        }
        if groups.is_empty() || !self.backs_up_first(&state) {
            return;
        }

        let logs = self.stored_offsets(&groups).await;
        let filled = logs.into_iter().filter(|(_, offsets)| !offsets.is_empty());
        let ends = filled
            .map(|(group, offsets)| (group, offsets.end))
            .collect();
        let progress = self.await_save(ends, SaveReason::Change).await;
        warn_if_lacking(&state, &progress);
    }

    /// Serves an operator's request to save records, and reports what the backup lacks so far.
    pub(crate) async fn save_records(
        &self,
        name: &TopicName,
        request: SaveRecords,
    ) -> Result<SavedRecords, Error> {
        self.core.check_serving_metadata()?;
        let topic_id = self.core.known_topic(name).await?;
        let state = self.core.metadata.state();
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        if !self.backs_up_first(&state) || !is_covered(&topic.config) {
            return Err(Error::invalid_request(
                "saving records requires a topic that backups cover, and feature level 19",
            ));
        }

        let mut saved = SavedRecords::default();
        saved.ranges = request.ranges;
        if saved.ranges.is_empty() {
            saved.ranges = self.ranges_of(topic).await;
            saved.unknown_partitions = (topic.partitions.len() - saved.ranges.len()) as u32;
        }

        let mut wanted = BTreeMap::new();
        for range in saved.ranges.iter().filter(|it| it.start < it.end) {
            let partition = topic
                .partition(range.partition)
                .ok_or(Error::UnknownTopicOrPartition)?;
            wanted.insert(partition.replica_set.raft_group, range.start..range.end);
        }

        let reason = if request.is_repeated {
            SaveReason::Change
        } else {
            SaveReason::Operator
        };
        let ends = wanted.iter().map(|(group, offsets)| (*group, offsets.end));
        let progress = self.await_save(ends.collect(), reason).await;

        for (group, saved_end) in &progress.lacking {
            if let Some(offsets) = wanted.get(group) {
                let count = offsets.end.0.abs_diff(offsets.start.max(*saved_end).0);
                saved.unsaved_offsets = saved.unsaved_offsets.saturating_add(count);
            }
        }
        saved.is_pending = progress.is_pending;
        saved.backup_at_ms = progress.backup_at_ms;
        Ok(saved)
    }

    /// The offsets of the partitions whose leaders respond.
    async fn ranges_of(&self, topic: &Topic) -> Vec<PartitionRange> {
        let logs = self.stored_offsets(&groups_of(topic).collect()).await;

        let ranges = topic.partitions.iter().filter_map(|partition| {
            let offsets = logs.get(&partition.replica_set.raft_group)?;
            Some(PartitionRange::new(partition.index, offsets.clone()))
        });
        ranges.collect()
    }

    async fn stored_offsets(
        &self,
        groups: &BTreeSet<RaftGroupId>,
    ) -> BTreeMap<RaftGroupId, std::ops::Range<Offset>> {
        let asked = Box::pin(positions(self, groups, Request::Status));
        let reported = tokio::time::timeout(POSITIONS_WAIT, asked)
            .await
            .unwrap_or_default();

        let logs = reported.into_iter();
        logs.map(|(group, it)| (group, it.log_start_offset..it.high_watermark))
            .collect()
    }

    /// Asks the controller until it has ended the wait, for at most [`REMOVAL_WAIT`].
    async fn await_save(&self, ends: Ends, mut reason: SaveReason) -> SaveProgress {
        let mut progress = SaveProgress {
            lacking: ends
                .iter()
                .map(|(group, _)| (*group, Offset::ZERO))
                .collect(),
            ..SaveProgress::default()
        };

        let polling = async {
            loop {
                if let Some(newer) = self.ask_controller(&ends, reason).await {
                    progress = newer;
                    if !progress.is_pending {
                        return;
                    }
                    if reason == SaveReason::Operator {
                        reason = SaveReason::Change;
                    }
                } else {
                    // A controller that stays away must not keep an operator's command waiting.
                    progress.is_pending = false;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _timely = tokio::time::timeout(REMOVAL_WAIT, Box::pin(polling)).await;
        progress
    }

    async fn ask_controller(&self, ends: &Ends, reason: SaveReason) -> Option<SaveProgress> {
        let mut all = SaveProgress::default();

        for part in ends.chunks(GROUPS_MAX) {
            let controller = self.core.controller.leader()?;
            let request = Request::SaveBefore(part.to_vec(), reason);
            let progress: SaveProgress = self.call(controller, request).await?;

            all.is_pending |= progress.is_pending;
            all.backup_at_ms = progress.backup_at_ms;
            all.lacking.extend(progress.lacking);
        }
        Some(all)
    }

    /// Whether a backup that began now would probably fail.
    pub(crate) async fn is_bucket_failing(&self) -> bool {
        let marker = self.core.metadata.state().bucket_marker();
        let Some((store, marker)) = self.store().zip(marker) else {
            return false;
        };
        if self.remote.are_uploads_failing() {
            return true;
        }

        let probe = Box::pin(store.check_marker_exists(marker));
        match tokio::time::timeout(PROBE_WAIT, probe).await {
            Ok(Ok(())) => false,
            // A marker that a lifecycle rule has archived is unreadable in a bucket that works.
            Ok(Err(error)) => error.is_not_found() || !error.is_of_object(),
            Err(_) => true,
        }
    }

    /// Says which topics backups do not cover now, and which they would not cover after a `change` of settings.
    pub(crate) fn undo_outlook(
        &self,
        state: &State,
        topic: Option<&Topic>,
        change: Option<Command>,
    ) -> UndoOutlook {
        let mut outlook = UndoOutlook::default();
        outlook.has_bucket =
            self.core.config.remote.bucket.is_some() || state.bucket_marker().is_some();
        if !outlook.has_bucket {
            return outlook;
        }
        outlook.backs_up_first = self.backs_up_first(state);
        outlook.delete_delay_ms = millis(self.core.config.remote.delete_delay).unsigned_abs();

        let topics = match topic {
            Some(topic) => vec![topic],
            None => state.topics_by_name().collect(),
        };
        let uncovered = topics.into_iter().filter(|it| !is_covered(&it.config));
        outlook.uncovered = uncovered.map(|it| it.name.clone()).collect();

        if let Some(next) = change.and_then(|command| changed(state, command)) {
            let ended =
                changed_covered_topics(state, &next).filter(|(_, new)| !is_covered(&new.config));
            outlook.uncovered_by_change = ended.map(|(old, _)| old.name.clone()).collect();
        }

        if let Some(topic_id) = topic.map(|it| it.topic_id) {
            outlook.is_restored = state.restores().is_restored(&topic_id);
            outlook.has_former_kafka_id = state.kafka_ids().kafka_id(topic_id) != topic_id;
        }
        outlook
    }

    /// The deleted topics that backups have covered, and whose backups no sweep has expired.
    pub(crate) async fn deleted_topics(
        &self,
        is_visible: &(dyn Fn(&TopicName) -> bool + Sync),
    ) -> Result<Vec<DeletedTopicInfo>, Error> {
        let state = self.core.confirmed_metadata().await?;
        let delay_ms = millis(self.core.config.remote.delete_delay);

        // A restored topic has the Raft groups of its original.
        let mut later_groups = BTreeSet::new();
        let mut listed = Vec::new();
        for topic in state.deletions().deleted().rev() {
            let is_restored = topic.partitions.first().is_some_and(|first| {
                !later_groups.insert(first.raft_group) || state.owner_of(first.raft_group).is_some()
            });
            if topic.was_covered && is_visible(&topic.name) {
                listed.push(describe_deleted(topic, delay_ms, is_restored));
            }
        }

        listed.reverse();
        Ok(listed)
    }
}

fn describe_deleted(topic: &DeletedTopic, delay_ms: i64, is_restored: bool) -> DeletedTopicInfo {
    let mut info = DeletedTopicInfo::default();
    info.name = topic.name.to_string();
    info.topic_id = topic.topic_id;
    info.deleted_at_ms = topic.at_ms;
    info.kept_until_ms = topic.at_ms.saturating_add(delay_ms);
    info.has_final_backup = topic.is_backed_up;
    info.partitions = topic.partitions.len() as u32;
    info.is_restored = is_restored;
    info
}

/// The metadata after a command, unless the controller would refuse that.
fn changed(state: &State, command: Command) -> Option<State> {
    let mut next = state.clone();
    apply(&mut next, command).ok().map(|_| next)
}

/// The old and the new version of each covered topic that differs in `next`, sorted by name.
fn changed_covered_topics<'a>(
    state: &'a State,
    next: &'a State,
) -> impl Iterator<Item = (&'a Topic, &'a Topic)> {
    let versions = state
        .topics_by_name()
        .filter_map(|old| Some((old, next.topic(&old.topic_id)?)));
    versions.filter(|(old, new)| !std::ptr::eq(*old, *new) && is_covered(&old.config))
}

/// Kafka's responses have no place for a warning, so the log is the report for its clients.
fn warn_if_lacking(state: &State, progress: &SaveProgress) {
    let Some(&(group, saved_end)) = progress.lacking.first() else {
        return;
    };
    let Some((topic, partition)) = state.partition_of(group) else {
        return;
    };

    tracing::warn!(
        topic = %topic.name,
        partition = partition.index.0,
        saved_before_offset = saved_end.0,
        unsaved_partitions = progress.lacking.len(),
        "removing records that no backup has, so this cannot be undone completely"
    );
}
