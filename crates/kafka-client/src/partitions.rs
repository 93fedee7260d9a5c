//! Asks the leaders of partitions for offsets. Each request returns one result for each partition, in their order.
//!
//! Invariant: every request names the leader epoch that the caller expects, so a later leader refuses it.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_kafka_codec::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use floe_model::{LeaderEpoch, Offset, TopicId, TopicName};

use crate::{Error, PartitionError, Source};

const CONSUMER: i32 = -1;

/// Results by the name of the topic and the index of the partition.
pub(crate) type ByPartition<T> = BTreeMap<(String, i32), Result<T, PartitionError>>;

/// The leader of a partition at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its address.
    pub addr: Arc<str>,
    /// Its epoch, or -1 if the source has none.
    pub epoch: LeaderEpoch,
}

/// A partition at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePartition {
    /// Its topic.
    pub topic: TopicName,
    /// The id that the topic must have.
    pub topic_id: Option<TopicId>,
    /// Its index.
    pub index: i32,
    /// Its expected leader.
    pub leader: Leader,
}

/// One end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The log start offset.
    Start,
    /// The first offset on the broker's own disk. Kafka has reported it since version 3.5.
    LocalStart,
    /// The first record that has a timestamp, or -1 if there is none.
    FirstRecord,
    /// The high watermark.
    End,
}

impl Bound {
    /// The timestamp that stands for it in a request.
    fn timestamp(self) -> i64 {
        match self {
            Self::Start => -2,
            Self::LocalStart => -4,
            Self::FirstRecord => 0,
            Self::End => -1,
        }
    }
}

/// Groups the items by topic, in the order in which the topics first appear.
pub(crate) fn by_topic<'a, A, P, T>(
    wanted: &'a [(SourcePartition, A)],
    partition: impl Fn(&SourcePartition, &A) -> P,
    topic: impl Fn(&SourcePartition, Vec<P>) -> T,
) -> Vec<T> {
    let mut positions = BTreeMap::new();
    let mut topics = Vec::<(&'a SourcePartition, Vec<P>)>::new();

    for (source, argument) in wanted {
        let position = *positions.entry(&source.topic).or_insert(topics.len());
        if position == topics.len() {
            topics.push((source, Vec::new()));
        }
        let (_, partitions) = &mut topics[position];
        partitions.push(partition(source, argument));
    }

    topics
        .into_iter()
        .map(|(first, all)| topic(first, all))
        .collect()
}

pub(crate) fn in_order<A, T>(
    wanted: &[(SourcePartition, A)],
    mut found: ByPartition<T>,
) -> Vec<Result<T, PartitionError>> {
    let results = wanted
        .iter()
        .map(|(partition, _)| found.remove(&(partition.topic.to_string(), partition.index)));
    results
        .map(|result| result.unwrap_or(Err(PartitionError::NoLeader)))
        .collect()
}

impl Source {
    /// Returns one end of each log.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn bounds(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, Bound)],
    ) -> Result<Vec<Result<Offset, PartitionError>>, Error> {
        let partition = |source: &SourcePartition, bound: &Bound| ListOffsetsPartition {
            partition_index: source.index,
            current_leader_epoch: source.leader.epoch.0,
            timestamp: bound.timestamp(),
        };
        let topics = by_topic(wanted, partition, |source, partitions| ListOffsetsTopic {
            name: source.topic.to_string(),
            partitions,
        });
        let request = ListOffsetsRequest {
            replica_id: CONSUMER,
            topics,
            ..ListOffsetsRequest::default()
        };
        let has_local_start = wanted.iter().any(|(_, bound)| *bound == Bound::LocalStart);
        let versions = if has_local_start { 8..=8 } else { 4..=7 };

        let mut found = BTreeMap::new();
        for topic in self.call(addr, versions, &request).await?.topics {
            for partition in topic.partitions {
                let offset = PartitionError::check(partition.error_code, &topic.name)
                    .map(|()| Offset(partition.offset));
                found.insert((topic.name.clone(), partition.partition_index), offset);
            }
        }

        let mut offsets = in_order(wanted, found);
        for ((_, bound), offset) in wanted.iter().zip(&mut offsets) {
            if *bound != Bound::FirstRecord && matches!(offset, Ok(Offset(..0))) {
                *offset = Err(PartitionError::NoLeader);
            }
        }
        Ok(offsets)
    }

    /// Like [`Self::bounds`], for one partition.
    ///
    /// # Errors
    /// Its leader has not responded, or has refused.
    pub async fn bound(
        &self,
        partition: &SourcePartition,
        bound: Bound,
    ) -> Result<Offset, PartitionError> {
        let wanted = [(partition.clone(), bound)];
        let mut bounds = self.bounds(&partition.leader.addr, &wanted).await?;
        bounds.pop().unwrap_or(Err(PartitionError::NoLeader))
    }

    /// Returns for each epoch the newest one that the log has and that is not later, and the offset at which that has
    /// ended. Both are -1 if the source does not know.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn epoch_ends(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, LeaderEpoch)],
    ) -> Result<Vec<Result<(LeaderEpoch, Offset), PartitionError>>, Error> {
        let partition = |source: &SourcePartition, epoch: &LeaderEpoch| OffsetForLeaderPartition {
            partition: source.index,
            current_leader_epoch: source.leader.epoch.0,
            leader_epoch: epoch.0,
        };
        let topics = by_topic(wanted, partition, |source, partitions| {
            OffsetForLeaderTopic {
                topic: source.topic.to_string(),
                partitions,
            }
        });
        let request = OffsetForLeaderEpochRequest {
            replica_id: CONSUMER,
            topics,
        };

        let mut found = BTreeMap::new();
        for topic in self.call(addr, 3..=4, &request).await?.topics {
            for partition in topic.partitions {
                let end = PartitionError::check(partition.error_code, &topic.topic).map(|()| {
                    (
                        LeaderEpoch(partition.leader_epoch),
                        Offset(partition.end_offset),
                    )
                });
                found.insert((topic.topic.clone(), partition.partition), end);
            }
        }
        Ok(in_order(wanted, found))
    }
}
