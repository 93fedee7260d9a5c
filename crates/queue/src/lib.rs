//! The state machines of share groups (KIP-932), which let many consumers work on the records of one partition.
//!
//! A *share partition* is one group's state in one partition. A record is *open* from its first delivery until it is
//! *finished*, after which the group never receives it again. [`SharePartitions`] is replicated in the partition's log, and
//! changes only through [`Step`]s. [`Delivery`] exists only on the leader: it holds the locks, and decides the steps.
//!
//! Invariant: nothing here reads a clock or does I/O. Times and settings arrive as arguments.

mod arrivals;
mod delivery;
mod ranges;
mod redrives;
mod state;
#[cfg(test)]
mod tests;

pub use delivery::{
    Acknowledgement, Acquired, Claim, Counts, DeadRecords, Delivery, Demand, Holder, KeyHash,
    KeyedRecord, Keys, LongestKey, NotLocked, Now, Outcome, Read, ReopenRefusal, Rules,
};
pub use redrives::RedrivePosition;
pub use state::{Backoff, SharePartition, SharePartitions, Step, decode_steps, encode_steps};
