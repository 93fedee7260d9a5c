//! What others want of a coordinator.

use floe_group::{Answer, Description, GroupState, Question};
use floe_model::{Generation, GroupName, MembershipKind};
use tokio::sync::oneshot;

use crate::error::Error;

/// Where an answer goes. It is dropped if the caller has stopped waiting.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// Where the answer to a member goes.
pub(crate) type MemberReply = Reply<Answer>;

/// A question to a coordinator.
pub(crate) enum CoordinatorRequest {
    /// A request of a member, for its group to answer.
    Member {
        group: GroupName,
        request: Box<Question>,
        reply: MemberReply,
    },
    /// Wait until the group is empty for certain, so that outsiders may commit.
    Standalone { group: GroupName, reply: Reply<()> },
    /// The group in full.
    Describe {
        group: GroupName,
        reply: Reply<Description>,
    },
    /// Which of these topics members of the group read.
    Readership {
        group: GroupName,
        topics: Vec<String>,
        reply: Reply<Readership>,
    },
    /// Every group of this coordinator.
    List { reply: Reply<Vec<ListedGroup>> },
    /// Drop the membership of a group that was deleted.
    Forget { group: GroupName },
}

/// Which topics the members of a group read.
pub struct Readership {
    /// In which generation; none while the group has no members.
    pub(crate) generation: Option<Generation>,
    /// For each topic asked about, in that order, whether a member reads it.
    pub is_read: Vec<bool>,
}

/// One line of a list of groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group.
    pub group: GroupName,
    /// How it coordinates. An empty group shows the kind that it had last.
    pub kind: MembershipKind,
    /// What it is for; empty where nobody said so.
    pub protocol_type: String,
    /// Where it stands.
    pub state: GroupState,
    /// Number of members.
    pub members: usize,
}

impl CoordinatorRequest {
    /// Answers with `error`, because this node cannot coordinate at the moment.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Self::Member { reply, .. } => drop(reply.send(Err(error))),
            Self::Standalone { reply, .. } => drop(reply.send(Err(error))),
            Self::Describe { reply, .. } => drop(reply.send(Err(error))),
            Self::Readership { reply, .. } => drop(reply.send(Err(error))),
            Self::List { reply } => drop(reply.send(Err(error))),
            Self::Forget { .. } => {}
        }
    }
}
