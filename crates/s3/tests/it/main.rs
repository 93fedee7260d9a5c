//! The folder bucket and the S3 client, without a real store.
#![allow(clippy::unwrap_used)]

mod buckets;
mod responses;
mod suite;
