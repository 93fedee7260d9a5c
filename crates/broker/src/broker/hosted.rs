//! Describes the partition replicas on this node, for DescribeLogDirs, DescribeProducers and topic sizes.

use std::sync::Arc;

use floe_model::ordering::OrderBy as _;
use floe_model::{PartitionIndex, TopicId, TopicName};
use floe_rpc::{PartitionKey, ReplicaSize};

use crate::broker::Broker;
use crate::error::Error;
use crate::partition::{ActiveProducer, Partition};

/// A replica on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostedReplica {
    /// Its topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The size of its log, including the records that are only in the journal.
    pub size_bytes: u64,
}

impl Broker {
    /// Every replica on this node.
    #[must_use]
    pub fn hosted_replicas(&self) -> Vec<HostedReplica> {
        let partitions = self.core().partitions.all();
        let mut replicas: Vec<_> = partitions
            .iter()
            .map(|partition| HostedReplica {
                topic: partition.topic.clone(),
                partition: partition.key.partition,
                size_bytes: partition.log().size_with_unwritten_bytes(),
            })
            .collect();
        replicas.order_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        replicas
    }

    /// The sizes of this node's replicas of one topic or of all topics, as far as `is_visible` allows.
    pub(crate) async fn replica_sizes(
        &self,
        topic: Option<TopicId>,
        mut is_visible: impl FnMut(TopicId, &TopicName) -> bool + Send,
    ) -> Vec<ReplicaSize> {
        let core = self.core();
        let mut sizes = Vec::new();
        let add = |partition: &Arc<Partition>| {
            if is_visible(partition.key.topic_id, &partition.topic) {
                sizes.push(ReplicaSize {
                    key: partition.key,
                    size_bytes: partition.log().size_with_unwritten_bytes(),
                });
            }
        };

        if let Some(topic_id) = topic {
            core.partitions.of_topic(topic_id).iter().for_each(add);
        } else {
            let _turn = core.listing_turn().await;
            core.partitions.for_each(add).await;
        }
        sizes
    }

    /// The idempotent producers of a partition, according to the replica on this node.
    ///
    /// # Errors
    /// This node has no replica of the partition.
    pub async fn producers(&self, key: PartitionKey) -> Result<Vec<ActiveProducer>, Error> {
        self.core().check_serving()?;
        if let Some(partition) = self.core().partitions.get(&key) {
            return Ok(partition.active_producers());
        }
        let (partition, _) = self.core().leader_replica(key).await?;
        Ok(partition.active_producers())
    }
}
