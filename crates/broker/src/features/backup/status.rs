//! Compares the newest backup with the live partitions (`floe remote status`).
//!
//! Invariant: the status describes a backup that this node has read from the bucket, not one that was only begun.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_metadata::{State, Topic};
use floe_model::{Level, Offset, RaftGroupId, timeouts};
use floe_remote::{GroupBackup, Stamp};
use floe_rpc::{RemoteStatus, TopicBackup};
use futures::future::{join, join_all};

use super::Backups;
use super::assembly::partition_groups;
use super::collection::positions;
use super::coverage::{groups_of, method_of};
use super::protocol::{GROUPS_MAX, Request};
use super::rounds::recorded;
use crate::core::remote::store::{BackupError, BackupStore};

const BUCKET_TIMEOUT: Duration = Duration::from_secs(4);
const _: () = assert!(BUCKET_TIMEOUT.as_millis() < timeouts::CLIENT_LONG_ATTEMPT.as_millis());
/// How many of the newest backups may have been begun without being stored.
const UNSTORED_MAX: usize = 64;

/// What the newest backup has of each partition.
#[derive(Default)]
pub(super) struct Summary {
    stamp: Option<Stamp>,
    partitions: BTreeMap<RaftGroupId, SavedPartition>,
}

#[derive(Clone, Default)]
struct SavedPartition {
    offsets: Range<Offset>,
    /// When its leader reported these offsets, or 0 if none has.
    at_ms: i64,
}

impl Summary {
    /// Downloads the newest backup, unless that is the summarized one.
    async fn refresh(&mut self, store: BackupStore<'_>, state: &State) -> Result<(), BackupError> {
        for stamp in recorded(state).rev().take(UNSTORED_MAX) {
            if self.stamp == Some(stamp) {
                return store.check_backup_exists(stamp).await;
            }

            let backup = match store.backup(stamp).await {
                Err(error) if error.is_not_found() => continue,
                backup => backup?,
            };

            self.partitions.clear();
            for (group, saved) in backup.partitions {
                let partition = SavedPartition {
                    offsets: saved.restored_offsets(),
                    at_ms: saved.at_ms,
                };
                self.partitions.insert(group, partition);
            }
            self.stamp = Some(stamp);
            break;
        }
        Ok(())
    }

    /// Counts the topic's current offsets that a restore would bring back, and those that it would lose.
    fn compare(
        &self,
        topic: &Topic,
        live: &BTreeMap<RaftGroupId, GroupBackup>,
        unreadable: &BTreeMap<RaftGroupId, Range<Offset>>,
    ) -> TopicBackup {
        let mut restorable = 0;
        let mut lost = Some(0);
        let mut oldest_ms = i64::MAX;

        for group in groups_of(topic) {
            let saved = self.partitions.get(&group).cloned().unwrap_or_default();
            let current = live
                .get(&group)
                .map(|position| position.log_start_offset..position.high_watermark);
            oldest_ms = oldest_ms.min(saved.at_ms);

            let kept = match &current {
                Some(current) => overlap(current, &saved.offsets),
                None => saved.offsets,
            };
            let mut readable_count = length(&kept);
            if let Some(gap) = unreadable.get(&group) {
                readable_count -= length(&overlap(gap, &kept));
            }
            restorable += readable_count;

            // If one leader does not respond, the loss of the whole topic is unknown.
            lost = match current {
                Some(current) => lost.map(|count| count + length(&current) - readable_count),
                None => None,
            };
        }

        TopicBackup {
            name: topic.name.clone(),
            method: method_of(&topic.config),
            saved_at_ms: (oldest_ms > 0).then_some(oldest_ms),
            restorable_offsets: restorable,
            lost_offsets: lost,
        }
    }
}

fn overlap(left: &Range<Offset>, right: &Range<Offset>) -> Range<Offset> {
    left.start.max(right.start)..left.end.min(right.end)
}

fn length(offsets: &Range<Offset>) -> u64 {
    u64::try_from(offsets.end.0 - offsets.start.0).unwrap_or(0)
}

impl Backups {
    /// The offsets whose objects this node's sweeper or consumers have found to be missing or damaged.
    pub(super) fn unreadable(&self) -> Vec<(RaftGroupId, Range<Offset>)> {
        let mut gaps = Vec::new();
        if let Some(failed) = self.unmarked_failure() {
            let offsets = failed.object.base_offset..failed.object.next_offset;
            gaps.push((failed.group, offsets));
        }
        for (group, missing) in &self.progress.lock().missing_objects {
            gaps.push((*group, missing.offsets.clone()));
        }

        // The limit keeps the response within a control message.
        gaps.truncate(16 * GROUPS_MAX);
        gaps
    }

    /// For each partition, the smallest range that covers what any node cannot read.
    pub(super) async fn unreadable_anywhere(&self) -> BTreeMap<RaftGroupId, Range<Offset>> {
        let core = &*self.core;
        let peers = core.peers().into_iter().filter(|&node| core.is_alive(node));
        let ask = |node| self.call::<Vec<_>>(node, Request::Unreadable(Vec::new()));
        let theirs = join_all(peers.map(ask)).await.into_iter().flatten();
        let ours = self.unreadable();

        let mut all: BTreeMap<_, _> = core.metadata.state().all_unreadable().collect();
        for (group, offsets) in ours.into_iter().chain(theirs.flatten()) {
            let known = all.entry(group).or_insert(offsets.clone());
            *known = known.start.min(offsets.start)..known.end.max(offsets.end);
        }
        all
    }

    /// Says what a restore would bring back now.
    pub(crate) async fn status(&self) -> RemoteStatus {
        let state = self.core.metadata.state();
        let bucket = self.core.config.remote.bucket.as_ref();
        let mut status = RemoteStatus {
            bucket: bucket.map(ToString::to_string),
            is_supported: state.level() >= Level::TIERED,
            ancestors: state.ancestors().to_vec(),
            has_taken_over: state.takeover_ms().is_some(),
            ..RemoteStatus::default()
        };
        if !status.is_supported {
            return status;
        }
        let Some(store) = self.store() else {
            return status;
        };

        let groups = partition_groups(&state);
        let live = positions(self, &groups, Request::Status);
        let (live, unreadable) = Box::pin(join(live, self.unreadable_anywhere())).await;

        let refreshed = tokio::time::timeout(BUCKET_TIMEOUT, async {
            self.summary.lock().await.refresh(store, &state).await
        });
        status.bucket_error = match Box::pin(refreshed).await {
            Ok(refreshed) => refreshed.err().map(|error| error.to_string()),
            Err(_) => Some(store.cause_of_delay().await.to_string()),
        };

        if status.bucket_error.is_none()
            && let Ok(summary) = tokio::time::timeout(BUCKET_TIMEOUT, self.summary.lock()).await
        {
            status.backup_at_ms = summary.stamp.map(|stamp| stamp.at_ms);
            status.topics = state
                .topics_by_name()
                .map(|topic| summary.compare(topic, &live, &unreadable))
                .collect();
        }
        status
    }
}
