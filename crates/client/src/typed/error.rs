//! The error of a codec.
//!
//! Invariant: only a malformed or missing payload counts as a bad record, because applications skip those.

use std::fmt::Display;

use floe_model::schema::{RegistryError, RegistryErrorKind};

use crate::{Error, Message};

/// Why a [`Codec`](super::Codec) has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// This one key or value is malformed or null. The text has the reason and the record's position.
    #[error("{0}")]
    BadRecord(String),
    /// The record names a schema that the registry does not have. It may be garbage, or a mirrored record that decodes
    /// once its schema has been imported.
    #[error("{0}")]
    UnknownSchema(String),
    /// The record is valid, but the Rust type cannot represent it exactly. When encoding, the schema or JSON cannot
    /// represent the value.
    #[error("{0}")]
    TypeMismatch(String),
    /// The subject or the schema is invalid, or the registry has refused it.
    #[error(transparent)]
    Schema(#[from] RegistryError),
    /// The request to the registry has failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// The codec's schema cannot read this record of another schema, for example because of a new enum symbol.
    #[error("{0}")]
    IncompatibleSchema(String),
    /// The Avro value exceeds the codec's limit on nesting or memory.
    #[error("{0}")]
    TooLarge(String),
}

impl CodecError {
    /// Returns whether the record is malformed or null. After any other failure, it may well be valid, so do not skip
    /// or commit it.
    #[must_use]
    pub fn is_bad_record(&self) -> bool {
        matches!(self, Self::BadRecord(_))
    }

    /// Returns whether the same call may succeed later without any intervention.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::BadRecord(_)
            | Self::UnknownSchema(_)
            | Self::TypeMismatch(_)
            | Self::IncompatibleSchema(_)
            | Self::TooLarge(_) => false,
            Self::Schema(error) => matches!(
                error.kind,
                RegistryErrorKind::Outdated | RegistryErrorKind::ParsersUnavailable
            ),
            Self::Client(error) => error.is_retriable(),
        }
    }

    pub(super) fn bad_record(reason: impl Display) -> Self {
        Self::BadRecord(reason.to_string())
    }

    pub(super) fn type_mismatch(reason: impl Display) -> Self {
        Self::TypeMismatch(format!("the Rust type does not fit: {reason}"))
    }

    pub(super) fn in_message(mut self, message: &Message, part: &str) -> Self {
        if let Self::BadRecord(reason)
        | Self::UnknownSchema(reason)
        | Self::TypeMismatch(reason)
        | Self::IncompatibleSchema(reason)
        | Self::TooLarge(reason) = &mut self
        {
            *reason = format!(
                "topic '{}' partition {} offset {}: cannot decode the {part}: {reason}",
                message.topic, message.partition, message.offset
            );
        }
        self
    }
}
