//! Iceberg tables of format version 2, and the protocol by which Floe changes them.
//!
//! A table's [`metadata`] names a snapshot, whose list of [`manifest`]s names the data files. A [`catalog`] replaces the
//! metadata atomically. The table also stores its [`position`] in the topic, so it holds all state of the exporter.

mod avro;
pub(crate) mod catalog;
pub(crate) mod destination;
pub(crate) mod file_name;
pub(crate) mod maintenance;
pub(crate) mod manifest;
pub(crate) mod metadata;
pub(crate) mod position;
pub(crate) mod rest;
mod schema;
mod snapshot;
mod versions;
