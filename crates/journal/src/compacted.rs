//! Log compaction: the compacted segments of a partition, and the cleaner that writes them.
//!
//! The cleaner never changes a Raft entry. It copies the surviving records of a committed prefix of the log into
//! *compacted segments*, which a *manifest* lists. The Raft log can then be purged up to the end of that prefix. In
//! Raft's terms, the compacted segments are part of the snapshot. Reads by offset use them below their end, and the
//! Raft log from there on.
//!
//! Invariants:
//! - The compacted segments of a manifest are a valid compaction of all committed records in its offset range. They
//!   are therefore valid on every replica, and a replica takes another replica's segments only as a whole.
//! - The Raft log is purged only up to the end of a durable manifest, or up to the committed log start offset. A
//!   manifest that ends before the Raft log starts therefore holds only deleted records, and is ignored.
//! - A segment file never changes once a manifest lists it, and is removed only when nothing refers to it.

pub(crate) mod cleaner;
mod filter;
mod healing;
mod key_map;
pub(crate) mod manifest;
mod output;
mod read;
pub(crate) mod recovery;
pub(crate) mod relabel;
pub(crate) mod removal;
mod rewrite;
mod salvage;
mod segment;
pub(crate) mod segment_file;
mod serving;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod transfer;

pub(crate) use manifest::MANIFEST_NAME;
pub(crate) use salvage::GAPS_NAME;
pub(crate) use segment::OpenSegments;
