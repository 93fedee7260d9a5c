//! Decides whether a table's position still means the same records.
//!
//! A restore, a repair, a failover to a mirror or a new topic of the same name can put other records at the offsets that a
//! table has copied. Continuing would then lose records silently.
//!
//! Invariant: after such an event, a partition continues only if its last copied record is still there, or if none of its
//! records lies below the position.

use floe_model::{TopicName, TopicPartition};

use crate::source::place_of;
use crate::table::catalog::Table;
use crate::table::position::{LastRecord, PartitionPosition, Position};
use crate::{LakeError, PartitionState, Source, TopicState};

/// A table's position, compared with its topic.
pub(crate) struct Continuation {
    /// The position in the topic as it is now.
    pub(crate) position: Position,
    /// The partitions whose offsets no longer mean the same records, including those that the topic has lost.
    pub(crate) diverged: Vec<usize>,
}

/// The table's position in the topic as it is now.
///
/// # Errors
/// `Stopped` if the table cannot continue.
pub(crate) async fn verify(
    source: &dyn Source,
    topic: &TopicName,
    table: &Table,
    state: &TopicState,
) -> Result<Position, LakeError> {
    let name = &table.name;
    if table.position.topic != topic.as_str() {
        let owner = &table.position.topic;
        let why = format!("it belongs to the topic {owner:?}, and not to '{topic}'");
        return Err(LakeError::stopped(name, why));
    }

    let Continuation { position, diverged } = compare(source, topic, table, state).await?;
    let Some(index) = diverged.first() else {
        return Ok(position);
    };

    let why = format!(
        "partition {index} of '{topic}' no longer has the last record that was copied, so the topic was restored, \
         repaired or created again; choose where to continue:  floe lake resume {name} --to URL --from POSITION"
    );
    Err(LakeError::stopped(name, why))
}

/// Finds out which partitions can continue.
pub(crate) async fn compare(
    source: &dyn Source,
    topic: &TopicName,
    table: &Table,
    state: &TopicState,
) -> Result<Continuation, LakeError> {
    let mut position = table.position.clone();
    let known = position.partitions.iter().enumerate();
    let lost = known.skip(state.partitions.len());
    let mut diverged = Vec::from_iter(
        lost.filter(|(_, it)| it.next_offset > 0)
            .map(|(index, _)| index),
    );

    let has_other_id =
        position.cluster_id != state.cluster_id || position.topic_id != state.topic_id;
    position.cluster_id.clone_from(&state.cluster_id);
    position.topic_id.clone_from(&state.topic_id);

    // A partition that was added is read from its first offset.
    let unread = PartitionPosition {
        next_offset: 0,
        history: 0,
        last: None,
    };
    position.partitions.resize(state.partitions.len(), unread);

    for (index, now) in state.partitions.iter().enumerate() {
        let own = &mut position.partitions[index];
        let is_suspect =
            has_other_id || own.history != now.history || own.next_offset > now.end_offset;

        if !follow(source, &place_of(topic, index), own, now, is_suspect).await? {
            diverged.push(index);
        }
        own.history = now.history;
    }

    diverged.sort_unstable();
    Ok(Continuation { position, diverged })
}

/// Returns whether the partition can continue, and adjusts its position if so.
async fn follow(
    source: &dyn Source,
    place: &TopicPartition,
    own: &mut PartitionPosition,
    now: &PartitionState,
    is_suspect: bool,
) -> Result<bool, LakeError> {
    if !is_suspect && own.next_offset == now.end_offset {
        return Ok(true);
    }
    let Some(last) = &own.last else {
        return Ok(!is_suspect || own.next_offset <= now.start_offset);
    };

    // Even an unsuspected record is compared, because a log that was shorter may have grown past the position again.
    match is_unchanged(source, place, last).await? {
        Some(true) if is_suspect => {
            // The markers and aborted records after it may be lost, and their offsets used again.
            own.next_offset = last.offset + 1;
            Ok(true)
        }
        Some(is_same) => Ok(is_same),
        None => Ok(!is_suspect),
    }
}

/// Returns `None` if the partition has no record at that offset, which retention and compaction also cause.
async fn is_unchanged(
    source: &dyn Source,
    place: &TopicPartition,
    last: &LastRecord,
) -> Result<Option<bool>, LakeError> {
    let chunk = source.read(place, last.offset, 1).await?;
    let first = chunk.as_ref().and_then(|chunk| chunk.messages.first());

    let found = first.filter(|message| message.offset.0 == last.offset);
    Ok(found.map(|message| last.matches(message)))
}
