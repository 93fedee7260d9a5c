//! Writes large entries only once (ADR 73).
//!
//! The journal writer puts them into the partition's active segment before they are committed, exactly where the
//! background worker would copy them later. It syncs that file, and then writes a small *reference* to the journal in
//! the place of each entry. The journal therefore still decides alone which entries a log has.
//!
//! Invariants:
//! - A reference is written only after its entry, and everything before it in the group's files, is synced.
//! - A file that may hold uncommitted entries is the group's newest segment, and has a durable `.uncommitted` marker.
//! - Referenced bytes stay until the journal has durably discarded their entry, or holds a complete copy of it.
//! - The journal writer and the background worker never change the same file at the same time.

pub(crate) mod preparation;
pub(crate) mod round;
pub(crate) mod selection;
pub(crate) mod state;
mod write;
