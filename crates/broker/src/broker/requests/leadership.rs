//! The methods of [`Broker`] that `features/leadership/` implements.

use floe_model::{NodeId, PartitionIndex, TopicName};
use floe_rpc::ElectLeaders;

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Transfers leadership to the preferred replicas or to a given node.
    pub fn elect_leaders(&self, request: ElectLeaders) -> impl Future<Output = Result<u32, Error>> {
        self.features.leadership.elect_leaders(request)
    }

    /// Transfers the leadership of a partition to its preferred replica, and returns the leader afterwards.
    pub fn prefer_leader(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> impl Future<Output = Result<Option<NodeId>, Error>> {
        self.features.leadership.prefer_leader(topic, partition)
    }

    /// The preferred leader of a partition, and whether that node is alive.
    #[must_use]
    pub fn preferred_leader(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> Option<(NodeId, bool)> {
        self.features.leadership.preferred_leader(topic, partition)
    }
}
