//! The errors of methods with tagged messages.
//!
//! Error codes and details are frozen, so a new kind of error takes the closest code, explains itself in a reason, and
//! adds a [`FailureKind`] for programs. A client that does not know the kind still retries and reports correctly.
//!
//! Invariant: the content of a failure never makes its frame undecodable.

use std::ops::Deref;

use floe_model::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::declaration::{tagged_enum, tagged_message};
use super::{ReadError, Tagged};
use crate::{Excerpt, Failure, FailureDetail};

tagged_enum! {
    /// What has failed, for programs that must not depend on the text of a reason.
    pub enum FailureKind {
        /// The request uses a critical field or value that the node does not know. It has had no effect.
        1 UnsupportedRequest(UnknownTag),
        /// The node has responded, but the client cannot read the response. The request may have taken effect.
        2 UnreadableResponse,
    }
}

tagged_message! {
    /// A field or a variant that a reader does not know.
    pub struct UnknownTag {
        /// The name of the message or the enum.
        1 optional owner: String,
        /// The tag within it.
        2 optional tag: u32,
    }
}

tagged_message! {
    /// The wire form of a [`TaggedFailure`].
    struct FailureFields {
        1 optional failure: Option<Failure>,
        2 optional kind: FailureKind,
    }
}

/// A [`Failure`] that is sent in tagged fields, together with its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaggedFailure(pub Failure);

impl From<Failure> for TaggedFailure {
    fn from(failure: Failure) -> Self {
        Self(failure)
    }
}

impl Deref for TaggedFailure {
    type Target = Failure;

    fn deref(&self) -> &Failure {
        &self.0
    }
}

impl Serialize for TaggedFailure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = FailureFields {
            failure: Some(self.0.clone()),
            kind: self.kind.as_deref().cloned().unwrap_or_default(),
        };
        Tagged::new(&fields).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for TaggedFailure {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Tagged::deserialize(deserializer)?;
        let failure = read_failure(&encoded).unwrap_or_else(unreadable_response);
        Ok(Self(failure))
    }
}

fn read_failure(encoded: &Tagged<FailureFields>) -> Result<Failure, ReadError> {
    let fields = encoded.read()?;
    let failure = fields.failure.ok_or(ReadError::Malformed)?;

    Ok(match fields.kind {
        FailureKind::Unknown => failure,
        kind => failure.of_kind(kind),
    })
}

pub(super) fn unreadable_request(error: ReadError) -> Failure {
    let Some(unknown) = unknown_tag(error) else {
        let reason = format!("the node cannot read the request: {error}");
        return with_reason(ErrorCode::InvalidRequest, reason);
    };

    let reason = format!("the request needs a newer node, and had no effect: {error}");
    let failure = with_reason(ErrorCode::UnsupportedVersion, reason);
    failure.of_kind(FailureKind::UnsupportedRequest(unknown))
}

pub(super) fn unreadable_response(error: ReadError) -> Failure {
    let (code, problem) = match unknown_tag(error) {
        Some(_) => (ErrorCode::UnsupportedVersion, "needs a newer client"),
        None => (ErrorCode::Internal, "cannot be read"),
    };

    let reason = format!("the response {problem}, outcome unknown: {error}");
    with_reason(code, reason).of_kind(FailureKind::UnreadableResponse)
}

fn unknown_tag(error: ReadError) -> Option<UnknownTag> {
    match error {
        ReadError::UnknownField { owner, tag } | ReadError::UnknownVariant { owner, tag } => {
            let owner = owner.to_owned();
            Some(UnknownTag { owner, tag })
        }
        ReadError::Malformed | ReadError::TooLarge => None,
    }
}

fn with_reason(code: ErrorCode, reason: String) -> Failure {
    Failure::new(code, FailureDetail::Reason(Excerpt::new(reason)))
}
