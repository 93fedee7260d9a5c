//! Fetches the entries of a hole from the peers. Entries have the same bytes on every replica.
//!
//! Each peer sends what it has intact, so one hole can be filled from several of them. One entry can hold thousands of
//! records. If it is damaged on every replica, two copies are combined into one that passes its checksums.

use std::ops::Range;

use bytes::Bytes;
use floe_model::{LogIndex, Offset, limits};
use floe_record::Entry;

use crate::log::core::RaftGroupCore;
use crate::log::healing::healer::{Healer, REFUSALS_FINAL};
use crate::log::healing::protocol::Want;
use crate::log::healing::suspects::GroupFile;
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

impl Healer<'_> {
    /// Fetches the first entries of `hole`, which lies in the segment that starts at `first_index`.
    pub(super) async fn fetch_entries(
        &mut self,
        first_index: LogIndex,
        hole: &Hole,
        lack: Lack,
    ) -> Option<Vec<Entry>> {
        let (from, before, group) = (hole.indexes.start, hole.indexes.end, self.group.clone());
        let file = GroupFile::Segment(first_index);
        let (term, is_exact, failures) = {
            let state = group.lock();
            let id = state
                .log_id_at(from)
                .filter(|_| !state.suspects.essential.contains(&file));
            // Even a guessed term is sent, because Raft takes a peer's entry with the same log id for the same entry.
            let term = id.map(|id| id.term);
            // The term of a gap may be guessed too low, unless the log still has that term after the gap.
            let later = state.log_id_at(before).or(state.tail.end().id);
            let is_exact = lack == Lack::Unreadable || term == later.map(|id| id.term);
            let suspect = state.suspects.files.get(&file);
            (
                term,
                is_exact && term.is_some(),
                suspect.map_or(0, |suspect| suspect.failures),
            )
        };
        // A state that has passed over a gap does not know the transactions that were aborted in it.
        let is_passed = lack == Lack::Gaps && !self.is_settling(first_index);
        let fits = |entries: &Vec<Entry>| {
            let is_ours =
                |entry: &Entry| group.lock().log_id_at(entry.index) == Some(entry.log_id());
            let mut batches = entries.iter().flat_map(Entry::batches);
            starts(hole, entries)
                && (!is_exact || entries.iter().all(is_ours))
                && !(is_passed && batches.any(|batch| batch.header().is_transactional()))
        };
        for peer in self.holders.clone() {
            let fetched = self.fetch(peer, Want::Entries { from, before, term }).await;
            if let Some(entries) = fetched.and_then(decode_entries).filter(fits) {
                return Some(entries);
            }
        }
        if lack == Lack::Gaps {
            return None;
        }
        for peer in self
            .holders
            .clone()
            .into_iter()
            .filter(|_| from.next() == before)
        {
            let Some(theirs) = self.fetch(peer, Want::DamagedEntry(from)).await else {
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
        let (from, before) = (hole.indexes.start, hole.indexes.end);
        for peer in self.holders.clone() {
            if !self.has_heard_all {
                break;
            }
            let fetched = self.fetch(peer, Want::EntriesOrGaps { from, before }).await;
            let is_whole = |entries: &Vec<Entry>| {
                entries
                    .last()
                    .is_some_and(|last| last.index.next() == before)
            };
            if let Some(entries) = fetched
                .and_then(decode_entries)
                .filter(&fits)
                .filter(is_whole)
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
        let (from, before, mut firsts) = (hole.indexes.start.next(), hole.indexes.end, Vec::new());
        for peer in self.holders.clone().into_iter().filter(|_| from < before) {
            let fetched = self.fetch(peer, Want::FirstIntact { from, before }).await;
            let entries = fetched.and_then(decode_entries).into_iter().flatten();
            firsts.extend(entries.map(|entry| (entry.index, entry.base_offset)));
        }
        let is_inside =
            |(index, offset): &(LogIndex, Offset)| *index >= from && *offset >= hole.offsets.start;
        firsts.sort_unstable();
        // The earliest one may be an entry that was never committed.
        for (index, offset) in firsts.into_iter().filter(is_inside) {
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

/// Decodes and verifies a sequence of entries.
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

/// Whether `entries` have the first indexes and offsets of `hole`.
fn starts(hole: &Hole, entries: &[Entry]) -> bool {
    let (mut index, mut offset) = (hole.indexes.start, hole.offsets.start);
    for entry in entries {
        if entry.index != index || entry.verify_offsets(offset).is_err() {
            return false;
        }
        (index, offset) = (index.next(), entry.next_offset());
    }
    match index == hole.indexes.end {
        true => offset == hole.offsets.end,
        false => index < hole.indexes.end && offset <= hole.offsets.end,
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
        let near = places.pop_if(|last| at <= last.end + equal_bytes);
        places.push(near.map_or(at, |near| near.start)..at + 1);
        if places.len() > DIFFERENCES_MAX {
            return None;
        }
    }
    Some(places)
}
