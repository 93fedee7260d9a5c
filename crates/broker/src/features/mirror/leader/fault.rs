//! Why a partition cannot be copied or verified.

use floe_kafka_client::{BatchFault, PartitionError};
use floe_model::Offset;

use crate::error::Error;

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("the source is now another cluster")]
    OtherCluster,
    #[error("the source has deleted it, or its user may no longer describe it")]
    Deleted,
    #[error("the source has deleted the topic and created it again")]
    Recreated,
    #[error("the source has lost the records from offset {0} on, which were already copied")]
    Diverged(Offset),
    #[error("it has the offsets {} to {}, which the source lacks", .cutover, .end.0 - 1)]
    Stranded { cutover: Offset, end: Offset },
    #[error("it ends at offset {end}, but was mirrored up to offset {cutover}")]
    Shortened { cutover: Offset, end: Offset },
    #[error(transparent)]
    Batch(#[from] BatchFault),
    #[error(transparent)]
    Source(#[from] PartitionError),
    #[error("{0}")]
    Local(Error),
}

impl Fault {
    /// Whether someone has to act before copying can continue.
    pub(super) fn is_stop(&self) -> bool {
        !matches!(self, Self::Source(_) | Self::Local(_))
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Local(error)
    }
}

impl From<floe_kafka_client::Error> for Fault {
    fn from(error: floe_kafka_client::Error) -> Self {
        Self::Source(error.into())
    }
}
