//! The messages in the mailbox of a group coordinator, and the results that are not specific to one protocol.

use std::collections::BTreeSet;

use floe_group::{Answer, Description, GroupState, MemberRequest};
use floe_model::{Generation, GroupName, MembershipKind, TopicName};

use crate::error::Error;
use crate::offsets_partition::Reply;

/// The channel for the response to a group member.
pub(crate) type MemberReply = Reply<Answer>;

/// A request to the task of a group coordinator.
pub(crate) enum CoordinatorRequest {
    /// A request from a group member.
    Member {
        group: GroupName,
        request: Box<MemberRequest>,
        reply: MemberReply,
    },
    /// Asks whether a client that is not a member of the consumer group may commit offsets. The coordinator responds
    /// once it is certain that the group has no members.
    Standalone { group: GroupName, reply: Reply<()> },
    /// Describes the group and its members.
    Describe {
        group: GroupName,
        reply: Reply<Description>,
    },
    /// Finds out which of these topics the group's members subscribe to.
    Readership {
        group: GroupName,
        topics: Vec<String>,
        reply: Reply<Readership>,
    },
    /// Finds the groups whose members may have a position in a topic of this name.
    Readers {
        topic: TopicName,
        reply: Reply<Readers>,
    },
    /// Lists all groups of this coordinator.
    List { reply: Reply<Vec<ListedGroup>> },
    /// Makes the members of a classic group rejoin, if it still has this generation.
    Rejoin {
        group: GroupName,
        generation: Generation,
    },
    /// Drops the in-memory state of a group that was deleted.
    Forget { group: GroupName },
}

/// Which topics the members of a group subscribe to.
pub struct Readership {
    /// The group generation in which the subscriptions were read, or `None` if the group has no members.
    pub(crate) generation: Option<Generation>,
    /// Whether a member subscribes to the topic, for each requested topic in the order of the request.
    pub is_read: Vec<bool>,
}

/// The groups of Kafka consumers that read a topic.
#[derive(Default)]
pub(crate) struct Readers {
    pub(super) groups: Vec<GroupName>,
    /// The other groups that are replicating a change, and may have queued the join of a reader.
    pub(super) busy: BTreeSet<GroupName>,
}

/// One entry in a list of consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group.
    pub group: GroupName,
    /// The group's membership protocol. For a group without members, this is the protocol that the group used last.
    pub kind: MembershipKind,
    /// The protocol type, such as `consumer`. Empty if no member has declared one.
    pub protocol_type: String,
    /// The group's state.
    pub state: GroupState,
    /// Number of members.
    pub members: usize,
}

impl CoordinatorRequest {
    /// Fails the request with `error`, because this node cannot coordinate at the moment.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Self::Member { reply, .. } => drop(reply.send(Err(error))),
            Self::Standalone { reply, .. } => drop(reply.send(Err(error))),
            Self::Describe { reply, .. } => drop(reply.send(Err(error))),
            Self::Readership { reply, .. } => drop(reply.send(Err(error))),
            Self::Readers { reply, .. } => drop(reply.send(Err(error))),
            Self::List { reply } => drop(reply.send(Err(error))),
            Self::Rejoin { .. } | Self::Forget { .. } => {}
        }
    }
}
