//! Keeps the committed offsets of a deleted topic for as long as a backup can bring the topic back (ADR 80).
//!
//! They stay under the topic's former id, where commits and transactions that were under way still change them.
//!
//! Invariants:
//! - The offsets of a covered topic are not cleaned up while the metadata remembers its deletion, or while a restore runs.
//! - No listing of a group's offsets shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_group::offsets::{Command, CommittedOffset, OffsetsState};
use floe_metadata::State;
use floe_model::{GroupName, Level, TopicId, TopicIdPartition};

use super::Groups;
use super::handle::Coordinator;
use crate::error::{Error, RetryCause};

/// This many names fit into a control message, whatever their length.
const PAGE_GROUPS_MAX: usize = 2048;
/// How often a restore checks whether the transactions with staged offsets have ended.
const STAGED_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// After this time, the restore's task turns to other restores before it waits again.
const STAGED_WAIT_MAX: Duration = Duration::from_secs(2);

/// The committed offsets of one topic, by group.
pub(crate) type KeptOffsets = BTreeMap<GroupName, Vec<(TopicIdPartition, CommittedOffset)>>;

/// Whether offsets of this topic can only be kept ones.
pub(super) fn is_hidden(state: &State, topic_id: &TopicId) -> bool {
    let has_backups =
        state.bucket_marker().is_some() || state.deletions().deleted().next().is_some();

    has_backups && state.level() >= Level::LIVE_RESTORES && state.topic(topic_id).is_none()
}

/// Those of the `deleted` topics whose offsets no restore can use.
pub(super) fn unneeded(state: &State, mut deleted: BTreeSet<TopicId>) -> BTreeSet<TopicId> {
    // A restore can outlast the metadata's record of the deletion, and only its plan names the former id.
    if state.level() >= Level::LIVE_RESTORES && state.restores().all_running().next().is_some() {
        return BTreeSet::new();
    }

    for topic in state.deletions().deleted().filter(|it| it.was_covered) {
        deleted.remove(&topic.topic_id);
    }
    deleted
}

/// Deletes the kept offsets that are no longer needed.
pub(super) async fn forget_unneeded(groups: &Groups, coordinator: &Coordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let state = groups.core.metadata.state();
    if state.level() < Level::LIVE_RESTORES {
        return;
    }

    let mut topic_ids = unneeded(&state, coordinator.topics_gone_from(&state));
    if topic_ids.is_empty() {
        return;
    }

    // Only metadata that is newer than the offsets tells a deleted topic from a new one.
    let Ok(state) = groups.core.confirmed_metadata().await else {
        return;
    };
    topic_ids.retain(|id| state.topic(id).is_none());
    let topic_ids = unneeded(&state, topic_ids);
    if topic_ids.is_empty() {
        return;
    }

    groups.note_deletions();
    let command = Command::ForgetTopics { topic_ids };
    if let Err(failure) = coordinator.command(epoch, &command).await {
        tracing::debug!(index = coordinator.replica.index, %failure, "failed to delete the offsets of deleted topics");
    }
}

fn has_staged(stored: &OffsetsState, group: &GroupName, topic_id: TopicId) -> bool {
    let staged = stored.staged_by(group);
    staged.iter().any(|key| key.topic_id == topic_id)
}

/// Returns `None` while a transaction may still change the offsets.
fn settled_offsets(stored: &OffsetsState, topic_id: TopicId) -> Option<KeptOffsets> {
    let mut kept = KeptOffsets::new();

    for group in stored.groups() {
        if has_staged(stored, group, topic_id) {
            return None;
        }

        for (key, committed) in stored.committed_by(group) {
            if key.topic_id == topic_id {
                let offsets = kept.entry(group.clone()).or_default();
                offsets.push((*key, committed.clone()));
            }
        }
    }
    Some(kept)
}

impl Groups {
    /// One page of the groups in an offsets partition that have committed or staged offsets of a deleted topic.
    ///
    /// # Errors
    /// This node does not lead the offsets partition.
    pub(crate) async fn former_readers(
        &self,
        index: u32,
        topic_id: TopicId,
        after: Option<GroupName>,
    ) -> Result<Vec<GroupName>, Error> {
        let (coordinator, _) = self.coordinator_at(index)?;
        coordinator.replica.read_index().await?;

        let stored = coordinator.state.lock();
        let is_reader = |group: &&GroupName| {
            let mut committed = stored.committed_by(group);
            committed.any(|(key, _)| key.topic_id == topic_id)
                || has_staged(&stored, group, topic_id)
        };

        let later = stored.groups().filter(|it| Some(*it) > after.as_ref());
        let page = later.filter(is_reader).take(PAGE_GROUPS_MAX);
        Ok(page.cloned().collect())
    }

    /// The final offsets of a deleted topic in one offsets partition. A transaction that has staged one can still commit
    /// its output to other topics, so this waits for its end.
    ///
    /// # Errors
    /// This node does not lead the offsets partition, or such a transaction is still open.
    pub(crate) async fn kept_offsets(
        &self,
        index: u32,
        topic_id: TopicId,
    ) -> Result<KeptOffsets, Error> {
        let (coordinator, _) = self.coordinator_at(index)?;
        coordinator.replica.read_index().await?;

        let clock = &self.core.env.clock;
        let deadline = clock.now() + STAGED_WAIT_MAX;
        while clock.now() < deadline {
            let settled = settled_offsets(&coordinator.state.lock(), topic_id);
            if let Some(kept) = settled {
                return Ok(kept);
            }
            tokio::time::sleep(STAGED_CHECK_INTERVAL).await;
        }
        Err(Error::Retry(RetryCause::OffsetsStaged))
    }
}
