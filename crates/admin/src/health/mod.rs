//! Judges the cluster and its clients, for `floe doctor`, `floe cluster status` and the console.

mod advice;
mod blocked_keys;
mod diagnosis;
mod duplicate_keys;
mod outage;
mod rack;
mod summary;

pub use advice::{AdviceKind, AdviceRow, ClientAdvice, STUCK_AFTER};
pub use diagnosis::{Diagnosis, FindingRow, Reason, UncheckedNode};
pub use outage::leaderless_partitions;
pub use rack::RackRow;
pub use summary::{Summary, SummaryState, hidden_replicas, stopped_without};
