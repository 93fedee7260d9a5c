//! The request and response of ConsumerGroupHeartbeat (KIP-848).

use std::collections::BTreeSet;

use floe_model::{MemberId, TopicIdPartition, TopicName};

use crate::Assignor;

/// Member epoch with which a member joins.
pub const JOIN_EPOCH: i32 = 0;
/// The member epoch that a member sends to leave the group permanently.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch that a static member sends to leave temporarily and keep its partitions.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A heartbeat request. A field that is `None` is unchanged since the previous heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Random, chosen by the client.
    pub member_id: MemberId,
    /// The last epoch that the member received, or one of the special epochs for joining and
    /// leaving.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The client's rack.
    pub rack: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// How long the member may take to release revoked partitions.
    pub rebalance_timeout_ms: Option<u32>,
    /// The group's session timeout, which the coordinator's node adds.
    pub session_timeout_ms: Option<u32>,
    /// Topics to read.
    pub topics: Option<BTreeSet<TopicName>>,
    /// A regular expression that subscribes to additional topics by their full name. An empty
    /// string removes the pattern.
    pub pattern: Option<String>,
    /// The member's preferred assignor.
    pub assignor: Option<Assignor>,
    /// The partitions that the member currently owns.
    pub owned: Option<BTreeSet<TopicIdPartition>>,
}

/// A heartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// The epoch that the member must use in later heartbeats and commits.
    pub member_epoch: i32,
    /// The member's full assignment, or `None` if it is unchanged. The member must release all
    /// other partitions.
    pub assignment: Option<BTreeSet<TopicIdPartition>>,
}

impl Heartbeat {
    /// Whether the heartbeat repeats the member's full state (rebalance timeout, subscription and owned
    /// partitions). Clients send such a heartbeat after a lost response.
    pub(super) fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }
}
