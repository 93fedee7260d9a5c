//! The replicated record of a consumer group: its members and the partitions that they own.
//!
//! Invariants:
//! - `generation` and `next_token` only increase. They outlive a deletion, and a group that is
//!   created again continues from them.
//! - A fencing token is issued once per group and identifies one period in which one member owns
//!   one partition. The tokens of a partition therefore increase too.

use std::collections::BTreeMap;

use floe_model::{
    FencingToken, Generation, MemberId, MemberRecord, MembershipKind, PartitionOwner,
    TopicIdPartition,
};
use serde::{Deserialize, Serialize};

/// The ownership record of one consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    /// The current generation.
    pub generation: Generation,
    /// How the group coordinates.
    pub kind: MembershipKind,
    /// Assignor or Kafka protocol name.
    pub protocol: String,
    /// The members of this generation.
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// Classic: the stored assignment of each member.
    pub assignments: BTreeMap<MemberId, Vec<u8>>,
    /// Native: the owner of each owned partition.
    pub owners: BTreeMap<TopicIdPartition, PartitionOwner>,
    /// The next token to hand out.
    pub next_token: FencingToken,
}

impl GroupRecord {
    /// The fencing token that the partition's owner must present to fetch or commit.
    #[must_use]
    pub fn token_of(&self, partition: &TopicIdPartition) -> Option<FencingToken> {
        self.owners.get(partition).map(|ownership| ownership.token)
    }

    /// The owners without their tokens.
    pub(crate) fn owner_ids(&self) -> BTreeMap<TopicIdPartition, MemberId> {
        let owners = self.owners.iter();
        owners.map(|(&id, it)| (id, it.member_id.clone())).collect()
    }
}

/// The counters that are kept after a group is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetiredGroup {
    pub(crate) generation: Generation,
    pub(crate) next_token: FencingToken,
}
