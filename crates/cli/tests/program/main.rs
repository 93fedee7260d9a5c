//! Runs the `floe` program that Cargo has built. Tests that need `scripts/cluster` are in `tests/processes`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "a black-box test has no Env")]

mod exit_codes;
mod health;
#[path = "../../../../tests/processes/launcher/isolation.rs"]
mod isolation;
