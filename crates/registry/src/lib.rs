//! Both sides of the REST API of Confluent's Schema Registry, and the decoding of records.
//!
//! [`RegistryServer`] maps the routes to the broker's requests. [`Registry`] sends the same requests to a Floe cluster or
//! to an external registry, and [`Decoder`] and [`Encoder`] use it to convert records for the CLI and the console.
//!
//! Invariant: no schema is parsed and no record is decoded in this crate. That is the work of the schema parsers.

mod client;
mod decoder;
mod documents;
mod encoder;
mod external;
mod server;

pub use client::{Registry, RegistryFault};
pub use decoder::{Decoded, DecodedRecord, Decoder, Effort};
pub use documents::{ImportableVersion, SkippedVersion, VersionDocument, read_listing};
pub use encoder::Encoder;
pub use external::{ExternalRegistry, InvalidRegistry};
pub use server::RegistryServer;
