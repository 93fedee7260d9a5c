//! The reasons why a version or a compatibility level of the source is not copied.

use std::fmt;

use floe_model::schema::{Compatibility, IMPORT_DEPTH_MAX, RegistryError, Subject};

use crate::config::registries::SourceRegistryError;
use crate::features::schemas::RegistryFailure;

/// Identifies a version of the source.
#[derive(Clone, Debug)]
pub(super) struct VersionName {
    pub(super) subject: Subject,
    pub(super) number: u32,
}

impl fmt::Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of '{}'", self.number, self.subject)
    }
}

/// A failure after which a later pass tries again.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Source(#[from] SourceRegistryError),
    #[error(transparent)]
    Local(#[from] RegistryFailure),
    #[error("{0} ends a chain of more than {IMPORT_DEPTH_MAX} references")]
    TooDeep(VersionName),
    #[error("it conflicts with {0} in this cluster")]
    LevelConflict(Compatibility),
}

/// Why a version cannot be copied until one of the registries changes.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(transparent)]
    Source(SourceRegistryError),
    #[error("{version} references {referenced}, which is not copied")]
    MissingReference {
        version: VersionName,
        referenced: VersionName,
    },
    #[error("{0} conflicts with this cluster's registry: {1}")]
    Conflict(VersionName, RegistryError),
}
