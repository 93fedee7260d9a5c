//! The refusals of the schema registry, with the error codes of Confluent's REST API.
//!
//! Invariant: the kinds are stored and sent by their position, so new ones are only appended.

use serde::{Deserialize, Serialize};

use super::Subject;

/// Why the schema registry refused a request. The request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RegistryError {
    /// The kind of refusal.
    pub kind: RegistryErrorKind,
    /// What is wrong.
    pub message: String,
}

/// The kinds of [`RegistryError`]. Each value is the `error_code` of the REST API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RegistryErrorKind {
    /// The subject does not exist.
    UnknownSubject = 40401,
    /// The version does not exist.
    UnknownVersion = 40402,
    /// No schema has this id, GUID or text.
    UnknownSchema = 40403,
    /// The subject is already soft-deleted.
    SubjectDeleted = 40404,
    /// The subject must be soft-deleted before it is deleted permanently.
    SubjectNotDeleted = 40405,
    /// The version is already soft-deleted.
    VersionDeleted = 40406,
    /// The version must be soft-deleted before it is deleted permanently.
    VersionNotDeleted = 40407,
    /// The subject has no compatibility level of its own.
    NoCompatibility = 40408,
    /// The subject has no mode of its own.
    NoMode = 40409,
    /// The schema violates the subject's compatibility level.
    Incompatible = 409,
    /// The schema or one of its references is invalid.
    InvalidSchema = 42201,
    /// The version is neither a positive number nor `latest`.
    InvalidVersion = 42202,
    /// The compatibility level is unknown.
    InvalidCompatibility = 42203,
    /// The mode is unknown.
    InvalidMode = 42204,
    /// The mode, a limit or the cluster's feature level forbids the change.
    Forbidden = 42205,
    /// Another schema references the version.
    Referenced = 42206,
    /// The subject's name is invalid.
    InvalidSubject = 42208,
    /// The schema or the response is too large.
    TooLarge = 42209,
    /// The subject changed while the request was checked. The request may be repeated.
    Outdated = 50002,
    /// The schema parsers are busy or cannot be started. The request may be repeated.
    ParsersUnavailable = 50001,
}

impl RegistryErrorKind {
    /// An error of this kind.
    #[must_use]
    pub fn because(self, message: impl Into<String>) -> RegistryError {
        RegistryError {
            kind: self,
            message: message.into(),
        }
    }
}

impl RegistryError {
    /// The error for a subject without versions.
    #[must_use]
    pub fn unknown_subject(subject: &Subject) -> Self {
        RegistryErrorKind::UnknownSubject.because(format!("Subject '{subject}' not found."))
    }

    /// The error for a version that a subject lacks.
    #[must_use]
    pub fn unknown_version(version: u32) -> Self {
        RegistryErrorKind::UnknownVersion.because(format!("Version {version} not found."))
    }
}
