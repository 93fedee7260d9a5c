//! Runs a cluster inside the process of an integration test. Set `FLOE_LOG` to see what its nodes log.
//!
//! - Functions return boxed futures, because every crate that polls an `async fn` compiles its body again.
//! - This crate depends on neither the gateway nor the console, so the broker's tests do not wait for their builds.
//! - The broker's unit tests cannot use it, because they would see two copies of the broker's types.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod certificates;
mod cluster;
mod disk;
mod files;
mod requests;

pub use certificates::trust_expired_ca;
pub use cluster::{Cluster, PATIENCE, production_timeouts};
pub use files::copy_dir;
pub use floe_testkit::eventually;
pub use requests::{
    admit, batch, batch_of, code, create_topic, end_of, fetch, fetch_request, key_of, no_epoch,
    produce, produce_with, read_all, send_produce, topic_name,
};
