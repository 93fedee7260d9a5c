//! The errors with which a group refuses a member's request.

use floe_model::ErrorCode;
use serde::{Deserialize, Serialize};

/// The reason why a group refused a member's request.
/// Nodes send it to each other, so variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberRefusal {
    /// The group does not exist, or its members use a different protocol.
    #[error("no such consumer group")]
    UnknownGroup,
    /// No such member.
    #[error("unknown member")]
    UnknownMember,
    /// Another member has this instance id now.
    #[error("another member has this instance id")]
    FencedInstance,
    /// Another member already uses the requested instance id, and has not left the group.
    #[error("another member has this instance id and has not left")]
    UnreleasedInstance,
    /// The request does not have the current generation.
    #[error("illegal generation")]
    IllegalGeneration,
    /// The member epoch is fenced. The member must release all partitions and rejoin.
    #[error("member epoch is not the current one")]
    FencedMemberEpoch,
    /// The member epoch is outdated. The next heartbeat response has the current epoch.
    #[error("member epoch is stale")]
    StaleMemberEpoch,
    /// A rebalance is in progress, and the member must rejoin.
    #[error("rebalance in progress")]
    RebalanceInProgress,
    /// The member has a different protocol type, or no protocol in common with the other members.
    #[error("inconsistent group protocol")]
    InconsistentProtocol,
    /// The pattern is not a valid regular expression or exceeds the size limits.
    #[error("invalid regular expression")]
    InvalidPattern,
    /// The group has reached its limit on members, on the size of their metadata or on partitions.
    #[error(
        "the group has reached its limit on members, on the size of their subscriptions or on partitions"
    )]
    GroupFull,
    /// The session timeout is outside the allowed range.
    #[error("invalid session timeout")]
    InvalidSessionTimeout,
    /// The request is invalid or does not apply to this group's protocol.
    #[error("invalid request")]
    Invalid,
    /// The coordinator is still loading the group, or too many requests are already waiting for a change to the
    /// group to be replicated.
    #[error("coordinator is loading")]
    Loading,
    /// Another node is the group's coordinator.
    #[error("not the coordinator")]
    NotCoordinator,
    /// The assignments that the leader of a classic group sent exceed their limit.
    #[error("the assignments of the group exceed 4 MiB, or 512 KiB below feature level 18")]
    AssignmentsTooLarge,
    /// A KIP-848 member cannot join this classic group.
    #[error("the classic group cannot change to the consumer protocol: {}", .0.reason())]
    CannotUpgrade(Obstacle),
    /// This classic member cannot join a KIP-848 group.
    #[error("the classic member cannot join a group with the consumer protocol: {}", .0.reason())]
    CannotMix(Obstacle),
}

/// Why members of Kafka's two protocols cannot share a group. Variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// An older coordinator would drop the classic members.
    FeatureLevel,
    /// The classic members are not consumers.
    ProtocolType,
    /// A subscription or an assignment is malformed.
    Unreadable,
    /// The group leader has assigned a partition twice.
    Overlap,
    /// The classic members could not form a classic group again.
    NoCommonProtocol,
    /// The assignor depends on data that the broker's assignors cannot provide.
    UserData,
}

impl Obstacle {
    /// The explanation for logs and clients.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::FeatureLevel => {
                "a group with members can change its protocol only from feature level 18 on"
            }
            Self::ProtocolType => "the protocol type of a classic member is not consumer",
            Self::Unreadable => {
                "the subscription or the assignment of a classic member cannot be parsed"
            }
            Self::Overlap => "a partition is assigned to two classic members",
            Self::NoCommonProtocol => "the classic members would have no assignor in common",
            Self::UserData => "the assignor of a classic member exchanges user data",
        }
    }
}

impl MemberRefusal {
    /// Whether the coordinator logs this refusal, because it stops the client and most responses cannot give a reason.
    #[must_use]
    pub fn is_logged(self) -> bool {
        matches!(
            self,
            Self::GroupFull
                | Self::AssignmentsTooLarge
                | Self::CannotUpgrade(_)
                | Self::CannotMix(_)
        )
    }

    /// The error code for native clients.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::UnknownGroup => ErrorCode::UnknownGroup,
            Self::UnknownMember => ErrorCode::UnknownMember,
            Self::Loading => ErrorCode::CoordinatorLoading,
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            _ => ErrorCode::InvalidRequest,
        }
    }
}
