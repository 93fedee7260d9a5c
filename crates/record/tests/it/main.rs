//! The bytes of record batches and log entries.
#![allow(clippy::unwrap_used)]

mod batch;
mod entry;
