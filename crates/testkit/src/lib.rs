//! Test support that several crates share: generators, deterministic data and polling helpers.
//!
//! The generators are proptest strategies, and the data is a pure function of its arguments. The
//! testkit never starts a cluster. `model`, `env` and `record` may use it only from their `tests/`
//! folders, because a unit test would see two copies of their types.

mod generate;
mod skip;
mod timeouts;
mod tokens;
mod values;
mod wait;

pub use generate::{
    any_batch, any_compression, any_entry, any_entry_body, any_header, any_record, any_records,
};
pub use skip::skip;
pub use timeouts::{GENEROUS_FENCE_AFTER, GENEROUS_SUSPECT_AFTER};
pub use tokens::{UNVERIFIABLE_TOKEN, UnsignedTokens, unsigned_token};
pub use values::{batch, batch_of, data_entry, partition_key, record, value};
pub use wait::{eventually, eventually_blocking, eventually_within, until};
