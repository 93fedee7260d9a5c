//! Replaces a segment of the Raft log with a new file, which has its intact entries and those of the peers.
//!
//! Invariants:
//! - Only a closed segment is replaced, so the active one is closed first.
//! - If entries move within the file, neither an index file nor a checkpoint image still describes the old positions
//!   when the new file takes its place.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::{OpenMode, VfsFile};
use floe_model::LogIndex;
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryOutline};

use crate::background::checkpointer::CheckpointNeed;
use crate::background::queue::FileWork;
use crate::io_failure::IoFailure;
use crate::log::healing::check::Contents;
use crate::log::healing::entries::Lack;
use crate::log::healing::healer::Healer;
use crate::log::healing::remains::Remains;
use crate::log::healing::suspects::GroupFile;
use crate::log::state::LogState;
use crate::segment::disk_reader::DiskReader;
use crate::segment::format::{FileKind, HEALING_NAME, encode_header, file_name};
use crate::segment::list::SegmentMeta;
use crate::segment::survey::{Hole, Piece, Survey};
use crate::shared::Node;
use crate::{CompactionError, LogKind, StoreError};

/// The size of one synced write. A larger sync would delay the journal writes that producers wait for.
pub(super) const WRITE_BYTES: usize = 256 << 10;
const POLL: Duration = Duration::from_millis(20);
/// How often the background worker is polled before the attempt is given up.
const POLLS_MAX: u32 = 500;

/// The new file of a segment.
pub(super) struct NewSegment {
    file: Arc<dyn VfsFile>,
    pub(super) contents: Contents,
    unwritten: Vec<u8>,
    /// Whether any entry has another position than in the old file.
    has_moved: bool,
}

impl NewSegment {
    pub(super) fn push(&mut self, entry: &Entry) {
        self.contents.add_entry(entry);
        entry.encode_into(&mut self.unwritten);
    }

    /// Keeps `hole` with the bytes `raw`. A survey expects a hole to be as long as a header at least.
    fn push_hole(&mut self, hole: Hole, raw: &[u8]) {
        let start = self.contents.meta.len_bytes;
        let len_bytes = raw.len().max(ENTRY_HEADER_BYTES);

        let end = self.unwritten.len() + len_bytes;
        self.unwritten.extend_from_slice(raw);
        self.unwritten.resize(end, 0);

        self.contents.add_hole(Hole {
            bytes: start..start + len_bytes as u64,
            ..hole
        });
    }
}

/// The rest of `hole` after its first `entries`.
pub(super) fn after(hole: &Hole, entries: &[Entry]) -> Hole {
    let Some(last) = entries.last() else {
        return hole.clone();
    };

    let size_bytes: usize = entries.iter().map(Entry::encoded_len).sum();
    Hole {
        indexes: last.index.next()..hole.indexes.end,
        offsets: last.next_offset()..hole.offsets.end,
        bytes: hole.bytes.end.min(hole.bytes.start + size_bytes as u64)..hole.bytes.end,
    }
}

impl Healer<'_> {
    /// Waits until the background worker has made `holds` true.
    async fn wait_for(
        &self,
        mut holds: impl FnMut(&mut LogState) -> bool,
    ) -> Result<(), CompactionError> {
        for _ in 0..POLLS_MAX {
            if holds(&mut self.group.lock()) {
                return Ok(());
            }
            let need = CheckpointNeed::Group(self.group.id);
            self.node.work.want_checkpoint_for(need);
            tokio::time::sleep(POLL).await;
        }
        Err(CompactionError::Superseded)
    }

    /// Closes the segment if it is the active one. Also returns whether this call closed it.
    async fn close(&self, first_index: LogIndex) -> Result<(SegmentMeta, bool), CompactionError> {
        let is_closed = |state: &LogState| {
            let segment = state.segments.by_index(first_index);
            segment.is_none_or(|segment| segment.sealed)
        };

        let is_rolled;
        let must_queue;
        {
            let mut state = self.group.lock();
            is_rolled = !is_closed(&state) && state.segments.rolls.is_empty();
            if is_rolled {
                state.roll(None);
            }
            must_queue = state.enter_write_queue();
        }
        if must_queue {
            let now = self.node.clock.now();
            self.node.work.push_dirty(self.group.clone(), now);
        }

        self.wait_for(|state| is_closed(state)).await?;
        let meta = self.group.segment_at(first_index);
        Ok((meta.ok_or(CompactionError::Superseded)?, is_rolled))
    }

    /// Waits until the checkpoint image no longer describes the closed segment `meta` as the active one.
    async fn leave_checkpoint(&self, meta: &SegmentMeta) -> Result<(), CompactionError> {
        self.wait_for(|state| state.synced.next_index() >= meta.end.next_index())
            .await?;

        let first_index = meta.first.next_index();
        self.group
            .lock()
            .synced_growing
            .take_if(|growing| growing.first_index == first_index);

        // The checkpoint that ends next may have captured its image already.
        let checkpoints = || self.node.counters.checkpoints.load(Ordering::Relaxed);
        let awaited = checkpoints() + 2;
        self.wait_for(|_| checkpoints() >= awaited).await
    }

    /// Writes the segment anew, with what the peers have of its holes and with the runs of `gaps` replaced.
    pub(super) async fn rewrite(
        &mut self,
        first_index: LogIndex,
        gaps: &[Hole],
    ) -> Result<(), CompactionError> {
        self.check_space_for_copy(first_index).await?;
        let (meta, is_rolled) = self.close(first_index).await?;

        let copied = match self.copy(&meta, gaps).await {
            Ok(copy) => self.replace(&meta, copy).await,
            Err(error) => Err(error),
        };
        if copied.is_err() {
            let removed = self
                .group
                .change_directory(|_, node, dir| remove(node, &dir.join(HEALING_NAME)));
            // The next attempt or the next startup removes the file otherwise.
            drop(removed.await);
        }

        if is_rolled && self.group.kind == LogKind::Data {
            self.group.lock().suspects.state_due = Some(meta.end);
        }
        copied
    }

    /// Fails if the disk is known to lack the space for a second file of the segment.
    async fn check_space_for_copy(&self, first_index: LogIndex) -> Result<(), CompactionError> {
        let len_bytes = self
            .group
            .segment_at(first_index)
            .map_or(0, |meta| meta.len_bytes);
        // Half of the reserve is left for the entries that have already been accepted.
        let needed_bytes = len_bytes + self.node.config.disk_reserve_bytes / 2;

        let free = self
            .group
            .read_blocking(|node, _| node.vfs.available_bytes(&node.config.dir));
        if free.await.is_ok_and(|free_bytes| free_bytes < needed_bytes) {
            return Err(StoreError::Full.into());
        }
        Ok(())
    }

    /// Writes and syncs the new file of the segment `meta`, under a temporary name.
    async fn copy(
        &mut self,
        meta: &SegmentMeta,
        gaps: &[Hole],
    ) -> Result<NewSegment, CompactionError> {
        let first_index = meta.first.next_index();
        let created = self.group.change_directory(|_, node, dir| {
            let path = dir.join(HEALING_NAME);
            remove(node, &path)?;
            let file = node.vfs.open(&path, OpenMode::CREATE);
            file.map_err(|error| IoFailure::write(&path, error))
        });

        let mut copy = NewSegment {
            file: created.await?,
            contents: Contents::new(meta),
            unwritten: encode_header(self.group.id, &meta.first).to_vec(),
            has_moved: !gaps.is_empty(),
        };

        let opened = self.group.read_blocking(move |node, group| {
            let name = file_name(first_index, FileKind::Log);
            DiskReader::open(&*node.vfs, &node.group_dir(group.id).join(name))
        });
        let mut survey = Survey::new(opened.await?, &meta.first, &meta.end, meta.len_bytes);

        loop {
            let read = self
                .group
                .read_blocking(move |_, _| Ok((next_pieces(&mut survey), survey)));
            let (pieces, advanced) = read.await?;
            survey = advanced;
            if pieces.is_empty() {
                break;
            }

            for piece in pieces {
                self.copy_piece(&mut copy, piece, gaps).await?;
            }
            self.write(&mut copy, WRITE_BYTES).await?;
        }

        self.write(&mut copy, 1).await?;
        copy.has_moved |= copy.contents.meta.len_bytes != meta.len_bytes;
        Ok(copy)
    }

    /// Copies an intact entry, or fills a hole or one of the runs of `gaps` from the peers.
    async fn copy_piece(
        &mut self,
        copy: &mut NewSegment,
        piece: Piece,
        gaps: &[Hole],
    ) -> Result<(), CompactionError> {
        match piece {
            Piece::Entry(entry, position) => {
                match gaps.iter().find(|run| run.indexes.contains(&entry.index)) {
                    Some(run) if run.indexes.start == entry.index => {
                        self.fill(copy, run, Lack::Gaps).await?
                    }
                    // The whole run was replaced at its first entry.
                    Some(_) => {}
                    None => {
                        copy.has_moved |= position != copy.contents.meta.len_bytes;
                        copy.push(&entry);
                    }
                }
            }
            Piece::Hole(hole) => {
                let overlaps = |run: &Hole| {
                    run.indexes.start < hole.indexes.end && hole.indexes.start < run.indexes.end
                };
                if gaps.iter().any(overlaps) {
                    // The damage is newer than the check, so the next attempt must check again.
                    self.group
                        .suspect(GroupFile::Segment(copy.contents.meta.first.next_index()));
                    return Err(CompactionError::Superseded);
                }
                self.fill(copy, &hole, Lack::Unreadable).await?;
            }
        }
        Ok(())
    }

    /// Adds the entries of `hole` that the peers have, and keeps the others as holes.
    async fn fill(
        &mut self,
        copy: &mut NewSegment,
        hole: &Hole,
        lack: Lack,
    ) -> Result<(), CompactionError> {
        let first_index = copy.contents.meta.first.next_index();
        let Some(mut rest) = self.needed_part(hole) else {
            copy.push_hole(hole.clone(), &[]);
            return Ok(());
        };

        if rest != *hole {
            let purged = Hole {
                indexes: hole.indexes.start..rest.indexes.start,
                offsets: hole.offsets.start..rest.offsets.start,
                bytes: hole.bytes.clone(),
            };
            match lack {
                Lack::Unreadable => copy.push_hole(purged, &[]),
                // The file has no hole so far, and one would count as damage after every restart.
                Lack::Gaps => self.write_gaps(copy, &purged, &Remains::default()).await?,
            }
        }

        while !rest.indexes.is_empty() {
            if let Some(entries) = self.fetch_entries(first_index, &rest, lack).await {
                for entry in &entries {
                    copy.push(entry);
                }
                rest = after(&rest, &entries);
                self.write(copy, WRITE_BYTES).await?;
            } else if lack == Lack::Gaps {
                rest = self.keep_gaps(copy, rest).await?;
            } else {
                match self.keep_unreadable(copy, rest).await? {
                    Some(later) => rest = later,
                    None => break,
                }
            }
        }
        Ok(())
    }

    /// Keeps the first entries of `hole`, which no peer has, as a hole. Returns the rest if a peer has a later entry.
    async fn keep_unreadable(
        &mut self,
        copy: &mut NewSegment,
        mut hole: Hole,
    ) -> Result<Option<Hole>, CompactionError> {
        let first_index = copy.contents.meta.first.next_index();
        let later = self
            .fetchable_part(first_index, &hole, Lack::Unreadable)
            .await;

        // The damaged bytes may yet be combined with those of a peer, or salvaged by a repair.
        let bytes = hole.bytes.clone();
        let raw = self
            .group
            .read_blocking(move |node, group| group.read_raw(node, first_index, bytes))
            .await?;

        let Some(mut later) = later else {
            copy.push_hole(hole, &raw);
            return Ok(None);
        };
        hole.indexes.end = later.indexes.start;
        hole.offsets.end = later.offsets.start;

        // The header of a single entry may still show where that entry ends.
        let is_one_entry = hole.indexes.start.next() == hole.indexes.end;
        let len_bytes = match EntryOutline::read(&raw) {
            Ok(outline) if is_one_entry => outline.size_bytes.min(raw.len()),
            _ => raw.len(),
        };

        copy.push_hole(hole, &raw[..len_bytes]);
        later.bytes.start += len_bytes as u64;
        Ok(Some(later))
    }

    /// Writes and syncs the unwritten bytes if there are at least `min_bytes`.
    pub(super) async fn write(
        &self,
        copy: &mut NewSegment,
        min_bytes: usize,
    ) -> Result<(), CompactionError> {
        if copy.unwritten.len() < min_bytes {
            return Ok(());
        }

        let file = copy.file.clone();
        let bytes = std::mem::take(&mut copy.unwritten);
        let position = copy.contents.meta.len_bytes - bytes.len() as u64;
        let path = self.node.group_dir(self.group.id).join(HEALING_NAME);

        let written = self.group.run_blocking(move |_| {
            file.write_at(&bytes, position)
                .map_err(|error| IoFailure::write(&path, error))?;
            file.sync_data()
                .map_err(|error| IoFailure::sync(&path, error))?;
            file.evict_from_cache(position..position + bytes.len() as u64);
            Ok(())
        });
        written.await
    }

    /// Puts the synced `copy` in the place of the segment `meta`.
    async fn replace(&self, meta: &SegmentMeta, copy: NewSegment) -> Result<(), CompactionError> {
        if copy.has_moved {
            self.leave_checkpoint(meta).await?;
        }

        let first_index = meta.first.next_index();
        let contents = copy.contents;
        let has_moved = copy.has_moved;
        let replaced = self.group.change_directory(move |group, node, dir| {
            let sync_dir = || {
                node.vfs
                    .sync_dir(dir)
                    .map_err(|error| IoFailure::sync(dir, error))
            };
            let new = dir.join(HEALING_NAME);
            let path = dir.join(file_name(first_index, FileKind::Log));
            if group.segment_at(first_index).is_none() {
                return remove(node, &new);
            }

            if has_moved {
                remove(node, &dir.join(file_name(first_index, FileKind::Index)))?;
                sync_dir()?;
            }

            // No read may see the new file with the positions of the old one.
            let no_reads = group.segment_reads.write();
            let renamed = node.vfs.rename(&new, &path);
            renamed.map_err(|error| IoFailure::write(&path, error))?;
            node.cache.forget((group.id, first_index));

            note_replaced(&mut group.lock(), first_index, contents);
            drop(no_reads);

            // A purge may have removed the old file just before the new one got its name.
            node.work.push_files(FileWork::Clean(group.clone()));
            sync_dir()
        });
        replaced.await
    }
}

/// Describes the new file of a segment in the log's state. The file stays suspect until it has been read back.
fn note_replaced(state: &mut LogState, first_index: LogIndex, contents: Contents) {
    state.suspects.rewrites += 1;
    state.suspects.add(GroupFile::Segment(first_index));
    state.suspects.holes.insert(first_index, contents.holes);

    if let Some(segment) = state.segments.starting_at(first_index) {
        segment.len_bytes = contents.meta.len_bytes;
        segment.control_bytes = contents.meta.control_bytes;
        segment.max_timestamp_ms = segment.max_timestamp_ms.max(contents.meta.max_timestamp_ms);
        segment.index = contents.meta.index;
    }
}

/// The next pieces of a survey, of about one write.
fn next_pieces(survey: &mut Survey) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut size_bytes = 0;

    while size_bytes < WRITE_BYTES
        && let Some(piece) = survey.next()
    {
        size_bytes += match &piece {
            Piece::Entry(entry, _) => entry.encoded_len(),
            Piece::Hole(_) => WRITE_BYTES,
        };
        pieces.push(piece);
    }
    pieces
}

/// Removes a file if it exists.
pub(super) fn remove(node: &Node, path: &Path) -> Result<(), IoFailure> {
    match node.vfs.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(IoFailure::write(path, error)),
        _ => Ok(()),
    }
}
