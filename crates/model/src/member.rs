//! The records of consumer group members that the cluster metadata stores for coordinator failover.

use serde::{Deserialize, Serialize};

use crate::{FencingToken, MemberId};

/// What the coordinator must know of a member after a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// Static membership, Kafka's `group.instance.id`.
    pub instance_id: Option<String>,
    /// The member is removed if it sends no heartbeat for this long.
    pub session_timeout_ms: u32,
    /// How long the member may take to rejoin or to release partitions during a rebalance.
    pub rebalance_timeout_ms: u32,
    /// The member's subscription, in an encoding that depends on the group protocol.
    #[serde(with = "crate::versioned::whole_bytes")]
    pub subscription: Vec<u8>,
    /// The member epoch in a KIP-848 consumer group, or 0 in groups that use another protocol.
    pub member_epoch: i32,
}

/// One partition's owner in a native group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOwner {
    /// The member.
    pub member_id: MemberId,
    /// The number that proves the member's ownership of the partition. The number stays the same across group
    /// generations for as long as the member keeps the partition.
    pub token: FencingToken,
}
