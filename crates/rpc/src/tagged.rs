//! Messages with optional, tagged fields, for every method that follows the positional ones (ADR 99).
//!
//! Such a method is `async fn name(request: Tagged<Request>) -> TaggedReply<Response>`. The node answers it with
//! [`respond`], and the client passes the reply to [`read_reply`]. The macros in `declaration.rs` declare the messages,
//! and `encoding.rs` describes their bytes.
//!
//! Invariants:
//! - For the connection, a message is an opaque byte string, so an unreadable one fails only its own call.
//! - A handler receives a request only after all of it has been read, so a refused request has had no effect.

pub(crate) mod declaration;
pub(crate) mod encoding;
mod failure;
mod values;

use std::fmt;
use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

pub use self::encoding::{ReadError, Reader, TaggedMessage, Value};
pub use self::failure::{FailureKind, TaggedFailure, UnknownTag};
use crate::{Failure, Payload};

/// The result of a method with tagged messages.
pub type TaggedReply<T> = Result<Tagged<T>, TaggedFailure>;

/// An encoded `T`, which any release may have written.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Tagged<T> {
    encoded: Payload,
    #[serde(skip)]
    message: PhantomData<fn() -> T>,
}

impl<T: TaggedMessage> Tagged<T> {
    /// Encodes a message. The connection checks its size when it is sent.
    #[must_use]
    pub fn new(message: &T) -> Self {
        Self {
            encoded: encoding::encode(message).into(),
            message: PhantomData,
        }
    }

    /// Decodes the message.
    ///
    /// # Errors
    /// It has a critical field that this release does not know, is malformed, or would need too much memory.
    pub fn read(&self) -> Result<T, ReadError> {
        encoding::decode(&self.encoded)
    }
}

impl<T> fmt::Debug for Tagged<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tagged({} bytes)", self.encoded.len())
    }
}

/// Answers a request with `handler`, or refuses it if this release cannot read it.
///
/// # Errors
/// The request is unreadable, or the handler has failed.
pub async fn respond<Request, Response, F>(
    request: Tagged<Request>,
    handler: impl FnOnce(Request) -> F,
) -> TaggedReply<Response>
where
    Request: TaggedMessage,
    Response: TaggedMessage,
    F: Future<Output = Result<Response, Failure>>,
{
    let request = request.read().map_err(failure::unreadable_request)?;
    let response = handler(request).await?;

    Ok(Tagged::new(&response))
}

/// Converts a reply to the form that the replies of positional methods have.
///
/// # Errors
/// The node has reported a failure, or this release cannot read its response.
pub fn read_reply<T: TaggedMessage>(reply: TaggedReply<T>) -> Result<T, Failure> {
    let response = reply.map_err(|failure| failure.0)?;
    response.read().map_err(failure::unreadable_response)
}

#[cfg(test)]
mod tests;
