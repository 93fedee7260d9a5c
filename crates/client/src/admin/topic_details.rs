//! Queries for the sizes and the effective settings of topics.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{NodeId, TopicId};
use floe_rpc::{
    NodeInfo, PartitionInfo, PartitionKey, ReplicaSize, TopicInfo, TopicSetting,
    TopicSettingsRequest,
};
use futures::future::join_all;

use super::Admin;
use crate::Error;
use crate::routing::Call;

/// The sizes of the replicas that the nodes reported, returned by [`Admin::topic_sizes`].
///
/// A size counts the log of a replica as it is stored, so batches count with their compressed size. Deleted records
/// count until their whole segment is removed. A size that is not known is `None`, never 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSizes {
    replicas: BTreeMap<PartitionKey, Vec<(NodeId, u64)>>,
    reporters: BTreeSet<NodeId>,
}

impl TopicSizes {
    fn add(&mut self, node: NodeId, sizes: &[ReplicaSize]) {
        self.reporters.insert(node);
        for size in sizes {
            let replicas = self.replicas.entry(size.key).or_default();
            replicas.push((node, size.size_bytes));
        }
    }

    /// Whether `node` has answered the request.
    #[must_use]
    pub fn has_reported(&self, node: NodeId) -> bool {
        self.reporters.contains(&node)
    }

    /// Returns the size of a partition's replica on one node.
    #[must_use]
    pub fn replica_bytes(&self, key: PartitionKey, node: NodeId) -> Option<u64> {
        let mut replicas = self.replicas.get(&key)?.iter();
        replicas.find_map(|&(host, bytes)| (host == node).then_some(bytes))
    }

    /// Returns the size of a partition, which is the size of its largest reported replica.
    #[must_use]
    pub fn partition_bytes(&self, key: PartitionKey) -> Option<u64> {
        let replicas = self.replicas.get(&key)?.iter();
        replicas.map(|&(_, bytes)| bytes).max()
    }

    /// Returns the size of a topic without replication, or `None` if the size of any partition is unknown.
    #[must_use]
    pub fn topic_bytes(&self, topic: &TopicInfo) -> Option<u64> {
        let partitions = topic.partitions.iter();
        partitions
            .map(|partition| self.partition_bytes(key_of(topic, partition)))
            .sum()
    }

    /// Returns the disk space of all replicas of a topic, or `None` if the size of any replica is unknown.
    #[must_use]
    pub fn disk_bytes(&self, topic: &TopicInfo) -> Option<u64> {
        let of_partition = |partition: &PartitionInfo| -> Option<u64> {
            let (key, nodes) = (key_of(topic, partition), partition.replicas.iter());
            nodes.map(|&node| self.replica_bytes(key, node)).sum()
        };
        topic.partitions.iter().map(of_partition).sum()
    }
}

fn key_of(topic: &TopicInfo, partition: &PartitionInfo) -> PartitionKey {
    PartitionKey {
        topic_id: topic.topic_id,
        partition: partition.partition,
    }
}

impl Admin {
    /// Returns the sizes of one topic, or of all topics that the client may describe. Every running node is asked
    /// once. The replicas of a node that does not respond in time, or whose release does not support this request,
    /// are missing from the result.
    ///
    /// # Errors
    /// `Unavailable` if no node describes the cluster in time.
    pub async fn topic_sizes(&self, topic: Option<TopicId>) -> Result<TopicSizes, Error> {
        let mut nodes = self.cluster().await?.nodes;
        nodes.retain(|node| node.alive);
        let mut requests = Vec::with_capacity(nodes.len());
        for node in &nodes {
            requests.push(self.replica_sizes(node, topic));
        }
        let answers = join_all(requests).await;
        let mut sizes = TopicSizes::default();
        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(replicas) => sizes.add(node.node, &replicas),
                Err(error) => {
                    tracing::debug!(%error, node = %node.node, "failed to get the sizes of a node's replicas");
                }
            }
        }
        Ok(sizes)
    }

    async fn replica_sizes(
        &self,
        node: &NodeInfo,
        topic: Option<TopicId>,
    ) -> Result<Vec<ReplicaSize>, Error> {
        let ask =
            move |call: Call| async move { call.api.replica_sizes(call.context, topic).await };
        self.client
            .ask_once(&node.client_addr, self.timeout, ask)
            .await
    }

    /// Returns every setting of a topic with its effective value, sorted by name. The result is at least as recent as
    /// `topic`. It is `None` if the client lacks the `DescribeConfigs` permission on the topic.
    ///
    /// # Errors
    /// `NotFound`; `Incompatible` if the node runs an older release; `Unavailable`, `TimedOut`.
    pub async fn topic_settings(
        &self,
        topic: &TopicInfo,
    ) -> Result<Option<Vec<TopicSetting>>, Error> {
        let request = TopicSettingsRequest {
            topic: topic.name.clone(),
            metadata_version: topic.metadata_version,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.topic_settings(call.context, request).await }
        };
        let settings = self.ask_first_node(ask).await;
        settings.map_err(|error| error.in_topic(&topic.name))
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LeaderEpoch, PartitionIndex, TopicName};

    use super::*;

    /// A topic whose two partitions have replicas on the nodes 1 and 2.
    fn topic() -> TopicInfo {
        let partition = |index| PartitionInfo {
            partition: PartitionIndex(index),
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(1),
            replicas: vec![NodeId(1), NodeId(2)],
            alive_replicas: vec![NodeId(1), NodeId(2)],
            log_start_offset: None,
            high_watermark: None,
        };
        TopicInfo {
            name: TopicName::new("t").unwrap(),
            topic_id: TopicId([1; 16]),
            metadata_version: 1,
            configs: BTreeMap::new(),
            partitions: vec![partition(0), partition(1)],
        }
    }

    #[test]
    fn a_total_is_unknown_until_all_its_parts_are_reported() {
        let (topic, mut sizes) = (topic(), TopicSizes::default());
        let size = |index: usize, size_bytes| ReplicaSize {
            key: key_of(&topic, &topic.partitions[index]),
            size_bytes,
        };
        let totals = |sizes: &TopicSizes| (sizes.topic_bytes(&topic), sizes.disk_bytes(&topic));
        sizes.add(NodeId(1), &[size(0, 100)]);
        assert_eq!(totals(&sizes), (None, None));
        sizes.add(NodeId(1), &[size(1, 20)]);
        assert_eq!(totals(&sizes), (Some(120), None));
        sizes.add(NodeId(2), &[size(0, 90), size(1, 30)]);
        assert_eq!(totals(&sizes), (Some(130), Some(240)));
        assert_eq!(sizes.replica_bytes(size(0, 0).key, NodeId(2)), Some(90));
        assert_eq!(sizes.replica_bytes(size(0, 0).key, NodeId(3)), None);
    }
}
