//! The refusals that only share groups have.

use floe_model::{ErrorCode, Level};

/// Why a request of a share consumer was refused. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    /// The member does not hold the lock of a record that it has acknowledged.
    #[error(
        "the record is not locked by this consumer, because its lock has expired or its leader has changed"
    )]
    NotLocked,
    /// The group's settings do not let locks be renewed.
    #[error("the group has share.renew.acknowledge.enable=false")]
    RenewalDisabled,
    /// The cluster's feature level is too low.
    #[error(
        "share groups require feature level {}; upgrade all nodes, and run floe cluster upgrade",
        Level::QUEUES
    )]
    BelowLevel,
    /// The replicas cannot store the position of a redrive yet.
    #[error(
        "this kind of redrive requires feature level {}",
        Level::REDRIVE_POSITIONS
    )]
    RedriveBelowLevel,
}

impl ShareError {
    pub(super) fn code(self) -> ErrorCode {
        match self {
            Self::NotLocked => ErrorCode::FencedToken,
            Self::RenewalDisabled => ErrorCode::InvalidRequest,
            Self::BelowLevel | Self::RedriveBelowLevel => ErrorCode::UnsupportedVersion,
        }
    }
}

impl From<ShareError> for super::Error {
    fn from(error: ShareError) -> Self {
        Self::Share(error)
    }
}
