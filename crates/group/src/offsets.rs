//! The replicated state machine of an offsets partition: committed offsets, the offsets that transactions
//! have staged, and commit fencing.
//!
//! After each rebalance, the coordinator appends a *fence* that lists who may commit. Fences and
//! commits share one log, so a commit cannot race with a rebalance.
//!
//! Invariants:
//! - A commit is validated when it is applied, against the latest preceding fence of its group.
//! - The generation of a group's fence never decreases. A deleted group's generation is kept until the leader has
//!   deleted groups forgotten, and from then on only the cluster metadata guarantees a higher one.

mod command;
mod fence;
mod outcome;
mod staged;
mod state;

#[cfg(test)]
mod tests;

pub use command::{Command, CommittedOffset, Committer, OffsetCommit, Stage, decode, encode};
pub use fence::{Fence, FenceDelta};
pub use outcome::{OffsetsEffect, OffsetsRefusal, Outcome, decode_outcome, encode_outcome};
pub use state::{Change, ChangeKind, OffsetsState, apply};
