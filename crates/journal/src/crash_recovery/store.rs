//! Recovers a node's whole storage from its last checkpoint, its journal and its partition
//! segments.
//!
//! Recovery loads the newest valid checkpoint file (the image), which names the journal segment at which replay
//! starts. After replaying the journal, recovery validates each Raft group's partition segments. Entries that exist
//! only in the journal are loaded into memory, or written to their segments if they are many.
//!
//! Invariants:
//! - Recovery can be repeated after a crash. It discards only unsynced or obsolete data, and
//!   rewrites data that may exist only in the page cache.
//! - Damage is recorded on every group that it may affect, and is never silently truncated.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{OpenMode, Vfs};
use floe_model::{LogIndex, RaftGroupId};
use parking_lot::Mutex;

use crate::background::checkpoint_image::{self, CheckpointImage, ImageError};
use crate::background::file_removal::leftover;
use crate::background::image_file::image_path;
use crate::crash_recovery::group::{GroupOptions, SlotFiles, recover_group, unsynced_files};
use crate::crash_recovery::journal_scan::{
    JournalFile, ListError, ScanItem, in_order, list_files, read_file, scan_segment,
};
use crate::crash_recovery::replay::{Locator, Replay};
use crate::crash_recovery::segments::RecoveryMode;
use crate::crash_recovery::spill::should_spill;
use crate::crash_recovery::write_back::rewrite_and_sync;
use crate::log::deleted::DeletedGroups;
use crate::log::state::LogState;
use crate::node_meta::{JournalExtent, NodeMeta};
use crate::repair::read_marks;
use crate::segment::descriptors::Descriptors;
use crate::shared::{group_dir, groups_dir, journal_dir};
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file::open_for_writing;
use crate::wal::file_header::{JOURNAL_BLOCK_BYTES, SegmentHeader};
use crate::wal::frame::{FrameKind, header_crc};
use crate::wal::position::JournalPosition;
use crate::wal::space::{FreeSegment, SealedSegment};
use crate::wal::writer::JournalEnd;
use crate::{Damage, JOURNAL_VERSION, JournalConfig, LogKind, OpenError};

/// A group as recovered.
pub(crate) struct RecoveredRaftGroup {
    pub(crate) id: RaftGroupId,
    pub(crate) kind: LogKind,
    pub(crate) meta: Bytes,
    pub(crate) state: LogState,
    /// The Raft group's files that may be unsynced. The first checkpoint after startup must sync them.
    pub(crate) unsynced: Vec<String>,
}

/// A store as recovered.
pub(crate) struct RecoveredStore {
    pub(crate) groups: Vec<RecoveredRaftGroup>,
    /// Counts the files that the groups hold until their first sync.
    pub(crate) descriptors: Descriptors,
    pub(crate) deleted: DeletedGroups,
    pub(crate) covered: JournalPosition,
    /// Deleted groups whose files are still on disk.
    pub(crate) leftover: Vec<RaftGroupId>,
    pub(crate) lost: BTreeMap<RaftGroupId, Damage>,
    pub(crate) end: JournalEnd,
    pub(crate) sealed: VecDeque<SealedSegment>,
    pub(crate) free: VecDeque<FreeSegment>,
    pub(crate) next_slot: u32,
    pub(crate) generation: u64,
    pub(crate) scan_from_seq: u64,
}

/// The result of replaying the journal, before the individual groups are recovered.
pub(crate) struct JournalReplay {
    pub(crate) replay: Replay,
    pub(crate) files: Vec<JournalFile>,
    pub(crate) end: JournalEnd,
    /// The sequence number of the first missing journal segment.
    pub(crate) missing: Option<u64>,
    pub(crate) generation: u64,
    /// The raw bytes of the checkpoint file that recovery loaded.
    image_bytes: Bytes,
    pub(crate) scan_from_seq: u64,
    /// For each journal segment in use (by sequence number), the highest entry index of each Raft group in it.
    entries: BTreeMap<u64, BTreeMap<RaftGroupId, LogIndex>>,
}

/// Recovers the directory.
pub(crate) fn recover(
    vfs: &dyn Vfs,
    config: &JournalConfig,
    meta: &NodeMeta,
    mode: RecoveryMode,
) -> Result<RecoveredStore, OpenError> {
    let dir = &config.dir;
    let mut journal = replay_journal(vfs, dir, meta, mode)?;

    // A missing journal segment may have held Raft votes, so it is unsafe to run any group. Only a repair
    // (`AcceptLoss`) may continue, and only if a checkpoint exists. Without a checkpoint, even the list of groups
    // is lost.
    let accepts_missing_segments = mode == RecoveryMode::AcceptLoss && journal.generation > 0;
    if !accepts_missing_segments {
        journal.check_complete(dir)?;
    }
    make_durable(vfs, dir, &journal)?;

    // A damaged segment has to be freed, and a repair frees all of them.
    let is_repair = mode == RecoveryMode::AcceptLoss;
    if journal.replay.has_damage || is_repair {
        journal.end.resumable_bytes = None;
    }

    let descriptors = Descriptors::new(config.segment_files_open);
    let options = GroupOptions {
        mode,
        spills: !is_repair && should_spill(vfs, config, &journal.replay),
        may_suspend: mode == RecoveryMode::Healing,
        descriptors: &descriptors,
    };
    let groups = recover_groups(vfs, dir, &mut journal, options)?;

    let next_slot = journal
        .files
        .iter()
        .map(|file| file.slot + 1)
        .max()
        .unwrap_or(0);
    let (sealed, free) = sort_files(vfs, &mut journal, config.journal_segment_bytes)?;
    let leftover = leftover(vfs, dir, &journal.replay)
        .map_err(|source| OpenError::io(groups_dir(dir), source))?;

    Ok(RecoveredStore {
        groups,
        descriptors,
        leftover,
        deleted: journal.replay.deleted,
        covered: journal.replay.covered,
        lost: journal.replay.lost,
        end: journal.end,
        sealed,
        free,
        next_slot,
        generation: journal.generation,
        scan_from_seq: journal.scan_from_seq,
    })
}

/// Recovers all groups. Their segments may have bypassed the page cache, so several groups are read at a time.
fn recover_groups(
    vfs: &dyn Vfs,
    dir: &Path,
    journal: &mut JournalReplay,
    options: GroupOptions<'_>,
) -> Result<Vec<RecoveredRaftGroup>, OpenError> {
    let replays: Vec<_> = std::mem::take(&mut journal.replay.groups)
        .into_iter()
        .collect();
    let slots = SlotFiles::new(vfs, &journal.files);

    let marks = read_marks(vfs, dir, replays.iter().map(|(id, _)| *id).collect());

    let states = Mutex::new(BTreeMap::new());
    vfs.run_overlapped(replays.len(), &|nth| {
        let (id, replay) = &replays[nth];
        // A repair leaves it to the running node to ask its peers, unless the journal has lost frames of the log.
        let is_left_to_peers =
            marks.contains_key(id) && matches!(replay.damage, None | Some(Damage::Recorded));
        let options = GroupOptions {
            may_suspend: options.may_suspend || is_left_to_peers,
            ..options
        };

        let state = recover_group(vfs, &group_dir(dir, *id), replay, &slots, options);
        states.lock().insert(nth, state);
    });

    let mut groups = Vec::new();
    for ((id, replay), state) in replays.into_iter().zip(states.into_inner().into_values()) {
        let state = state?;
        groups.push(RecoveredRaftGroup {
            id,
            kind: replay.image.kind,
            meta: replay.image.meta,
            unsynced: unsynced_files(&state),
            state,
        });
    }
    Ok(groups)
}

/// Loads the last checkpoint and replays the journal on top of it. Does not change the contents of any file.
pub(crate) fn replay_journal(
    vfs: &dyn Vfs,
    dir: &Path,
    meta: &NodeMeta,
    mode: RecoveryMode,
) -> Result<JournalReplay, OpenError> {
    let (image, image_bytes) = newest_image(vfs, dir)?;
    let generation = image.generation;
    let image_seq = image.scan_from_seq.max(1);
    let meta = meta.reaching(image.covered);

    let listed = list_files(vfs, &journal_dir(dir), meta.identity.node_uuid, image_seq);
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
            resumable_bytes: None,
        },
        missing: None,
        generation,
        image_bytes,
        scan_from_seq: image_seq,
        entries: BTreeMap::new(),
    };

    let live = in_order(&files);
    let mut prev_crc = None;
    // All segments share one buffer, because touching new memory takes longer than reading into it.
    let mut bytes = AlignedBuffer::default();
    for (nth, (file, header)) in live.iter().enumerate() {
        if header.seg_seq > journal.end.next_seg_seq {
            journal.lose_segment();
            prev_crc = None;
        }

        let obsolete_bytes = journal.obsolete_bytes(header.seg_seq);
        read_segment(vfs, file, mode, obsolete_bytes, &mut bytes)
            .map_err(|error| OpenError::io(&file.path, error))?;

        // The following segment, or `node.meta`, shows how far this one must reach.
        let next_lsn = match live.get(nth + 1) {
            Some((_, next)) if next.seg_seq == header.seg_seq + 1 => Some(next.first_lsn),
            _ => None,
        };
        let extent = if header.seg_seq == u64::from(meta.journal_seq) {
            meta.journal_extent
        } else {
            JournalExtent::default()
        };
        prev_crc =
            journal.replay_segment(bytes.as_slice(), file, header, next_lsn, extent, prev_crc);
    }

    if journal.end.next_seg_seq <= u64::from(meta.journal_seq) {
        journal.lose_segment();
    }
    journal
        .replay
        .end_at(JournalPosition::new(journal.end.next_seg_seq, 0));
    journal.files = files;
    Ok(journal)
}

impl JournalReplay {
    /// Fails if a segment of the journal in the data directory `dir` is missing.
    pub(crate) fn check_complete(&self, dir: &Path) -> Result<(), OpenError> {
        match self.missing {
            Some(seg_seq) => Err(OpenError::Damaged {
                path: journal_dir(dir),
                damage: Damage::JournalGap { seg_seq },
            }),
            None => Ok(()),
        }
    }

    /// How many bytes at the start of a segment no group needs.
    fn obsolete_bytes(&self, seg_seq: u64) -> u64 {
        let start = self.replay.start();
        match seg_seq.cmp(&start.seg_seq) {
            Ordering::Less => u64::MAX,
            Ordering::Equal => start.offset_bytes,
            Ordering::Greater => 0,
        }
    }

    /// Records that the next journal segment is missing, and marks all groups as damaged.
    fn lose_segment(&mut self) {
        let seg_seq = self.end.next_seg_seq;
        self.missing.get_or_insert(seg_seq);
        self.replay.damage_all(Damage::JournalGap { seg_seq });
    }

    /// Replays one journal segment, and returns the CRC of the segment's last bundle.
    fn replay_segment(
        &mut self,
        bytes: &[u8],
        file: &JournalFile,
        header: &SegmentHeader,
        next_lsn: Option<u64>,
        extent: JournalExtent,
        prev_crc: Option<u32>,
    ) -> Option<u32> {
        let highest = self.entries.entry(header.seg_seq).or_default();
        let replay = &mut self.replay;
        let at = |offset_bytes| JournalPosition::new(header.seg_seq, offset_bytes);

        let apply = |found: ScanItem<'_>| match found {
            // The checkpoint has made this frame obsolete.
            ScanItem::Frame(frame, _, position) | ScanItem::DamagedFrame(frame, _, position)
                if at(position) < replay.start_of(frame.group) => {}
            ScanItem::Frame(frame, payload, position) => {
                let locator = Locator {
                    slot: file.slot,
                    frame_at: at(position),
                    position,
                    len: frame.len,
                    segment: None,
                    id: frame.id,
                    header_crc: header_crc(payload),
                };
                if matches!(frame.kind, FrameKind::Append | FrameKind::Reference) {
                    let highest = highest.entry(frame.group).or_default();
                    *highest = frame.id.index.max(*highest);
                }
                replay.apply_frame(frame, payload, locator);
            }
            ScanItem::DamagedFrame(frame, damage, _) => replay.damage(frame.group, damage),
            ScanItem::DamagedStretch(damage, end) => replay.damage_before(at(end), damage),
        };
        let scanned = scan_segment(bytes, header, next_lsn, extent, prev_crc, apply);

        let used_bytes = JOURNAL_BLOCK_BYTES as u64 + scanned.lsn - header.first_lsn;
        let is_whole = file.len_bytes == u64::from(header.segment_bytes);
        self.end = JournalEnd {
            resumable_bytes: is_whole.then_some(used_bytes),
            next_seg_seq: header.seg_seq + 1,
            lsn: scanned.lsn,
            prev_bundle_crc: scanned.last_crc.unwrap_or_default(),
        };
        scanned.last_crc
    }
}

/// Reads a live journal segment. If the journal uses buffered writes and the mode allows writing,
/// also rewrites and syncs the bytes, so that recovery relies only on durable data.
fn read_segment(
    vfs: &dyn Vfs,
    file: &JournalFile,
    mode: RecoveryMode,
    obsolete_bytes: u64,
    bytes: &mut AlignedBuffer,
) -> io::Result<()> {
    read_file(vfs, &file.path, obsolete_bytes, bytes)?;
    if mode == RecoveryMode::ReadOnly {
        return Ok(());
    }

    let (opened, direct) = open_for_writing(vfs, &file.path)?;
    if !direct {
        // Use the header bytes that were read when the journal files were listed. Recovery already depends on those
        // bytes, and the page cache may have dropped them since.
        bytes.pad_to(bytes.len().max(file.start.len()));
        bytes.bytes_from(0)[..file.start.len()].copy_from_slice(&file.start);
        rewrite_and_sync(&*opened, bytes.as_slice())?;
    }
    Ok(())
}

/// Reads both checkpoint files, and returns the newest valid one (by generation number) with its raw bytes.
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
                newest = image;
                newest_bytes = bytes.slice_ref(CheckpointImage::without_padding(&bytes));
            }
            // Of the two checkpoint files, this one is older or torn, so it is ignored.
            Ok(_) | Err(ImageError::Damaged) => {}
            Err(ImageError::Newer(found)) => {
                return Err(OpenError::NewerFormat {
                    path,
                    found,
                    supported: checkpoint_image::VERSION,
                });
            }
        }
    }
    Ok((newest, newest_bytes))
}

/// Syncs the files that recovery relies on. After a process crash, the page cache can hold writes
/// that were never synced, and a later power failure must not undo them. Buffered journal segments
/// were already rewritten when they were read.
fn make_durable(vfs: &dyn Vfs, dir: &Path, journal: &JournalReplay) -> Result<(), OpenError> {
    if journal.generation > 0 {
        let path = image_path(dir, journal.generation);
        vfs.open(&path, OpenMode::WRITE)
            .and_then(|file| rewrite_and_sync(&*file, &journal.image_bytes))
            .map_err(|error| OpenError::io(path, error))?;
    }

    // An unused file counts as preallocated from now on, so its length must be durable too.
    for JournalFile { path, .. } in &journal.files {
        let synced = open_for_writing(vfs, path).and_then(|(file, _)| file.sync_data());
        synced.map_err(|error| OpenError::io(path, error))?;
    }

    for dir in [dir.to_owned(), journal_dir(dir), groups_dir(dir)] {
        let synced = vfs.sync_dir(&dir);
        synced.map_err(|error| OpenError::io(dir, error))?;
    }
    Ok(())
}

/// Divides the journal files into two sets: completed segments whose records are still needed, and free files that
/// can be reused.
fn sort_files(
    vfs: &dyn Vfs,
    journal: &mut JournalReplay,
    segment_bytes: u64,
) -> Result<(VecDeque<SealedSegment>, VecDeque<FreeSegment>), OpenError> {
    let mut sealed = BTreeMap::new();
    let mut free = VecDeque::new();

    for file in &journal.files {
        let io = |error| OpenError::io(&file.path, error);
        let is_full_size = file.len_bytes == segment_bytes;
        if file.header.is_none() && !is_full_size {
            vfs.remove_file(&file.path).map_err(io)?;
            continue;
        }

        let (opened, direct) = open_for_writing(vfs, &file.path).map_err(io)?;
        let segment = FreeSegment {
            slot: file.slot,
            file: opened,
            direct,
            prewritten: is_full_size,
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
