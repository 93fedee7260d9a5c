//! The methods of [`Broker`] that `features/cluster/` implements.

use floe_rpc::{ClusterInfo, MetadataGroup, NodeStats};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// The cluster as this node sees it.
    pub fn describe_cluster(&self) -> impl Future<Output = Result<ClusterInfo, Error>> {
        self.features.cluster.describe_cluster(self.listener)
    }

    /// Asks the controller for the state of the metadata quorum.
    pub fn metadata_group(&self) -> impl Future<Output = Result<MetadataGroup, Error>> {
        self.features.cluster.metadata_group()
    }

    /// Counters of this node, for benchmarks and status.
    pub fn node_stats(&self) -> impl Future<Output = Result<NodeStats, Error>> {
        self.features.cluster.node_stats()
    }
}
