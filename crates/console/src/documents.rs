//! What programs are told of the cluster: the JSON of `floe ... -o json` and of the HTTP API.
//!
//! Invariant: fields are only ever added, and none changes its meaning. An unknown figure is `null`,
//! never 0.

mod cluster;
mod diagnosis;
mod group;
mod record;
mod summary;
mod topic;

pub use cluster::{NodeRow, StatusDocument, access_word};
pub use diagnosis::{Diagnosis, FindingRow, Reason, SilentNode};
pub use group::{
    GroupDocument, GroupRow, MemberRow, PartitionLag, SeekRow, oldest_unread, phase_name,
};
pub use record::{HeaderRow, RecordRow};
pub use summary::{Summary, SummaryState, stopped_without};
pub use topic::{Offsets, PartitionRow, TopicDocument, TopicRow};
