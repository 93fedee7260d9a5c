//! ConsumerGroupHeartbeat: all that Kafka's members of a consumer group say and hear.

use std::collections::BTreeSet;

use floe_model::{MemberId, TopicIdPartition, TopicName};

use crate::Assignor;

/// Member epoch with which a member joins.
pub const JOIN_EPOCH: i32 = 0;
/// Member epoch with which a member leaves for good.
pub const LEAVE_EPOCH: i32 = -1;
/// Member epoch with which a static member leaves to come back.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A sign of life of a member. What it leaves out is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Random, chosen by the client.
    pub member_id: MemberId,
    /// The epoch it heard of last; or one of those to join and to leave.
    pub member_epoch: i32,
    /// A name that outlives restarts.
    pub instance_id: Option<String>,
    /// Where it stands.
    pub rack: Option<String>,
    /// What the client calls itself.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// Time it has to give partitions up.
    pub rebalance_timeout_ms: Option<u32>,
    /// Topics to read.
    pub topics: Option<BTreeSet<TopicName>>,
    /// Topics to read beyond those, by a regular expression of their whole name; an empty one
    /// is none.
    pub pattern: Option<String>,
    /// The way to assign that it prefers.
    pub assignor: Option<Assignor>,
    /// What it holds.
    pub owned: Option<BTreeSet<TopicIdPartition>>,
}

/// Where a member stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// Its epoch from now on: what it commits and heartbeats with.
    pub member_epoch: i32,
    /// What it is to hold, everything else is to be given up; none if that did not change.
    pub assignment: Option<BTreeSet<TopicIdPartition>>,
}

impl Heartbeat {
    /// Whether it says all there is to say, as a client does that missed an answer.
    pub(super) fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }
}
