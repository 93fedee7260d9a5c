//! The client's metadata cache: node addresses, and the partitions and leaders (the layout) of each
//! topic.
//!
//! Responses come from many nodes, and some of those nodes have stale metadata. A stale response
//! must never undo a newer one.
//!
//! Invariants:
//! - A partition's leader is replaced only by one with a newer epoch.
//! - A topic's id is replaced only by one from a newer metadata version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use floe_model::ordering::CollectMap as _;
use floe_model::{LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicName};
use floe_rpc::{LeaderHint, NodeInfo, PartitionInfo, PartitionKey, TopicInfo, Topics};
use parking_lot::Mutex;

use crate::Error;
use crate::error::Cause;

/// Who leads one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) leader: Option<NodeId>,
    pub(crate) epoch: LeaderEpoch,
}

/// A snapshot of one topic's partitions and their leaders.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) topic: TopicName,
    pub(crate) topic_id: TopicId,
    /// The topic's `max.message.bytes`, if it differs from the default.
    pub(crate) batch_bytes_max: Option<usize>,
    metadata_version: u64,
    partitions: Vec<Leadership>,
}

impl Layout {
    pub(crate) fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).unwrap_or(u32::MAX)
    }

    /// The identity of a partition.
    pub(crate) fn key(&self, partition: PartitionIndex) -> Result<PartitionKey, Error> {
        let partition_count = self.partition_count();
        if partition.0 < partition_count {
            Ok(self.key_of(partition))
        } else {
            let error = Error::from(Cause::NoSuchPartition { partition_count });
            Err(error.in_partition(&self.topic, partition))
        }
    }

    /// The identities of all partitions, ascending.
    pub(crate) fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        (0..self.partition_count()).map(|index| self.key_of(PartitionIndex(index)))
    }

    /// Returns the leader of `partition`. A partition that does not exist has no leader.
    pub(crate) fn leadership(&self, partition: PartitionIndex) -> Leadership {
        let nobody = Leadership {
            leader: None,
            epoch: LeaderEpoch(-1),
        };
        let index = usize::try_from(partition.0).unwrap_or(usize::MAX);
        self.partitions.get(index).copied().unwrap_or(nobody)
    }

    /// Nodes that lead some partition.
    pub(crate) fn leaders(&self) -> BTreeSet<NodeId> {
        self.partitions
            .iter()
            .filter_map(|partition| partition.leader)
            .collect()
    }

    fn key_of(&self, partition: PartitionIndex) -> PartitionKey {
        PartitionKey {
            topic_id: self.topic_id,
            partition,
        }
    }
}

/// The metadata cache, shared by all producers and consumers of a client.
#[derive(Default)]
pub(crate) struct Layouts {
    /// Locked only to merge one response or to look up one topic.
    known: Mutex<KnownLayouts>,
    leader_moves: AtomicU64,
}

#[derive(Default)]
struct KnownLayouts {
    nodes: BTreeMap<NodeId, String>,
    /// The nodes that have no address, because they lack the listener that this client uses.
    without_listener: BTreeSet<NodeId>,
    topics: BTreeMap<TopicName, Arc<Layout>>,
    names: BTreeMap<TopicId, TopicName>,
    /// The highest metadata version seen in any response.
    metadata_version: u64,
}

impl Layouts {
    pub(crate) fn topic(&self, topic: &TopicName) -> Option<Arc<Layout>> {
        self.known.lock().topics.get(topic).cloned()
    }

    /// Whether a response with this metadata version is older than the topic's cached metadata.
    pub(crate) fn is_stale(&self, topic: &TopicName, metadata_version: u64) -> bool {
        let known = self.known.lock();
        known
            .topics
            .get(topic)
            .is_some_and(|layout| layout.metadata_version > metadata_version)
    }

    /// Removes a topic from the cache because a response at `metadata_version` omitted it. The topic stays if its
    /// cached metadata is newer than that response.
    pub(crate) fn forget(&self, topic: &TopicName, metadata_version: u64) {
        let mut known = self.known.lock();
        let is_older = |layout: &&Arc<Layout>| layout.metadata_version <= metadata_version;
        let older = known.topics.get(topic).filter(is_older);
        if let Some(topic_id) = older.map(|layout| layout.topic_id) {
            known.topics.remove(topic);
            known.names.remove(&topic_id);
        }
    }

    /// Removes the topics that are missing from a newer list of all topics, because someone else has deleted them.
    pub(crate) fn forget_unlisted(&self, all: &Topics) {
        let listed: BTreeSet<_> = all.topics.iter().map(|info| &info.name).collect();

        let KnownLayouts { topics, names, .. } = &mut *self.known.lock();
        topics.retain(|name, layout| {
            listed.contains(name) || layout.metadata_version >= all.metadata_version
        });
        names.retain(|_, name| topics.contains_key(name));
    }

    /// Removes the deleted topic with this id. A topic that was recreated under the same name stays
    /// cached, because its metadata version is needed to reject stale responses.
    pub(crate) fn forget_deleted(&self, topic: &TopicName, topic_id: TopicId) {
        let mut known = self.known.lock();
        known.names.remove(&topic_id);
        let layout = known.topics.get(topic);
        if layout.is_some_and(|layout| layout.topic_id == topic_id) {
            known.topics.remove(topic);
        }
    }

    /// Returns the node id, leader epoch and address of a partition's leader.
    pub(crate) fn leader(&self, key: PartitionKey) -> Option<(NodeId, LeaderEpoch, String)> {
        let known = self.known.lock();
        let layout = known.topics.get(known.names.get(&key.topic_id)?)?;
        if layout.topic_id != key.topic_id {
            return None;
        }
        let Leadership { leader, epoch } = layout.leadership(key.partition);
        let node = leader?;
        Some((node, epoch, known.nodes.get(&node)?.clone()))
    }

    /// Explains why [`Self::leader`] returned nothing for a partition.
    pub(crate) fn missing_leader(&self, key: PartitionKey) -> Error {
        let known = self.known.lock();
        let name = known.names.get(&key.topic_id);
        let layout = name.and_then(|name| known.topics.get(name));
        let leader = layout.and_then(|layout| layout.leadership(key.partition).leader);
        match leader.filter(|node| known.without_listener.contains(node)) {
            Some(node) => Cause::LeaderLacksListener { node }.into(),
            None => Cause::NoLeader.into(),
        }
    }

    pub(crate) fn lacks_listener(&self, node: NodeId) -> bool {
        self.known.lock().without_listener.contains(&node)
    }

    pub(crate) fn addr(&self, node: NodeId) -> Option<String> {
        self.known.lock().nodes.get(&node).cloned()
    }

    pub(crate) fn addrs(&self) -> Vec<String> {
        self.known.lock().nodes.values().cloned().collect()
    }

    /// Partitions seen to change their leader.
    pub(crate) fn leader_moves(&self) -> u64 {
        self.leader_moves.load(Ordering::Relaxed)
    }

    /// Merges a metadata response and returns whether it contained anything new. Topics that the
    /// response omits stay cached; the caller decides whether they were deleted.
    pub(crate) fn merge(&self, answer: &Topics) -> bool {
        let mut known = self.known.lock();
        let mut is_news = answer.metadata_version > known.metadata_version;
        known.merge_nodes(&answer.nodes, answer.metadata_version);
        for info in &answer.topics {
            let moves = known.merge_topic(info);
            is_news |= moves > 0;
            self.leader_moves.fetch_add(moves, Ordering::Relaxed);
        }
        is_news
    }

    pub(crate) fn merge_nodes(&self, nodes: &[NodeInfo], metadata_version: u64) {
        self.known.lock().merge_nodes(nodes, metadata_version);
    }

    /// Merges the description of one topic into the cache.
    pub(crate) fn merge_topic(&self, info: &TopicInfo) {
        let moves = self.known.lock().merge_topic(info);
        self.leader_moves.fetch_add(moves, Ordering::Relaxed);
    }

    /// Applies a leader hint from an error response. Returns whether it changed the cached leader.
    pub(crate) fn learn(&self, key: PartitionKey, hint: &LeaderHint) -> bool {
        let mut known = self.known.lock();
        let Some(name) = known.names.get(&key.topic_id).cloned() else {
            return false;
        };
        let Some(layout) = known.topics.get_mut(&name) else {
            return false;
        };
        let index = usize::try_from(key.partition.0).unwrap_or(usize::MAX);
        if layout.topic_id != key.topic_id || layout.partitions.len() <= index {
            return false;
        }
        let new = Leadership {
            leader: Some(hint.node),
            epoch: hint.epoch,
        };
        let slot = &mut Arc::make_mut(layout).partitions[index];
        let is_news = slot.is_older_than(new);
        if is_news {
            *slot = new;
            self.leader_moves.fetch_add(1, Ordering::Relaxed);
        }
        is_news
    }
}

impl Leadership {
    fn is_older_than(self, new: Self) -> bool {
        new.epoch > self.epoch
            || (new.epoch == self.epoch && self.leader.is_none() && new.leader.is_some())
    }
}

impl From<&PartitionInfo> for Leadership {
    fn from(info: &PartitionInfo) -> Self {
        Self {
            leader: info.leader,
            epoch: info.leader_epoch,
        }
    }
}

impl KnownLayouts {
    fn merge_nodes(&mut self, nodes: &[NodeInfo], metadata_version: u64) {
        if metadata_version < self.metadata_version {
            return;
        }
        self.metadata_version = metadata_version;
        if !nodes.is_empty() {
            let unlisted = nodes.iter().filter(|info| info.client_addr.is_empty());
            self.without_listener = unlisted.map(|info| info.node).collect();
            let addrs = nodes
                .iter()
                .filter(|info| !info.client_addr.is_empty())
                .map(|info| (info.node, info.client_addr.clone()));
            self.nodes = addrs.collect_map();
        }
    }

    /// Returns how many partitions changed their leader.
    fn merge_topic(&mut self, info: &TopicInfo) -> u64 {
        let metadata_version = info.metadata_version;
        let batch_bytes_max = info.configs.get("max.message.bytes");
        let batch_bytes_max = batch_bytes_max.and_then(|text| text.parse().ok());
        let mut new = Layout {
            topic: info.name.clone(),
            topic_id: info.topic_id,
            batch_bytes_max,
            metadata_version,
            partitions: info.partitions.iter().map(Leadership::from).collect(),
        };
        let mut moves = 0;
        if let Some(old) = self.topics.get(&info.name) {
            if old.topic_id == new.topic_id {
                for (index, was) in old.partitions.iter().enumerate() {
                    match new.partitions.get_mut(index) {
                        Some(now) if was.is_older_than(*now) => moves += 1,
                        Some(now) => *now = *was,
                        // The response lacks a cached partition. Partitions are never removed, so the response is
                        // stale and the cached entry is kept.
                        None => new.partitions.push(*was),
                    }
                }
                new.metadata_version = metadata_version.max(old.metadata_version);
            } else if metadata_version < old.metadata_version {
                return 0;
            } else {
                self.names.remove(&old.topic_id);
            }
        }
        self.names.insert(new.topic_id, new.topic.clone());
        self.topics.insert(info.name.clone(), Arc::new(new));
        moves
    }
}

#[cfg(test)]
mod tests;
