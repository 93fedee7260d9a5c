//! Puts a store together again from its directory: image, journal, partition segments.
//!
//! Order: the newest valid image; the journal from where the image says, frame by frame; then
//! group by group its partition segments and, behind them, the entries that only the journal has,
//! which come back to memory. Nothing is written but cuts of unsynced rests and, over itself, what
//! only the page cache may have, so a crash in recovery repeats it. Damage is recorded on the
//! groups it may concern and never cut away.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{OpenMode, Vfs};
use floe_model::{LogIndex, RaftGroupId};

use crate::background::checkpoint_image::{CheckpointImage, ImageError};
use crate::background::checkpointer::image_path;
use crate::background::file_removal::leftover;
use crate::crash_recovery::group::{SlotFiles, recover_group, unsynced_files};
use crate::crash_recovery::journal_scan::{
    JournalFile, ListError, ScanItem, in_order, list_files, read_direct, scan_segment,
};
use crate::crash_recovery::replay::{Locator, Replay};
use crate::crash_recovery::segments::RecoveryMode;
use crate::crash_recovery::write_back::keep;
use crate::log::state::LogState;
use crate::node_meta::NodeMeta;
use crate::shared::{group_dir, groups_dir, journal_dir};
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file::open_for_writing;
use crate::wal::file_header::SegmentHeader;
use crate::wal::frame::FrameKind;
use crate::wal::space::{FreeSegment, SealedSegment};
use crate::wal::writer::JournalEnd;
use crate::{Damage, JOURNAL_VERSION, LogKind, OpenError};

/// A group as recovered.
pub(crate) struct RecoveredRaftGroup {
    pub(crate) id: RaftGroupId,
    pub(crate) kind: LogKind,
    pub(crate) meta: Bytes,
    pub(crate) state: LogState,
    /// Files of it that the first checkpoint must sync.
    pub(crate) unsynced: Vec<String>,
}

/// A store as recovered.
pub(crate) struct RecoveredStore {
    pub(crate) groups: Vec<RecoveredRaftGroup>,
    pub(crate) deleted: Vec<RaftGroupId>,
    /// Deleted groups of which there still are files.
    pub(crate) leftover: Vec<RaftGroupId>,
    pub(crate) lost: BTreeMap<RaftGroupId, Damage>,
    pub(crate) end: JournalEnd,
    pub(crate) sealed: VecDeque<SealedSegment>,
    pub(crate) free: VecDeque<FreeSegment>,
    pub(crate) next_slot: u32,
    pub(crate) generation: u64,
    pub(crate) scan_from_seq: u64,
}

/// What the journal holds, before any group is put together.
pub(crate) struct JournalReplay {
    pub(crate) replay: Replay,
    pub(crate) files: Vec<JournalFile>,
    pub(crate) end: JournalEnd,
    /// The first segment that must be there and is not.
    pub(crate) missing: Option<u64>,
    pub(crate) generation: u64,
    /// The image of that generation as it was read.
    image_bytes: Bytes,
    pub(crate) scan_from_seq: u64,
    /// For each live segment the highest index of each group in it.
    entries: BTreeMap<u64, BTreeMap<RaftGroupId, LogIndex>>,
}

/// Recovers the directory.
pub(crate) fn recover(
    vfs: &dyn Vfs,
    dir: &Path,
    meta: &NodeMeta,
    segment_bytes: u64,
    mode: RecoveryMode,
) -> Result<RecoveredStore, OpenError> {
    let mut journal = replay_journal(vfs, dir, meta, mode)?;
    // Votes may be gone with it, so no group here can take part in anything. A repair goes on from
    // the image; without one even the groups are forgotten.
    let is_given_up = mode == RecoveryMode::AcceptLoss && journal.generation > 0;
    if let Some(seg_seq) = journal.missing.filter(|_| !is_given_up) {
        return Err(OpenError::Damaged {
            path: journal_dir(dir),
            damage: Damage::JournalGap { seg_seq },
        });
    }
    make_durable(vfs, dir, &journal)?;
    let mut slots = SlotFiles {
        vfs,
        paths: journal
            .files
            .iter()
            .map(|file| (file.slot, file.path.clone()))
            .collect(),
        open: BTreeMap::new(),
    };
    let mut groups = Vec::new();
    for (id, replay) in std::mem::take(&mut journal.replay.groups) {
        let path = group_dir(dir, id);
        let state = recover_group(vfs, &path, &replay, &mut slots, mode)?;
        groups.push(RecoveredRaftGroup {
            id,
            kind: replay.image.kind,
            meta: replay.image.meta,
            unsynced: unsynced_files(&state),
            state,
        });
    }
    let next_slot = journal
        .files
        .iter()
        .map(|file| file.slot + 1)
        .max()
        .unwrap_or(0);
    let (sealed, free) = sort_files(vfs, &mut journal, segment_bytes)?;
    let leftover = leftover(vfs, dir, &journal.replay);
    Ok(RecoveredStore {
        groups,
        leftover: leftover.map_err(|source| OpenError::io(groups_dir(dir), source))?,
        deleted: journal.replay.deleted.into_iter().collect(),
        lost: journal.replay.lost,
        end: journal.end,
        sealed,
        free,
        next_slot,
        generation: journal.generation,
        scan_from_seq: journal.scan_from_seq,
    })
}

/// Reads image and journal. Changes no content.
pub(crate) fn replay_journal(
    vfs: &dyn Vfs,
    dir: &Path,
    meta: &NodeMeta,
    mode: RecoveryMode,
) -> Result<JournalReplay, OpenError> {
    let (image, image_bytes) = newest_image(vfs, dir)?;
    let (generation, image_seq) = (image.generation, image.scan_from_seq.max(1));
    let node_uuid = meta.identity.node_uuid;
    let listed = list_files(vfs, &journal_dir(dir), node_uuid, image_seq);
    let files = listed.map_err(|error| match error {
        ListError::Io(path, error) => OpenError::io(path, error),
        ListError::Newer(path, found) => OpenError::NewerFormat {
            path,
            found,
            supported: JOURNAL_VERSION,
        },
    })?;
    let mut journal = JournalReplay {
        replay: Replay::new(image),
        files: Vec::new(),
        end: JournalEnd {
            next_seg_seq: image_seq,
            lsn: 0,
            prev_bundle_crc: 0,
        },
        missing: None,
        generation,
        image_bytes,
        scan_from_seq: image_seq,
        entries: BTreeMap::new(),
    };
    let live = in_order(&files);
    let mut prev_crc = None;
    for (place, (file, header)) in live.iter().enumerate() {
        if header.seg_seq > journal.end.next_seg_seq {
            journal.lose_segment();
            prev_crc = None;
        }
        let next = live.get(place + 1).map(|(_, next)| next);
        let next = next.filter(|next| next.seg_seq == header.seg_seq + 1);
        let next_lsn = next.map(|next| next.first_lsn);
        let bytes = read_segment(vfs, file, mode);
        let bytes = bytes.map_err(|error| OpenError::io(&file.path, error))?;
        prev_crc = journal.take_segment(bytes.as_slice(), file, header, next_lsn, prev_crc);
    }
    if journal.end.next_seg_seq <= u64::from(meta.journal_seq) {
        journal.lose_segment();
    }
    journal.files = files;
    Ok(journal)
}

impl JournalReplay {
    /// The next segment is not there: any group may have lost frames.
    fn lose_segment(&mut self) {
        let seg_seq = self.end.next_seg_seq;
        self.missing.get_or_insert(seg_seq);
        self.replay.damage_all(Damage::JournalGap { seg_seq });
    }

    /// Replays one segment and returns the CRC of its last bundle.
    fn take_segment(
        &mut self,
        bytes: &[u8],
        file: &JournalFile,
        header: &SegmentHeader,
        next_lsn: Option<u64>,
        prev_crc: Option<u32>,
    ) -> Option<u32> {
        let highest = self.entries.entry(header.seg_seq).or_default();
        let replay = &mut self.replay;
        let take = |found: ScanItem<'_>| match found {
            ScanItem::Frame(frame, payload, position) => {
                let locator = Locator {
                    slot: file.slot,
                    seg_seq: header.seg_seq,
                    position,
                    len: frame.len,
                };
                if frame.kind == FrameKind::Append {
                    let highest = highest.entry(frame.group).or_default();
                    *highest = frame.id.index.max(*highest);
                }
                replay.frame(frame, payload, locator);
            }
            ScanItem::DamagedFrame(frame, damage) => replay.damage(frame.group, damage),
            ScanItem::DamagedStretch(damage) => replay.damage_all(damage),
        };
        let scanned = scan_segment(bytes, header, next_lsn, prev_crc, take);
        self.end = JournalEnd {
            next_seg_seq: header.seg_seq + 1,
            lsn: scanned.lsn,
            prev_bundle_crc: scanned.last_crc.unwrap_or_default(),
        };
        scanned.last_crc
    }
}

/// The bytes of a live segment. Where journal writes go through the page cache, a recovery that may
/// write has them on the disk before it believes them.
fn read_segment(
    vfs: &dyn Vfs,
    file: &JournalFile,
    mode: RecoveryMode,
) -> io::Result<AlignedBuffer> {
    let mut bytes = read_direct(vfs, &file.path)?;
    if mode == RecoveryMode::Look {
        return Ok(bytes);
    }
    let (opened, direct) = open_for_writing(vfs, &file.path)?;
    if !direct {
        // Recovery already relies on the start as first read, and the page cache may have dropped it since.
        bytes.pad_to(bytes.len().max(file.start.len()));
        bytes.bytes_from(0)[..file.start.len()].copy_from_slice(&file.start);
        keep(&*opened, bytes.as_slice())?;
    }
    Ok(bytes)
}

/// The image that counts and its bytes.
fn newest_image(vfs: &dyn Vfs, dir: &Path) -> Result<(CheckpointImage, Bytes), OpenError> {
    let mut newest = CheckpointImage::default();
    let mut newest_bytes = Bytes::new();
    for generation in 0..2 {
        let path = image_path(dir, generation);
        let bytes = match crate::segment::state_file::read_whole(vfs, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(OpenError::io(path, error)),
        };
        match CheckpointImage::decode(&bytes) {
            Ok(image) if image.generation >= newest.generation => {
                (newest, newest_bytes) = (image, bytes);
            }
            // Torn or older: the other one counts.
            Ok(_) | Err(ImageError::Damaged) => {}
            Err(ImageError::Newer(found)) => {
                return Err(OpenError::NewerFormat {
                    path,
                    found,
                    supported: 1,
                });
            }
        }
    }
    Ok((newest, newest_bytes))
}

/// Syncs what was read and will be relied on. After the mere death of a process the page cache may
/// show writes whose sync never came or failed; a power cut later must not take them back. Buffered
/// journal segments were written again when they were read.
fn make_durable(vfs: &dyn Vfs, dir: &Path, journal: &JournalReplay) -> Result<(), OpenError> {
    if journal.generation > 0 {
        let path = image_path(dir, journal.generation);
        let file = vfs.open(&path, OpenMode::WRITE);
        let kept = file.and_then(|file| keep(&*file, &journal.image_bytes));
        kept.map_err(|error| OpenError::io(path, error))?;
    }
    for JournalFile { path, .. } in journal.files.iter().filter(|file| file.header.is_some()) {
        let synced = open_for_writing(vfs, path).and_then(|(file, _)| file.sync_data());
        synced.map_err(|error| OpenError::io(path, error))?;
    }
    for dir in [dir.to_owned(), journal_dir(dir), groups_dir(dir)] {
        let synced = vfs.sync_dir(&dir);
        synced.map_err(|error| OpenError::io(dir, error))?;
    }
    Ok(())
}

/// Sorts the journal files into those with live frames and those to be overwritten.
fn sort_files(
    vfs: &dyn Vfs,
    journal: &mut JournalReplay,
    segment_bytes: u64,
) -> Result<(VecDeque<SealedSegment>, VecDeque<FreeSegment>), OpenError> {
    let mut sealed = BTreeMap::new();
    let mut free = VecDeque::new();
    for file in &journal.files {
        let whole = file.len_bytes == segment_bytes;
        if file.header.is_none() && !whole {
            let removed = vfs.remove_file(&file.path);
            removed.map_err(|error| OpenError::io(&file.path, error))?;
            continue;
        }
        let opened = open_for_writing(vfs, &file.path);
        let (opened, direct) = opened.map_err(|error| OpenError::io(&file.path, error))?;
        let segment = FreeSegment {
            slot: file.slot,
            file: opened,
            direct,
            prewritten: whole,
        };
        match file.header {
            Some(header) => {
                let entries = journal.entries.remove(&header.seg_seq).unwrap_or_default();
                let segment = SealedSegment {
                    seg_seq: header.seg_seq,
                    segment,
                    entries: Arc::new(entries),
                };
                sealed.insert(header.seg_seq, segment);
            }
            None => free.push_back(segment),
        }
    }
    Ok((sealed.into_values().collect(), free))
}
