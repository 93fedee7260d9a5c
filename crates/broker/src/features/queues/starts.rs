//! Carries the progress of share groups into backups.
//!
//! A restored partition has no state of share groups, so the backup's metadata resets each to its first unfinished record.
//!
//! Invariant: a start offset applies only until the share partition is reset, which gives it another number.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::{PartitionStart, State};
use floe_model::{Offset, TopicIdPartition};

use super::Queues;
use super::progress::SharePartitionKey;

/// The first unfinished offset of a share partition, and the number that it has begun with.
#[derive(Clone, Copy)]
pub(crate) struct NumberedStart {
    number: u64,
    offset: Offset,
}

pub(crate) type ShareStarts = BTreeMap<SharePartitionKey, NumberedStart>;

impl Queues {
    /// The start offsets of the share partitions whose leaders respond.
    pub(crate) async fn share_starts(&self, state: &State) -> ShareStarts {
        let keys = configured_starts(state).into_keys().collect();
        let replies = Box::pin(self.ask_leaders(state, keys)).await;

        let mut starts = ShareStarts::new();
        for (key, reply) in replies {
            let start = NumberedStart {
                number: reply.number,
                offset: reply.progress.start_offset,
            };
            starts.insert(key, start);
        }
        starts
    }
}

/// Every share partition, with the offset at which the metadata starts it, if it names one.
fn configured_starts(state: &State) -> BTreeMap<SharePartitionKey, Option<NumberedStart>> {
    let mut starts = BTreeMap::new();

    for topic in state.shares().topics().filter_map(|id| state.topic(&id)) {
        for (_, subscription) in state.shares().of_topic(&topic.topic_id) {
            for partition in &topic.partitions {
                let (number, start) = subscription.start_of(partition.index);
                let start = match start {
                    PartitionStart::Offset(offset) => Some(NumberedStart { number, offset }),
                    PartitionStart::Time(_) | PartitionStart::End => None,
                };

                let key = SharePartitionKey::new(partition.replica_set.raft_group, subscription.id);
                starts.insert(key, start);
            }
        }
    }

    starts
}

/// Reads back what [`with_share_starts`] has stored.
pub(crate) fn saved_share_starts(state: &State) -> ShareStarts {
    configured_starts(state)
        .into_iter()
        .filter_map(|(key, start)| Some((key, start?)))
        .collect()
}

/// Lowers the older `starts` to the `newest` ones where a redrive has reopened records below them since.
pub(crate) fn include_reopened(state: &State, starts: &mut ShareStarts, newest: &ShareStarts) {
    let configured = configured_starts(state);

    for (key, now) in newest {
        // A start from before a reset does not apply, so a restore would use the one of the reset.
        let candidates = [
            starts.get(key),
            configured.get(key).and_then(Option::as_ref),
        ];
        let effective = candidates
            .into_iter()
            .flatten()
            .find(|it| it.number == now.number);

        if effective.is_some_and(|it| now.offset < it.offset) {
            starts.insert(*key, *now);
        }
    }
}

/// Returns a copy of the metadata from which a restore continues the share groups at `starts`.
pub(crate) fn with_share_starts(state: Arc<State>, starts: &ShareStarts) -> Arc<State> {
    if starts.is_empty() {
        return state;
    }

    let mut copy = State::clone(&state);
    copy.note_share_starts(|key: TopicIdPartition, id| {
        let raft_group = state.partition(&key)?.replica_set.raft_group;
        let start = starts.get(&SharePartitionKey::new(raft_group, id))?;
        Some((start.number, start.offset))
    });
    Arc::new(copy)
}
