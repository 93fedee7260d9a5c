//! The methods of [`Broker`] that `features/list_offsets/` implements.

use floe_model::{LeaderEpoch, Offset};
use floe_rpc::PartitionKey;

use crate::broker::Broker;
use crate::error::Error;
use crate::features::list_offsets::epochs::EpochEnd;
use crate::features::list_offsets::{FoundOffset, ListOffset};

impl Broker {
    /// Returns the end offset of the leader epoch `asked`, or `None` if `asked` is newer than the leader's epoch.
    pub fn epoch_end(
        &self,
        key: PartitionKey,
        current: Option<LeaderEpoch>,
        asked: LeaderEpoch,
    ) -> impl Future<Output = Result<Option<EpochEnd>, Error>> {
        self.features.offset_lookup.epoch_end(key, current, asked)
    }

    /// Returns the point at which the records that a consumer has read diverge from the leader's log.
    pub fn diverging_epoch(
        &self,
        key: PartitionKey,
        last: LeaderEpoch,
        offset: Offset,
    ) -> impl Future<Output = Result<Option<EpochEnd>, Error>> {
        self.features
            .offset_lookup
            .diverging_epoch(key, last, offset)
    }

    /// Whether this node has a follower of the partition whose committed records confirm a consumer's position.
    #[must_use]
    pub fn follower_confirms(&self, key: PartitionKey, last: LeaderEpoch, offset: Offset) -> bool {
        self.features
            .offset_lookup
            .follower_confirms(key, last, offset)
    }

    /// Finds an offset.
    pub fn list_offset(
        &self,
        request: ListOffset,
    ) -> impl Future<Output = Result<Option<FoundOffset>, Error>> {
        self.features.offset_lookup.list_offset(request)
    }
}
