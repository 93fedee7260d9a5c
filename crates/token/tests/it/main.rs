//! The verifier against an identity provider in this process.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod downloads;
mod provider;
mod signatures;
