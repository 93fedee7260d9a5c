//! Preferred leader election for a single partition, as Kafka's ElectLeaders requests it.

use floe_model::{NodeId, PartitionIndex, TopicName};
use floe_rpc::PartitionKey;

use super::Leadership;
use crate::error::{Error, RetryCause};

impl Leadership {
    /// Transfers the leadership of a partition to its preferred replica, and returns the leader afterwards.
    /// Returns `None` if the preferred replica was the leader already.
    ///
    /// # Errors
    /// The partition does not exist or has no leader.
    pub(crate) async fn prefer_leader(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> Result<Option<NodeId>, Error> {
        self.core.check_serving()?;
        let topic_id = self.core.known_topic(topic).await?;
        let state = self.core.metadata.state();
        let key = PartitionKey {
            topic_id,
            partition,
        };
        let found = state
            .partition(&key)
            .ok_or(Error::UnknownTopicOrPartition)?;
        let set = &found.replica_set;
        let leader = || {
            self.core
                .leader_of(&state, set.raft_group)
                .map(|(node, _)| node)
        };
        if leader().is_some() && leader() == set.preferred_leader() {
            return Ok(None);
        }
        let request = floe_rpc::ElectLeaders {
            topic: Some(topic.clone()),
            partition: Some(partition),
            to: None,
        };
        let moved = self.elect_leaders(request).await?;
        if moved > 0 {
            return Ok(set.preferred_leader());
        }
        match leader() {
            Some(node) => Ok(Some(node)),
            None => Err(Error::Retry(RetryCause::NoLeader)),
        }
    }

    /// The preferred leader of a partition, and whether that node is alive.
    pub(crate) fn preferred_leader(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> Option<(NodeId, bool)> {
        let state = self.core.metadata.state();
        let found = state.topic_named(topic)?.partition(partition)?;
        let node = found.replica_set.preferred_leader()?;
        Some((node, self.core.is_alive(node)))
    }
}
