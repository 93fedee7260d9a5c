//! Finds the groups that began to read a partition after the offsets that a lagging backup keeps.
//!
//! Those offsets do not show such a reader, so a restore could not tell that retention has deleted its input.
//!
//! Invariant: a cut names at most [`READERS_MAX`] groups. One is enough to require the operator's consent.

use std::collections::BTreeMap;

use floe_metadata::State;
use floe_model::{RaftGroupId, TopicIdPartition};
use floe_remote::{FormatError, GroupBackup};

use super::coverage::is_covered;
use super::draft::Draft;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::offsets_partition::OffsetsPartitionState;

const READERS_MAX: usize = 100;

/// Adds the new readers to the cut of `kept`. `newest` has the offsets that were read for this backup.
pub(super) async fn note_new_readers(
    store: BackupStore<'_>,
    state: &State,
    kept: &mut Draft,
    newest: &BTreeMap<RaftGroupId, GroupBackup>,
) -> Result<(), BackupError> {
    let Some(cut) = kept.cut.as_mut().filter(|cut| !cut.expired.is_empty()) else {
        return Ok(());
    };

    let has_expired = |key: &TopicIdPartition| {
        let found = state.topic(&key.topic_id).zip(state.partition(key));
        found.is_some_and(|(topic, partition)| {
            is_covered(&topic.config) && cut.expired.contains(&partition.replica_set.raft_group)
        })
    };

    for (raft_group, older) in &kept.offsets {
        let Some(newer) = newest.get(raft_group) else {
            continue;
        };
        if newer.file == older.file {
            continue;
        }

        let older = match read_offsets(store, older).await {
            // A restore reports that these offsets are lost.
            Err(error) if error.is_of_object() => continue,
            older => older?,
        };
        let newer = read_offsets(store, newer).await?;

        let older = older.groups.lock();
        let newer = newer.groups.lock();
        for group in newer.groups() {
            let is_new_reader = newer
                .committed_by(group)
                .any(|(key, _)| has_expired(key) && older.committed(group, key).is_none());

            if is_new_reader && cut.new_readers.len() < READERS_MAX {
                cut.new_readers.insert(group.clone());
            }
        }
    }

    Ok(())
}

async fn read_offsets(
    store: BackupStore<'_>,
    saved: &GroupBackup,
) -> Result<OffsetsPartitionState, BackupError> {
    let file = store.file(&saved.file).await?;

    let state = OffsetsPartitionState::default();
    state
        .restore((!file.is_empty()).then_some(&file[..]))
        .map_err(|_| BackupError::Format {
            name: "a copy of committed offsets".to_owned(),
            source: FormatError::Malformed,
        })?;
    Ok(state)
}
