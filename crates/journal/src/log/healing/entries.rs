//! Fetches the entries of a hole from the peers. Entries have the same bytes on every replica.
//!
//! Each peer sends what it has intact, so one hole can be filled from several of them. One entry can hold thousands of
//! records. If it is damaged on every replica, two copies are combined into one that passes its checksums.

use std::ops::Range;

use bytes::Bytes;
use floe_model::{LogIndex, Term, limits};
use floe_record::Entry;

use crate::log::core::RaftGroupCore;
use crate::log::healing::healer::{Healer, REFUSALS_FINAL};
use crate::log::healing::protocol::Want;
use crate::log::healing::suspects::GroupFile;
use crate::log::state::LogState;
use crate::segment::disk_reader::DiskReader;
use crate::segment::survey::Hole;
use crate::shared::Node;

/// Two copies are combined only if they differ in at most this many places. Every combination is tried, and each gives
/// wrong bytes one chance in 2^32 of passing.
const DIFFERENCES_MAX: usize = 5;
/// If two copies differ in more places, differences this close to each other count as one.
const SECTOR_BYTES: usize = 512;

/// What a replica has in the place of the entries that it asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lack {
    Unreadable,
    Gaps,
}

/// What the local log knows about the terms of a hole's entries.
struct KnownTerms {
    /// The term of the first entry, which a repair may have guessed.
    first: Option<Term>,
    /// Whether fetched entries must have exactly the terms that the log remembers.
    is_exact: bool,
}

impl KnownTerms {
    fn of(state: &LogState, file: GroupFile, hole: &Hole, lack: Lack) -> Self {
        let first = if state.suspects.essential.contains(&file) {
            None
        } else {
            state.log_id_at(hole.indexes.start).map(|id| id.term)
        };

        // The term of a gap may be guessed too low, unless the log still has that term after the gap.
        let later = state.log_id_at(hole.indexes.end).or(state.tail.end().id);
        let is_certain = lack == Lack::Unreadable || first == later.map(|id| id.term);

        Self {
            first,
            is_exact: is_certain && first.is_some(),
        }
    }
}

impl Healer<'_> {
    /// Fetches the first entries of `hole`, which lies in the segment that starts at `first_index`.
    pub(super) async fn fetch_entries(
        &mut self,
        first_index: LogIndex,
        hole: &Hole,
        lack: Lack,
    ) -> Option<Vec<Entry>> {
        let group = self.group.clone();
        let file = GroupFile::Segment(first_index);
        let terms;
        let failures;
        {
            let state = group.lock();
            terms = KnownTerms::of(&state, file, hole, lack);
            failures = state
                .suspects
                .files
                .get(&file)
                .map_or(0, |suspect| suspect.failures);
        }

        // A state that has passed over a gap does not know the transactions that were aborted in it.
        let refuses_transactions = lack == Lack::Gaps && !self.is_settling(first_index);
        let has_known_id =
            |entry: &Entry| group.lock().log_id_at(entry.index) == Some(entry.log_id());
        let fits = |entries: &Vec<Entry>| {
            fills_start_of(hole, entries)
                && (!terms.is_exact || entries.iter().all(has_known_id))
                && !(refuses_transactions && has_transactions(entries))
        };

        // Even a guessed term is sent, because Raft takes a peer's entry with the same log id for the same entry.
        let want = Want::Entries {
            from: hole.indexes.start,
            before: hole.indexes.end,
            term: terms.first,
        };
        for peer in self.holders.clone() {
            let fetched = self.fetch(peer, want).await;
            if let Some(entries) = fetched.and_then(decode_entries).filter(fits) {
                return Some(entries);
            }
        }
        if lack == Lack::Gaps {
            return None;
        }

        // A single entry may be pieced together from two damaged copies.
        if hole.indexes.start.next() == hole.indexes.end {
            for peer in self.holders.clone() {
                let want = Want::DamagedEntry(hole.indexes.start);
                let Some(theirs) = self.fetch(peer, want).await else {
                    continue;
                };

                let bytes = hole.bytes.clone();
                let combined = group.read_blocking(move |node, group| {
                    let ours = group.read_raw(node, first_index, bytes)?;
                    Ok(combine(&ours, &theirs, decode_entries))
                });
                if let Some(entries) = combined.await.ok()?.filter(fits) {
                    return Some(entries);
                }
            }
        }

        // No replica has the entries, so an operator's decision to give them up on one replica holds for this one too.
        if failures < REFUSALS_FINAL {
            return None;
        }
        self.fetch_gaps(hole, fits).await
    }

    /// Fetches all that a repaired peer has in the place of `hole`, provided that every peer has replied.
    async fn fetch_gaps(
        &mut self,
        hole: &Hole,
        fits: impl Fn(&Vec<Entry>) -> bool,
    ) -> Option<Vec<Entry>> {
        let from = hole.indexes.start;
        let before = hole.indexes.end;

        for peer in self.holders.clone() {
            if !self.has_heard_all {
                break;
            }

            let fetched = self.fetch(peer, Want::EntriesOrGaps { from, before }).await;
            if let Some(entries) = fetched.and_then(decode_entries)
                && fits(&entries)
                && entries
                    .last()
                    .is_some_and(|last| last.index.next() == before)
            {
                return Some(entries);
            }
        }
        None
    }

    /// For a `hole` whose first entry no peer has, returns its part from the first entry that one of them does have.
    pub(super) async fn fetchable_part(
        &mut self,
        first_index: LogIndex,
        hole: &Hole,
        lack: Lack,
    ) -> Option<Hole> {
        let from = hole.indexes.start.next();
        let before = hole.indexes.end;
        if from >= before {
            return None;
        }

        let mut candidates = Vec::new();
        for peer in self.holders.clone() {
            let fetched = self.fetch(peer, Want::FirstIntact { from, before }).await;
            for entry in fetched.and_then(decode_entries).unwrap_or_default() {
                if entry.index >= from && entry.base_offset >= hole.offsets.start {
                    candidates.push((entry.index, entry.base_offset));
                }
            }
        }
        candidates.sort_unstable();

        // The earliest one may be an entry that was never committed.
        for (index, offset) in candidates {
            let part = Hole {
                indexes: index..before,
                offsets: offset..hole.offsets.end,
                bytes: hole.bytes.clone(),
            };
            if self.fetch_entries(first_index, &part, lack).await.is_some() {
                return Some(part);
            }
        }
        None
    }
}

impl RaftGroupCore {
    /// Reads the bytes of a hole as they are, up to the size of the largest entry. Blocks.
    pub(super) fn read_raw(
        &self,
        node: &Node,
        first_index: LogIndex,
        bytes: Range<u64>,
    ) -> std::io::Result<Bytes> {
        let name = GroupFile::Segment(first_index).name();
        let mut reader = DiskReader::open(&*node.vfs, &node.group_dir(self.id).join(name))?;

        let len_bytes = bytes.end.saturating_sub(bytes.start);
        let len_bytes = len_bytes.min(limits::DATA_ENTRY_BYTES_MAX as u64);
        Ok(reader.read(bytes.start, len_bytes as usize))
    }
}

/// Decodes and verifies a sequence of entries. Returns `None` if one is invalid or there are none.
pub(super) fn decode_entries(mut bytes: Bytes) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let (entry, size_bytes) = Entry::decode(&bytes).ok()?;
        if !entry.verify_bodies() {
            return None;
        }
        bytes = bytes.slice(size_bytes..);
        entries.push(entry);
    }
    (!entries.is_empty()).then_some(entries)
}

fn has_transactions(entries: &[Entry]) -> bool {
    let mut batches = entries.iter().flat_map(Entry::batches);
    batches.any(|batch| batch.header().is_transactional())
}

/// Whether `entries` have the first indexes and offsets of `hole`.
fn fills_start_of(hole: &Hole, entries: &[Entry]) -> bool {
    let mut index = hole.indexes.start;
    let mut offset = hole.offsets.start;
    for entry in entries {
        if entry.index != index || entry.verify_offsets(offset).is_err() {
            return false;
        }
        index = index.next();
        offset = entry.next_offset();
    }

    if index == hole.indexes.end {
        offset == hole.offsets.end
    } else {
        index < hole.indexes.end && offset <= hole.offsets.end
    }
}

/// Searches for bytes that pass `decode`, and agree with one of two damaged copies wherever those differ.
pub(crate) fn combine<T>(
    ours: &[u8],
    theirs: &[u8],
    decode: impl Fn(Bytes) -> Option<T>,
) -> Option<T> {
    if ours.len() != theirs.len() {
        return None;
    }
    let places =
        differences(ours, theirs, 0).or_else(|| differences(ours, theirs, SECTOR_BYTES))?;

    // Each bit of `choice` says whether one of the places takes their bytes.
    (1..1_u32 << places.len()).find_map(|choice| {
        let mut bytes = ours.to_vec();
        for (nth, place) in places.iter().enumerate() {
            if choice & (1 << nth) != 0 {
                bytes[place.clone()].copy_from_slice(&theirs[place.clone()]);
            }
        }
        decode(bytes.into())
    })
}

/// The places in which two copies differ, each with at most `equal_bytes` in a row. `None` if there are too many.
fn differences(ours: &[u8], theirs: &[u8], equal_bytes: usize) -> Option<Vec<Range<usize>>> {
    let mut places: Vec<Range<usize>> = Vec::new();
    for at in (0..ours.len()).filter(|at| ours[*at] != theirs[*at]) {
        match places.last_mut() {
            Some(last) if at <= last.end + equal_bytes => last.end = at + 1,
            _ => places.push(at..at + 1),
        }
        if places.len() > DIFFERENCES_MAX {
            return None;
        }
    }
    Some(places)
}
