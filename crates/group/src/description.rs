//! A group of any kind as its coordinator knows it.

use std::collections::BTreeSet;

use floe_model::{Generation, MemberId, MembershipKind, TopicIdPartition, TopicName};

use crate::{Assignor, Client};

/// Where a group stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// No members.
    Empty,
    /// Members join, or native ones are between two assignments.
    PreparingRebalance,
    /// Classic: the leader assigns.
    CompletingRebalance,
    /// Consumer: members give up and get partitions.
    Reconciling,
    /// Every member has its partitions.
    Stable,
}

/// A group in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// How it coordinates.
    pub kind: MembershipKind,
    /// Where it stands.
    pub state: GroupState,
    /// The generation.
    pub generation: Generation,
    /// Consumer: the epoch that its members are to reach.
    pub epoch: i32,
    /// What it is for; empty where nobody said so.
    pub protocol_type: String,
    /// Name of the way to assign; empty while there is none.
    pub protocol: String,
    /// How the broker assigns; none where members do.
    pub assignor: Option<Assignor>,
    /// The members.
    pub members: Vec<MemberDescription>,
}

/// A member in full. What its protocol does not know is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: String,
    /// Who it is.
    pub client: Client,
    /// Where it stands.
    pub rack: Option<String>,
    /// Its epoch.
    pub epoch: i32,
    /// The topics it named.
    pub topics: BTreeSet<TopicName>,
    /// The pattern of topics it named.
    pub pattern: Option<String>,
    /// The partitions it was told to hold, or owns.
    pub assigned: BTreeSet<TopicIdPartition>,
    /// The partitions it is to hold in the end.
    pub target: BTreeSet<TopicIdPartition>,
    /// Classic: what it said under the chosen protocol, or the one it prefers.
    pub metadata: Vec<u8>,
    /// Classic: what it was assigned; empty between generations.
    pub assignment: Vec<u8>,
}

impl MemberDescription {
    /// One of which only is known who it is.
    pub(crate) fn new(member_id: &MemberId, client: &Client) -> Self {
        Self {
            member_id: member_id.as_str().to_owned(),
            client: client.clone(),
            ..Self::default()
        }
    }
}
