//! Converts topics to Parquet files for `floe query`.
//!
//! Invariants:
//! - Each record that a `read_committed` consumer sees becomes exactly one row, whatever it contains.
//! - It is an ordinary client of the cluster, and parses no schema. A [`RecordDecoder`] does that.

mod error;
mod names;
pub mod query;
mod rows;
mod source;
mod store;

pub use error::LakeError;
pub use names::{find_collision, matches_pattern, table_name};
pub use rows::decoder::{DecodedParts, DecodedValue, RecordDecoder, ValueSchema};
pub use source::{Chunk, ClusterSource, PartitionState, Source, TopicState};
pub use store::Store;
