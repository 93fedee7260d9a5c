//! Protocol-independent descriptions of a group and its members.

use std::collections::BTreeSet;

use floe_model::{Generation, MemberId, MembershipKind, TopicIdPartition, TopicName};

use crate::{Assignor, Client};

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// No members.
    Empty,
    /// A rebalance is in progress. In a classic group, the members are rejoining. In a group that uses Floe's
    /// own (native) protocol, the next assignment is not complete yet.
    PreparingRebalance,
    /// Classic: the leader assigns.
    CompletingRebalance,
    /// The members are moving toward their target assignments. Only KIP-848 groups have this state.
    Reconciling,
    /// Every member has its partitions.
    Stable,
}

/// A full description of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The group protocol.
    pub kind: MembershipKind,
    /// The group's state.
    pub state: GroupState,
    /// The generation.
    pub generation: Generation,
    /// KIP-848: the epoch of the target assignment.
    pub epoch: i32,
    /// The protocol type, or empty if it is unknown.
    pub protocol_type: String,
    /// The name of the assignment protocol, or empty if none is selected.
    pub protocol: String,
    /// The server-side assignor, or `None` for a classic group.
    pub assignor: Option<Assignor>,
    /// The members.
    pub members: Vec<MemberDescription>,
}

/// A full description of a member. Fields that do not apply to its protocol are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: String,
    /// The client's identity and timeouts.
    pub client: Client,
    /// The client's rack.
    pub rack: Option<String>,
    /// Whether it is a classic member of a KIP-848 group.
    pub is_classic: bool,
    /// Its epoch.
    pub epoch: i32,
    /// The topics it named.
    pub topics: BTreeSet<TopicName>,
    /// The pattern of topics it named.
    pub pattern: Option<String>,
    /// The partitions that the member holds, including those that it has yet to release.
    pub assigned: BTreeSet<TopicIdPartition>,
    /// The member's target assignment.
    pub target: BTreeSet<TopicIdPartition>,
    /// In a classic group, the member's `JoinGroup` metadata for the assignment protocol that the group
    /// selected. If the group has not selected a protocol, this is the metadata for the member's preferred
    /// protocol.
    pub metadata: Vec<u8>,
    /// In a classic group, the member's encoded assignment. It is empty during a rebalance.
    pub assignment: Vec<u8>,
}

impl MemberDescription {
    /// Creates a description that contains only the member's identity.
    pub(crate) fn new(member_id: &MemberId, client: &Client) -> Self {
        Self {
            member_id: member_id.as_str().to_owned(),
            client: client.clone(),
            ..Self::default()
        }
    }
}
