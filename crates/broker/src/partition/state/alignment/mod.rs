//! Replaces the state of every replica with the leader's, once in each history of a partition (ADR 62).
//!
//! After a repair, a replica that had saved its state behind a gap knows the lost entries, and one that applies the gap
//! does not. The leader therefore writes its own state into the log, where later replicas and restarts find it too.
//!
//! Invariants:
//! - A state is installed only if its parts directly follow the entry at which it was captured, so the leader's own
//!   state loses nothing, and no entry is undone.
//! - The log start offset and the compaction marks never decrease, because the replica may have deleted those records.
//! - A replica keeps the aborted transactions whose records the leader has already deleted, because it may still have them.
//! - A state file never leaves aborted transactions to one from before the alignment.

mod leader;

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_model::{LogIndex, Offset, Term};
use floe_record::Entry;

use super::PartitionState;
use crate::partition::{AbortedList, CompactionMarks, snapshot};

/// The last alignment of a partition, and the one in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Alignment {
    /// The term of the leader whose state was installed, or 0.
    term: Term,
    /// The end of the log at that moment.
    next_offset: Offset,
    /// The parts of the next state that have been applied so far.
    received: Vec<u8>,
}

impl Alignment {
    /// Layout, little-endian: term u64, next offset i64, and the received bytes.
    pub(in crate::partition) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64_le(self.term.0);
        out.put_i64_le(self.next_offset.0);
        out.put_slice(&self.received);
        out
    }

    pub(in crate::partition) fn decode(mut rest: &[u8]) -> Option<Self> {
        Some(Self {
            term: Term(rest.try_get_u64_le().ok()?),
            next_offset: Offset(rest.try_get_i64_le().ok()?),
            received: rest.to_vec(),
        })
    }
}

/// A piece of the leader's encoded state, which may be larger than an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StatePart {
    /// The log index that the part must have. At any other index, an entry that the state lacks has come between.
    index: LogIndex,
    /// The size of the earlier parts.
    position_bytes: u64,
    is_last: bool,
    bytes: Bytes,
}

impl StatePart {
    /// Layout, little-endian: index u64, position u64, `is_last` u8, and the bytes.
    pub(in crate::partition) fn encode_into(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.position_bytes);
        out.put_u8(self.is_last.into());
        out.put_slice(&self.bytes);
    }

    pub(in crate::partition) fn decode(mut rest: &[u8]) -> Option<Self> {
        Some(Self {
            index: LogIndex(rest.try_get_u64_le().ok()?),
            position_bytes: rest.try_get_u64_le().ok()?,
            is_last: rest.try_get_u8().ok()? != 0,
            bytes: Bytes::copy_from_slice(rest),
        })
    }
}

impl PartitionState {
    /// The term of the last alignment, or 0.
    fn aligned_term(&self) -> Term {
        self.alignment.as_ref().map_or(Term(0), |it| it.term)
    }

    /// Splits the state after the entry `applied` into parts of at most `part_bytes`.
    fn into_parts(mut self, applied: LogIndex, part_bytes: usize) -> Vec<StatePart> {
        self.alignment = None;
        let encoded = snapshot::encode_replicated(&self);

        let mut parts = Vec::new();
        let mut index = applied;
        for start in (0..encoded.len()).step_by(part_bytes) {
            let end = encoded.len().min(start + part_bytes);
            index = index.next();
            parts.push(StatePart {
                index,
                position_bytes: start as u64,
                is_last: end == encoded.len(),
                bytes: encoded.slice(start..end),
            });
        }
        parts
    }

    /// Applies the part in `entry`. The last part installs the state, unless a part was lost or displaced.
    pub(super) fn receive_part(&mut self, entry: &Entry, part: &StatePart) {
        let alignment = self.alignment.get_or_insert_default();
        let mut received = std::mem::take(&mut alignment.received);
        if part.position_bytes == 0 {
            received.clear();
        }
        if part.index != entry.index || part.position_bytes != received.len() as u64 {
            return;
        }

        received.extend_from_slice(&part.bytes);
        if !part.is_last {
            alignment.received = received;
            return;
        }

        match snapshot::decode(&received) {
            Ok(of_leader) => self.install(of_leader, entry.term),
            Err(error) => tracing::error!(%error, "the leader's partition state is unreadable"),
        }
    }

    /// Takes the state of the leader of `term`, except for what describes this replica's own files.
    fn install(&mut self, of_leader: Self, term: Term) {
        let own = std::mem::replace(self, of_leader);

        let deleted_before = self.local_start_offset().max(self.compaction.before);
        let aborted = &mut self.transactions.aborted;
        aborted.keep_earlier(&own.transactions.aborted, deleted_before);

        self.producers.forgotten = own.producers.forgotten;
        // The leader replaces the manifests with a command of its own, after it has compared its own with the bucket.
        self.remote = own.remote;

        let marks = self.compaction;
        self.compaction = CompactionMarks {
            before: marks.before.max(own.compaction.before),
            tombstones_before: marks
                .tombstones_before
                .max(own.compaction.tombstones_before),
        };
        self.trim_before(own.log_start_offset);
        let local_start = self.local_start_offset();
        self.transactions.aborted.forget_before(local_start);

        self.alignment = Some(Box::new(Alignment {
            term,
            next_offset: self.next_offset,
            received: Vec::new(),
        }));
    }

    /// The aborted transactions for a state file, if earlier files hold those whose markers lie below `saved_before`.
    pub(in crate::partition) fn aborted_to_save(&self, saved_before: Offset) -> AbortedList {
        let aborted = &self.transactions.aborted;
        let alignment = self.alignment.as_ref();
        let aligned_at = alignment.map_or(Offset::ZERO, |it| it.next_offset);
        if saved_before <= aligned_at {
            return aborted.clone();
        }

        // A restart takes the omitted transactions from the oldest file that reaches `omitted_before`.
        let mut rest = aborted.omitting_before(saved_before);
        if rest.len() < aborted.len() {
            rest.omitted_before = rest.omitted_before.max(Some(aligned_at + 1));
        }
        rest
    }
}

#[cfg(test)]
mod tests;
