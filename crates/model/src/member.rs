//! What metadata keeps of the members of consumer groups, and hands to their coordinators.

use serde::{Deserialize, Serialize};

use crate::{FencingToken, MemberId};

/// What the coordinator must know of a member after a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// Static membership, Kafka's `group.instance.id`.
    pub instance_id: Option<String>,
    /// Silence after which the member is out.
    pub session_timeout_ms: u32,
    /// Time the member has to rejoin, or to give partitions up.
    pub rebalance_timeout_ms: u32,
    /// Only its kind of group can read it: topics and preferences as the member sent them.
    pub subscription: Vec<u8>,
    /// KIP-848 epoch; 0 in groups of other kinds.
    pub member_epoch: i32,
}

/// One partition's owner in a native group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOwner {
    /// The member.
    pub member_id: MemberId,
    /// Its proof. Kept while the member keeps the partition from generation to generation.
    pub token: FencingToken,
}
