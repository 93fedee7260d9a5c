//! A memory-bounded codec for the Kafka messages that Floe supports. It performs no I/O.
//!
//! [`APIS`] and [`ApiKey::versions`] list the supported versions. [`messages`] defines each message
//! once for all its versions. The traits [`Message`] and [`Request`] encode and decode in both
//! directions: the gateway decodes requests and encodes responses, and test clients do the reverse.
//!
//! Invariants:
//! - No input makes this crate panic or loop forever.
//! - Decoding `n` bytes uses at most [`decoded_bytes_max`]`(n)` bytes of memory, or twice that
//!   while vectors grow. No memory is reserved for a length that the input cannot contain.
//! - Decoding and encoding never copy record batches. They are slices of the input when decoded, and shared slices
//!   of the output when encoded.

pub mod acl;
mod api;
mod consumer_protocol;
mod describe;
mod error;
mod frame;
mod header;
mod kafka_error;
mod large_batches;
mod message;
pub mod messages;
mod reader;
mod records;
mod secret_bytes;
#[cfg(test)]
mod tests;
mod wire;
mod writer;

pub use api::{APIS, ApiKey, ServedApi};
pub use consumer_protocol::{
    ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ConsumerProtocolTopic,
};
pub use error::{DecodeError, EncodeError};
pub use frame::Frame;
pub use header::{RequestHeader, ResponseHeader};
pub use kafka_error::KafkaError;
pub use large_batches::{BatchFinder, LARGE_BATCH_BYTES_MIN, Search, SeparateBatch};
pub use message::{Decoded, Message, Request};
pub use reader::decoded_bytes_max;
pub use records::RecordSlices;
pub use secret_bytes::SecretBytes;
