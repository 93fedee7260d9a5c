//! Reads topics as a `read_committed` consumer sees them.
//!
//! Invariant: a read never skips records silently. It reports an offset that the partition no longer has.

use std::time::Duration;

use floe_client::{Admin, Client, ErrorKind, Message, PieceReader, Start};
use floe_model::{Offset, PartitionIndex, TopicName, TopicPartition};
use futures::future::BoxFuture;

use crate::LakeError;

/// Every repair or recovery that loses records raises the leader epoch past a multiple of this (ADR 62).
const EPOCHS_PER_HISTORY: i32 = 50_000;
/// The size of a read.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// A topic at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicState {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The id of the topic.
    pub topic_id: String,
    /// The partitions, in the order of their indexes.
    pub partitions: Vec<PartitionState>,
}

/// A partition at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// The log start offset.
    pub start_offset: i64,
    /// The last stable offset.
    pub end_offset: i64,
    /// A number that changes whenever the partition may have lost records.
    pub history: i32,
}

impl TopicState {
    /// Whether the offsets of `earlier` still mean the same records.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        let mut pairs = self.partitions.iter().zip(&earlier.partitions);

        self.cluster_id == earlier.cluster_id
            && self.topic_id == earlier.topic_id
            && pairs.all(|(now, then)| now.history == then.history)
    }
}

/// Consecutive records of a partition.
#[derive(Debug)]
pub struct Chunk {
    /// The records. There are none if the chunk covers only markers, aborted records and gaps.
    pub messages: Vec<Message>,
    /// The offset at which the next chunk starts.
    pub next_offset: i64,
}

impl Chunk {
    /// Limits a chunk that was read at `offset` to the records below `end_offset`.
    pub(crate) fn until(
        mut self,
        place: &TopicPartition,
        offset: i64,
        end_offset: i64,
    ) -> Result<Self, LakeError> {
        if self.next_offset <= offset {
            let place = place.clone();
            return Err(LakeError::Stalled { place, offset });
        }

        self.messages.retain(|it| it.offset.0 < end_offset);
        self.next_offset = self.next_offset.min(end_offset);
        Ok(self)
    }
}

/// Where records come from.
pub trait Source: Send + Sync {
    /// The topics that the client may describe.
    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicName>, LakeError>>;

    /// Commits an offset for each of a topic's first partitions to a group without members.
    fn publish<'a>(
        &'a self,
        group: &'a str,
        topic: &'a TopicName,
        offsets: &'a [i64],
    ) -> BoxFuture<'a, Result<(), LakeError>>;

    /// Describes a topic, or returns `None` if it does not exist.
    fn describe<'a>(
        &'a self,
        topic: &'a TopicName,
    ) -> BoxFuture<'a, Result<Option<TopicState>, LakeError>>;

    /// Reads about `bytes_max` bytes from `offset` on, or returns `None` if that offset is out of range.
    fn read<'a>(
        &'a self,
        place: &'a TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Option<Chunk>, LakeError>>;

    /// The offset up to which a reader must continue, if compaction has passed the offset at which it has stopped.
    fn end_after_compaction<'a>(
        &'a self,
        place: &'a TopicPartition,
        end_offset: i64,
    ) -> BoxFuture<'a, Result<Option<i64>, LakeError>>;
}

/// The topics of a cluster.
pub struct ClusterSource {
    admin: Admin,
    pieces: PieceReader,
    timeout: Duration,
}

impl ClusterSource {
    /// Reads with `client`. Each request is retried for `timeout`.
    #[must_use]
    pub fn new(client: &Client, timeout: Duration) -> Self {
        Self {
            admin: client.admin().timeout(timeout),
            pieces: client.pieces(),
            timeout,
        }
    }

    async fn state(&self, topic: &str) -> Result<TopicState, floe_client::Error> {
        // The ids come first, so that a later description reveals any change since the offsets were read.
        let cluster = self.admin.cluster().await?;
        let info = self.admin.describe_topic(topic).await?;
        let starts = self.admin.offsets(topic, Start::Start).await?;
        let ends = self.admin.last_stable_offsets(topic).await?;

        let partitions = info.partitions.iter().map_while(|it| {
            Some(PartitionState {
                start_offset: starts.get(&it.partition)?.unwrap_or_default().0,
                end_offset: ends.get(&it.partition)?.unwrap_or_default().0,
                history: it.leader_epoch.0 / EPOCHS_PER_HISTORY,
            })
        });
        Ok(TopicState {
            cluster_id: cluster.cluster_id.to_string(),
            topic_id: info.topic_id.to_string(),
            partitions: partitions.collect(),
        })
    }
}

impl Source for ClusterSource {
    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicName>, LakeError>> {
        Box::pin(async move {
            let topics = self.admin.topics().await?;
            Ok(topics.into_iter().map(|it| it.name).collect())
        })
    }

    fn publish<'a>(
        &'a self,
        group: &'a str,
        topic: &'a TopicName,
        offsets: &'a [i64],
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        let offsets = offsets.iter().enumerate();
        let offsets =
            Vec::from_iter(offsets.map(|(index, it)| (place_of(topic, index), Offset(*it))));

        Box::pin(async move { Ok(self.admin.seek_group(group, &offsets).await?) })
    }

    fn describe<'a>(
        &'a self,
        topic: &'a TopicName,
    ) -> BoxFuture<'a, Result<Option<TopicState>, LakeError>> {
        Box::pin(async move {
            match self.state(topic.as_str()).await {
                Ok(state) => Ok(Some(state)),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn read<'a>(
        &'a self,
        place: &'a TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Option<Chunk>, LakeError>> {
        Box::pin(async move {
            let reading = self
                .pieces
                .read(place, Offset(offset), bytes_max, self.timeout);

            match reading.await {
                Ok(piece) => Ok(Some(Chunk {
                    messages: piece.messages,
                    next_offset: piece.next_offset.0,
                })),
                Err(error) if error.kind() == ErrorKind::OutOfRange => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn end_after_compaction<'a>(
        &'a self,
        place: &'a TopicPartition,
        end_offset: i64,
    ) -> BoxFuture<'a, Result<Option<i64>, LakeError>> {
        Box::pin(async move {
            let asking = self.admin.end_after_compaction(place, Offset(end_offset));
            Ok(asking.await?.map(|later| later.0))
        })
    }
}

pub(crate) fn place_of(topic: &TopicName, index: usize) -> TopicPartition {
    TopicPartition {
        topic: topic.clone(),
        partition: PartitionIndex(index as u32),
    }
}

/// The bytes of a record's key, value and headers.
pub(crate) fn record_bytes(message: &Message) -> usize {
    let len_bytes = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, |it| it.len());
    let headers = message.headers.iter();
    let headers_bytes: usize = headers.map(|it| it.key.len() + len_bytes(&it.value)).sum();

    len_bytes(&message.key) + len_bytes(&message.value) + headers_bytes
}
