//! Finds the committed offsets of one group in the backups, for `floe group restore`. This only reads the bucket.
//!
//! Invariant: an offset is returned only for a partition that still has the records to which it referred.

use std::collections::BTreeMap;

use floe_group::offsets::CommittedOffset;
use floe_metadata::{State, offsets_partition_of};
use floe_model::{GroupName, TopicIdPartition, TopicName};
use floe_raft::survivor::history_of;
use floe_remote::{BACKUPS_FOLDER, Chunk, Stamp};
use floe_rpc::{FindSavedOffsets, GroupOffset, OffsetsSummary, SavedOffsets, SavedTopic};

use super::{TopicRestores, final_error};
use crate::core::Core;
use crate::core::remote::restore::{LoadError, unusable};
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::metadata::terms::newest_term;
use crate::offsets_partition::OffsetsPartitionState;

/// How many backups before the chosen one are summarized. They cover an hour at the default interval.
const EARLIER_MAX: usize = 12;

/// What one backup has of a group.
struct Saved {
    /// The backup's metadata.
    state: State,
    saved_at_ms: i64,
    offsets: Vec<(TopicIdPartition, CommittedOffset)>,
}

/// Reads a group's offsets from one backup after another.
struct Reader<'a> {
    core: &'a Core,
    store: BackupStore<'a>,
    group: &'a GroupName,
    /// The file of the offsets partition in the previous backup, which an idle partition keeps.
    file: Vec<Chunk>,
    /// The group's offsets in that file.
    offsets: Vec<(TopicIdPartition, CommittedOffset)>,
}

impl TopicRestores {
    /// Returns the offsets from the newest backup in which the group has some for a visible topic.
    pub(crate) async fn saved_offsets(
        &self,
        request: &FindSavedOffsets,
        is_visible: &(dyn Fn(&TopicName) -> bool + Sync),
    ) -> Result<Option<SavedOffsets>, Error> {
        let store = self.store()?;
        let _turn = self.planning.lock().await;
        let live = self.core.confirmed_metadata().await?;

        let mut stamps = store.stamps(BACKUPS_FOLDER).await.map_err(final_error)?;
        let usable = live.restores().expired_before_ms()..=request.at_ms.unwrap_or(i64::MAX);
        stamps.retain(|stamp| usable.contains(&stamp.at_ms));

        let is_selected = |name: &TopicName| {
            request.topic.as_ref().is_none_or(|only| only == name) && is_visible(name)
        };
        let mut reader = Reader {
            core: &self.core,
            store,
            group: &request.group,
            file: Vec::new(),
            offsets: Vec::new(),
        };

        while let Some(stamp) = stamps.pop() {
            let saved = reader.read(stamp).await.map_err(final_error)?;
            let Some(mut found) = saved.and_then(|it| it.compare(stamp, &live, &is_selected))
            else {
                continue;
            };

            for &stamp in stamps.iter().rev().take(EARLIER_MAX) {
                // An earlier backup that cannot be read is merely no alternative.
                let saved = reader.read(stamp).await.ok().flatten();
                let earlier = saved.and_then(|it| it.compare(stamp, &live, &is_selected));
                let earlier = earlier.filter(|it| !it.topics.is_empty());
                found
                    .earlier
                    .extend(earlier.as_ref().map(OffsetsSummary::of));
            }
            return Ok(Some(found));
        }
        Ok(None)
    }
}

impl Reader<'_> {
    /// Returns `None` if the backup has no offset of the group.
    async fn read(&mut self, stamp: Stamp) -> Result<Option<Saved>, LoadError> {
        let backup = self.store.backup(stamp).await?;

        let live = self.core.metadata.state();
        let partition = live.offsets_partition(offsets_partition_of(self.group));
        let saved = partition.and_then(|it| backup.offsets.get(&it.replica_set.raft_group));
        let Some(saved) = saved else {
            return Ok(None);
        };

        if saved.file != self.file {
            let file = self.store.file(&saved.file).await?;
            self.offsets = offsets_in(&file, self.group)?;
            self.file.clone_from(&saved.file);
        }
        if self.offsets.is_empty() {
            return Ok(None);
        }

        let snapshot = backup.metadata.clone();
        let spawn = &self.core.env.spawn;
        let decoded = spawn
            .blocking(move || State::from_snapshot(&snapshot))
            .await?;
        Ok(Some(Saved {
            state: decoded.map_err(unusable)?,
            saved_at_ms: saved.at_ms,
            offsets: self.offsets.clone(),
        }))
    }
}

fn offsets_in(
    file: &[u8],
    group: &GroupName,
) -> Result<Vec<(TopicIdPartition, CommittedOffset)>, LoadError> {
    let stored = OffsetsPartitionState::default();
    stored
        .restore((!file.is_empty()).then_some(file))
        .map_err(unusable)?;

    let groups = stored.groups.lock();
    // Kafka clients store a negative offset to start over, which is no position in a log.
    let positions = groups
        .committed_by(group)
        .filter(|(_, it)| it.offset.0 >= 0);
    Ok(positions.map(|(key, it)| (*key, it.clone())).collect())
}

impl Saved {
    /// Separates the offsets that still apply from the topics that have changed. Returns `None` if it has neither.
    fn compare(
        self,
        stamp: Stamp,
        live: &State,
        is_selected: &impl Fn(&TopicName) -> bool,
    ) -> Option<SavedOffsets> {
        let mut by_topic: BTreeMap<TopicName, Vec<GroupOffset>> = BTreeMap::new();
        for (key, committed) in self.offsets {
            let topic = self.state.topic(&key.topic_id);
            if let Some(topic) = topic.filter(|it| is_selected(&it.name)) {
                let offset = GroupOffset {
                    key,
                    offset: committed.offset,
                    metadata: committed.metadata,
                };
                by_topic.entry(topic.name.clone()).or_default().push(offset);
            }
        }
        if by_topic.is_empty() {
            return None;
        }

        let mut found = SavedOffsets {
            backup_at_ms: stamp.at_ms,
            saved_at_ms: self.saved_at_ms,
            topics: Vec::new(),
            changed_topics: Vec::new(),
            earlier: Vec::new(),
        };
        for (name, offsets) in by_topic {
            let mut keys = offsets.iter().map(|one| &one.key);
            if keys.all(|key| is_same_log(&self.state, live, key)) {
                found.topics.push(SavedTopic { name, offsets });
            } else {
                found.changed_topics.push(name);
            }
        }
        Some(found)
    }
}

/// A restored or re-created topic has another id. After a repair or a disaster recovery, new records can reuse offsets.
fn is_same_log(saved: &State, live: &State, key: &TopicIdPartition) -> bool {
    let history_in = |state: &State| {
        let group = state.partition(key)?.replica_set.raft_group;
        Some(history_of(newest_term(state, group)))
    };

    history_in(live).is_some() && history_in(live) == history_in(saved)
}
