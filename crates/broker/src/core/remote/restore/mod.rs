//! What the restore of a cluster and the restore of one topic share: checking a backup, and writing logs from it.

pub(crate) mod partitions;
pub(crate) mod salvage;
pub(crate) mod verification;

use std::{fmt, io};

use super::store::BackupError;

/// Why a part of a backup cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Bucket(#[from] BackupError),
    #[error("the backup is unusable: {0}")]
    Unusable(String),
    #[error(transparent)]
    Log(#[from] io::Error),
}

pub(crate) fn unusable(error: impl fmt::Display) -> LoadError {
    LoadError::Unusable(error.to_string())
}
