//! Converts topics to Parquet files for `floe query`, and keeps them as Iceberg tables for `floe lake` (ADR 125).
//!
//! Invariants:
//! - Each record that a `read_committed` consumer sees becomes exactly one row, whatever it contains.
//! - It is an ordinary client of the cluster, and parses no schema. A [`RecordDecoder`] does that.

mod error;
mod export;
mod names;
pub mod query;
mod resume;
mod rows;
mod source;
mod status;
mod store;
mod table;
#[cfg(test)]
mod tests;

pub use error::LakeError;
pub use export::endpoint::serve_health;
pub use export::health::Health;
pub use export::{ExportSettings, Exported, Exporter, TABLES_MAX};
pub use names::{find_collision, matches_pattern, table_name};
pub use resume::{PartitionMove, Resumption};
pub use rows::decoder::{DecodedParts, DecodedValue, RecordDecoder, ValueSchema};
pub use source::{Chunk, ClusterSource, PartitionState, Source, TopicState};
pub use status::{TableState, TableStatus};
pub use store::Store;
pub use table::destination::{Access, Destination};
pub use table::position::SkippedRange;
pub use table::rest::{CatalogCredentials, CatalogSettings, OAuthClient};
