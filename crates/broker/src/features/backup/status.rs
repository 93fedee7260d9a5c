//! Compares the newest backup with the live partitions (`floe remote status`).
//!
//! Invariant: the status describes a backup that this node has read from the bucket, not one that was only begun.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_metadata::{State, Topic};
use floe_model::{Level, Offset, RaftGroupId};
use floe_remote::{GroupBackup, Stamp};
use floe_rpc::{RemoteStatus, TopicBackup};
use futures::future::{join, join_all};

use super::Backups;
use super::assembly::partition_groups;
use super::collection::positions;
use super::coverage::method_of;
use super::protocol::{GROUPS_MAX, Request};
use super::rounds::recorded;
use crate::core::remote::store::{BackupError, BackupStore};

const BUCKET_TIMEOUT: Duration = Duration::from_secs(4);
/// How many of the newest backups may have been begun without being stored.
const UNSTORED_MAX: usize = 64;

/// What a backup has of each partition, and when its leader reported that.
#[derive(Default)]
pub(super) struct Summary {
    stamp: Option<Stamp>,
    partitions: BTreeMap<RaftGroupId, (Range<Offset>, i64)>,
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
            let summarize =
                |(group, saved): (_, GroupBackup)| (group, (saved.restored_offsets(), saved.at_ms));
            self.partitions = backup.partitions.into_iter().map(summarize).collect();
            self.stamp = Some(stamp);
            break;
        }
        Ok(())
    }

    fn compare(
        &self,
        topic: &Topic,
        live: &BTreeMap<RaftGroupId, GroupBackup>,
        unreadable: &BTreeMap<RaftGroupId, Range<Offset>>,
    ) -> TopicBackup {
        let (mut restorable, mut lost, mut saved_at_ms) = (0, Some(0), Some(i64::MAX));
        for partition in &topic.partitions {
            let group = partition.replica_set.raft_group;
            let (saved, at_ms) = self.partitions.get(&group).cloned().unwrap_or_default();
            let now = live
                .get(&group)
                .map(|it| it.log_start_offset..it.high_watermark);
            let both = now.clone().map_or(saved.clone(), |now| {
                now.start.max(saved.start)..now.end.min(saved.end)
            });
            let broken = unreadable.get(&group).map_or(0, |it| {
                length(&(it.start.max(both.start)..it.end.min(both.end)))
            });
            restorable += length(&both) - broken;
            lost = lost
                .zip(now)
                .map(|(lost, now)| lost + length(&now) - length(&both) + broken);
            saved_at_ms = saved_at_ms.min(Some(at_ms).filter(|at_ms| *at_ms > 0));
        }
        TopicBackup {
            name: topic.name.clone(),
            method: method_of(&topic.config),
            saved_at_ms,
            restorable_offsets: restorable,
            lost_offsets: lost,
        }
    }
}

fn length(offsets: &Range<Offset>) -> u64 {
    u64::try_from(offsets.end.0 - offsets.start.0).unwrap_or(0)
}

impl Backups {
    /// The offsets whose objects this node's sweeper or consumers have found to be missing or damaged.
    pub(super) fn unreadable(&self) -> Vec<(RaftGroupId, Range<Offset>)> {
        let read = self.unmarked_failure();
        let read = read.map(|it| (it.group, it.object.base_offset..it.object.next_offset));
        let progress = self.progress.lock();
        let swept = progress.missing_objects.iter();
        let swept = swept.map(|(group, it)| (*group, it.offsets.clone()));
        // The limit keeps the response within a control message.
        read.into_iter()
            .chain(swept)
            .take(16 * GROUPS_MAX)
            .collect()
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
        let mut status = RemoteStatus {
            bucket: self
                .core
                .config
                .remote
                .bucket
                .as_ref()
                .map(ToString::to_string),
            is_supported: state.level() >= Level::TIERED,
            ancestors: state.ancestors().to_vec(),
            has_taken_over: state.takeover_ms().is_some(),
            ..RemoteStatus::default()
        };
        let Some(store) = self.store().filter(|_| status.is_supported) else {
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
                .map(|it| summary.compare(it, &live, &unreadable))
                .collect();
        }
        status
    }
}
