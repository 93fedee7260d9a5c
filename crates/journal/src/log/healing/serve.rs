//! Serves a peer that heals its files.
//!
//! A replica serves whatever it has intact, even if it is a follower, is closed or is damaged elsewhere.
//!
//! Invariant: a peer stores only entries that are committed or have the log id that it has named, and it gets a gap only
//! if it has asked for gaps.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use floe_model::{LogId, LogIndex, Term};
use floe_record::Entry;

use crate::log::core::RaftGroupCore;
use crate::log::healing::protocol::{PART_BYTES, Reply, Want};
use crate::log::healing::suspects::GroupFile;
use crate::segment::disk_reader::DiskReader;
use crate::{RaftGroupLog, ReadError};

impl RaftGroupLog {
    /// Answers a request that a peer's [`Peers::ask`](crate::Peers::ask) has sent.
    pub async fn serve_peer(&self, request: &[u8]) -> Bytes {
        let reply = match Want::decode(request) {
            Some((want, position)) => self.core().serve(want, position).await,
            None => None,
        };
        reply.unwrap_or(Reply::Lacking).encode()
    }
}

impl RaftGroupCore {
    /// Returns the part of the wanted object from `position` on, or `None` if this replica lacks it.
    async fn serve(self: &Arc<Self>, want: Want, position: u64) -> Option<Reply> {
        let object = match want {
            Want::Entries { from, before, term } => {
                let entries = match self.committed(from, before, term).await {
                    Ok(entries) if !entries.is_empty() => entries,
                    Err(ReadError::Purged { .. }) => return Some(Reply::Purged),
                    Ok(_) | Err(_) => {
                        let id = LogId {
                            term: term?,
                            index: from,
                        };
                        vec![Arc::unwrap_or_clone(self.entry_beyond_end(id).await?)]
                    }
                };
                encode(entries.iter().take_while(|entry| !entry.is_gap()))?
            }
            Want::EntriesOrGaps { from, before } => {
                let entries = self.committed(from, before, None).await.ok()?;
                encode(entries.iter())?
            }
            Want::FirstIntact { from, before } => self.first_intact(from, before).await?,
            Want::DamagedEntry(index) => self.damaged_entry(index).await?,
            Want::States => self.usable_states(),
            Want::StateFile(index) => {
                return self.file_part(GroupFile::State(index), position).await;
            }
            Want::Block { next_offset, crc } => self.raw_block(next_offset, crc).await?,
            Want::Manifest => self.offered_manifest()?,
            Want::CompactedFile(id) => {
                return self.file_part(GroupFile::Compacted(id), position).await;
            }
            Want::Batches { from, before } => self.compacted_batches(from..before).await?,
        };

        Some(Reply::part_of(&object, position))
    }

    /// Reads the first committed entries of a range. The peer vouches for the entry at `from` if that has `term`.
    async fn committed(
        self: &Arc<Self>,
        from: LogIndex,
        before: LogIndex,
        term: Option<Term>,
    ) -> Result<Vec<Entry>, ReadError> {
        let end = {
            let state = self.lock();
            // After a restart, the replica may not know yet that its last entries are committed.
            let is_vouched_for = term.is_some() && state.log_id_at(from).map(|id| id.term) == term;
            let vouched_end = if is_vouched_for { from.next() } else { from };
            state.applied.next_index().max(vouched_end).min(before)
        };

        self.read_entries(from..end, PART_BYTES).await
    }

    /// Encodes the first entry of a range that is neither unreadable nor a gap.
    ///
    /// It need not be known to be committed, because the peer asks for it again with its log id.
    async fn first_intact(self: &Arc<Self>, mut from: LogIndex, before: LogIndex) -> Option<Bytes> {
        let before = before.min(self.lock().tail.end().next_index());

        loop {
            for hole in self.lock().suspects.holes.values().flatten() {
                if hole.indexes.contains(&from) {
                    from = hole.indexes.end;
                }
            }

            let entries = self.read_entries(from..before, PART_BYTES).await.ok()?;
            if let Some(intact) = entries.iter().find(|entry| !entry.is_gap()) {
                return encode(std::iter::once(intact));
            }
            from = entries.last()?.index.next();
        }
    }

    /// The raw bytes of the entry at `index`, if a known hole consists of exactly that entry.
    async fn damaged_entry(self: &Arc<Self>, index: LogIndex) -> Option<Bytes> {
        let (first_index, bytes) = {
            let state = self.lock();
            let (first_index, holes) = state.suspects.holes.range(..=index).next_back()?;
            let hole = holes
                .iter()
                .find(|hole| hole.indexes == (index..index.next()))?;
            (*first_index, hole.bytes.clone())
        };

        let read = self.read_blocking(move |node, group| group.read_raw(node, first_index, bytes));
        read.await.ok()
    }

    /// Lists the state files. The first is the snapshot, at which a peer may start its log, or 0 for the log's origin.
    fn usable_states(&self) -> Bytes {
        let states = self.needed_states();
        let log = self.lock();

        let mut out = Vec::new();
        if log.start.id.is_none() {
            out.put_u64_le(0);
        }
        for (nth, at) in states.iter().enumerate() {
            if nth == 0 || !log.suspects.has(GroupFile::State(at.next_index())) {
                out.put_u64_le(at.next_index().0);
            }
        }
        out.into()
    }

    /// Reads a part of a file. The first part is served only if the whole file is intact.
    async fn file_part(self: &Arc<Self>, file: GroupFile, position: u64) -> Option<Reply> {
        if self.lock().suspects.has(file) {
            return None;
        }
        if position == 0 {
            let Ok(Some(check)) = self.check(file).await else {
                return None;
            };
            if !check.is_clean(LogIndex(0)) {
                self.suspect(file);
                return None;
            }
        }

        let read = self.read_blocking(move |node, group| {
            let path = node.group_dir(group.id).join(file.name());
            let mut reader = DiskReader::open(&*node.vfs, &path)?;
            let Some(left_bytes) = reader.len_bytes().checked_sub(position) else {
                return Ok(None);
            };

            let data = reader.read(position, left_bytes.min(PART_BYTES as u64) as usize);
            if reader.has_failed() {
                return Ok(None);
            }
            let is_last = data.len() as u64 == left_bytes;
            Ok(Some(Reply::Part { data, is_last }))
        });
        read.await.ok()?
    }
}

/// Encodes entries one after the other. Returns `None` if there are none.
fn encode<'a>(entries: impl Iterator<Item = &'a Entry>) -> Option<Bytes> {
    let mut out = Vec::new();
    for entry in entries {
        entry.encode_into(&mut out);
    }

    if out.is_empty() {
        None
    } else {
        Some(out.into())
    }
}
