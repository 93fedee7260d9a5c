//! The methods of [`Broker`] that `features/fetch/` implements.

use floe_model::{NodeId, Offset};
use floe_rpc::PartitionKey;

use crate::broker::Broker;
use crate::error::Error;
use crate::features::fetch::{Fetch, PartitionRead};

impl Broker {
    /// Reads record batches, waiting for `min_bytes` up to `wait_ms_max`.
    pub fn fetch(&self, request: Fetch) -> impl Future<Output = Result<Vec<PartitionRead>, Error>> {
        self.features.fetching.fetch(request)
    }

    /// Like [`fetch`](Self::fetch), but followers that are in sync serve their partitions too.
    pub fn fetch_from_replicas(
        &self,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<PartitionRead>, Error>> {
        self.features.fetching.fetch_from_replicas(request)
    }

    /// Selects the follower from which a consumer should fetch a partition, starting at `offset`.
    #[must_use]
    pub fn preferred_read_replica(
        &self,
        key: PartitionKey,
        offset: Offset,
        nearby: &[NodeId],
    ) -> Option<NodeId> {
        self.features
            .fetching
            .preferred_read_replica(key, offset, nearby)
    }
}
