//! Finds damage in the files of committed entries, and heals it from other replicas while the replica keeps voting.
//!
//! A read, a restart or the scrub reports a file as *suspect*. One task per node checks each suspect file, fetches what
//! is unreadable from the group's other replicas, and writes the file anew.
//!
//! Invariants:
//! - Healing never changes a vote. It shortens a log only by the suspended end that a repair has given up.
//! - Whatever a peer sends is verified before it is written.
//! - A file is replaced atomically, by one that holds at least its readable content.
//! - Nothing is healed before every node supports feature level 10. Until then, damage stops the replica.

pub(crate) mod check;
mod end;
pub(crate) mod entries;
mod gaps;
pub(crate) mod healer;
mod patience;
pub(crate) mod protocol;
mod remains;
mod rewrite;
pub(crate) mod scrub;
mod segment;
mod serve;
mod state;
pub(crate) mod suspects;
