//! Why a member is refused.

use floe_model::ErrorCode;

/// Why a group of any kind does not do as a member asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The name is not one of a consumer group, or that of one with members of another kind.
    #[error("no such consumer group")]
    UnknownGroup,
    /// No such member.
    #[error("unknown member")]
    UnknownMember,
    /// Another member has this instance id now.
    #[error("another member has this instance id")]
    FencedInstance,
    /// Another member has this instance id and has not left.
    #[error("another member has this instance id and has not left")]
    UnreleasedInstance,
    /// Not the generation in force.
    #[error("illegal generation")]
    IllegalGeneration,
    /// Not the member's epoch: it is to give everything up and to join again.
    #[error("member epoch is not the current one")]
    FencedMemberEpoch,
    /// Not the member's epoch; it hears of the current one with its next heartbeat.
    #[error("member epoch is stale")]
    StaleMemberEpoch,
    /// Join again.
    #[error("rebalance in progress")]
    RebalanceInProgress,
    /// No protocol that all members support, or another type.
    #[error("inconsistent group protocol")]
    InconsistentProtocol,
    /// Not a regular expression, or a larger one than is served.
    #[error("invalid regular expression")]
    InvalidPattern,
    /// The group can take no more members, or no more bytes of theirs.
    #[error("group is full")]
    GroupFull,
    /// Outside the limits.
    #[error("invalid session timeout")]
    InvalidSessionTimeout,
    /// The request makes no sense, or not to this kind of group.
    #[error("invalid request")]
    Invalid,
    /// The coordinator has yet to come to terms with metadata, or too much waits for that.
    #[error("coordinator is loading")]
    Loading,
    /// Another node coordinates.
    #[error("not the coordinator")]
    NotCoordinator,
}

impl Refusal {
    /// What a native client is told.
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
