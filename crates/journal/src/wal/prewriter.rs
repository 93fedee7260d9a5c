//! Preallocates journal files by filling them with zeros.
//!
//! Overwriting existing blocks is twice as fast as growing a file and needs no file system
//! transaction. The zeros are written with direct I/O, so they do not pollute the page cache. Each
//! chunk is synced and followed by a pause, which keeps the disk available for journal writes.
//!
//! Invariant: running out of space is not fatal here. The partial file is removed, and the
//! prewriter retries later.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{IoMachine, OpenMode, Step, Vfs, VfsFile};

use crate::io_failure::IoFailure;
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file::open_for_writing;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;
use crate::wal::space::FreeSegment;
use crate::wal::writer::write_synced;

/// Segments kept ready.
const AHEAD: usize = 2;
/// The size of one write of zeros to a new journal file. `URGENT_CHUNK_BYTES` is used instead when no free journal
/// file is left.
const CHUNK_BYTES: u64 = 256 << 10;
const URGENT_CHUNK_BYTES: u64 = 1 << 20;
/// The pause between chunks, which leaves the disk free for journal writes.
const PAUSE: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_secs(1);

/// The machine.
pub(crate) struct Prewriter {
    node: Arc<Node>,
    making: Option<FileInProgress>,
    zeros: AlignedBuffer,
}

struct FileInProgress {
    slot: u32,
    file: Arc<dyn VfsFile>,
    done_bytes: u64,
}

impl Prewriter {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            making: None,
            zeros: AlignedBuffer::default(),
        }
    }

    /// Whether the zeros would take throughput from producers. The writer then grows new files itself, and they are
    /// [adopted](adopt) later. That needs enough space, because only preallocated files take votes on a full disk.
    fn is_postponed(&self) -> bool {
        let node = &self.node;
        let ample_bytes = node.config.journal_bytes + node.config.disk_reserve_bytes;
        let has_space = || {
            let free = node.vfs.available_bytes(node.space.dir());
            free.is_ok_and(|free| free >= ample_bytes)
        };
        node.saturation
            .bundles
            .bytes_per_s(node.clock.now())
            .is_some()
            && has_space()
    }

    fn advance(&mut self) -> io::Result<Step> {
        let node = &self.node;
        let segment_bytes = node.config.journal_segment_bytes;
        let Some(making) = &mut self.making else {
            let Some(slot) = node.space.slot_to_prewrite(AHEAD) else {
                self.zeros = AlignedBuffer::default();
                return Ok(Step::Idle);
            };
            let free = node.vfs.available_bytes(node.space.dir());
            if !free.is_ok_and(|free| free >= segment_bytes + node.config.disk_reserve_bytes) {
                node.space.abandon();
                return Ok(Step::IdleFor(RETRY));
            }
            let opened = open_for_zeros(&*node.vfs, &node.space.path(slot));
            let file = opened.inspect_err(|_| node.space.abandon())?;
            self.making = Some(FileInProgress {
                slot,
                file,
                done_bytes: 0,
            });
            return Ok(Step::Again);
        };
        if making.done_bytes < segment_bytes {
            let is_urgent = node.space.usage().free == 0;
            let chunk = if is_urgent {
                URGENT_CHUNK_BYTES
            } else {
                CHUNK_BYTES
            };
            let chunk = chunk.min(segment_bytes - making.done_bytes);
            let len = usize::try_from(chunk).map_err(io::Error::other)?;
            if self.zeros.len() != len {
                self.zeros.prepare(len);
                self.zeros.pad_to(len);
            }
            making
                .file
                .write_at(self.zeros.as_slice(), making.done_bytes)?;
            // Sync each chunk, because syncing a whole file at once would stall journal writes.
            making.file.sync_data()?;
            making.done_bytes += chunk;
            return Ok(match is_urgent {
                true => Step::Again,
                false => Step::IdleFor(PAUSE),
            });
        }
        node.vfs.sync_dir(node.space.dir())?;
        let (file, direct) = open_for_writing(&*node.vfs, &node.space.path(making.slot))?;
        if file.len_bytes()? < segment_bytes {
            // Another program has deleted the file, and opening it has created an empty one.
            return Err(io::ErrorKind::NotFound.into());
        }
        node.space.add_free(FreeSegment {
            slot: making.slot,
            file,
            direct,
            prewritten: true,
        });
        self.making = None;
        Ok(Step::Again)
    }
}

/// Completes a freed file that the writer has almost filled by itself, and adds it to the free files. Returns whether it
/// did. On a saturated disk, zeroing a replacement would take as much throughput as the journal does.
pub(crate) fn adopt(node: &Node, mut segment: FreeSegment) -> bool {
    let segment_bytes = node.config.journal_segment_bytes;
    let len_bytes = segment.file.len_bytes().unwrap_or(0);
    let is_almost_full = (segment_bytes / 8 * 7..=segment_bytes).contains(&len_bytes);
    if segment.prewritten || !is_almost_full || !node.config.prewrite || node.health.is_disk_full()
    {
        return false;
    }
    let at = len_bytes - len_bytes % JOURNAL_BLOCK_BYTES as u64;
    if at < segment_bytes {
        let (mut zeros, missing_bytes) = (AlignedBuffer::default(), (segment_bytes - at) as usize);
        zeros.prepare(missing_bytes);
        zeros.pad_to(missing_bytes);
        let path = node.space.path(segment.slot);
        if let Err(failure) = write_synced(&segment, &path, zeros.as_slice(), at) {
            drop(node.fail(failure));
            return false;
        }
    }
    segment.prewritten = true;
    node.space.readmit(segment)
}

fn open_for_zeros(vfs: &dyn Vfs, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
    let direct = OpenMode {
        direct: true,
        ..OpenMode::CREATE
    };
    match vfs.open(path, direct) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            vfs.open(path, OpenMode::CREATE)
        }
        opened => opened,
    }
}

impl IoMachine for Prewriter {
    fn step(&mut self) -> Step {
        if self.node.space.is_closing() || self.node.health.poisoned().is_some() {
            return Step::Done;
        }
        if self.is_postponed() {
            return Step::IdleFor(RETRY);
        }
        match self.advance() {
            Ok(step) => step,
            Err(source) => {
                let path = self.making.take().map(|making| {
                    self.node.space.abandon();
                    self.node.space.path(making.slot)
                });
                let at = path.as_deref().unwrap_or(self.node.space.dir());
                let was_deleted = source.kind() == io::ErrorKind::NotFound;
                if !was_deleted
                    && let IoFailure::Fatal { path, source } = IoFailure::write(at, source)
                {
                    self.node.health.poison(&path, source);
                    return Step::Done;
                }

                // The file holds no data. If removal fails, the next startup removes it.
                drop(path.map(|path| self.node.vfs.remove_file(&path)));
                Step::IdleFor(RETRY)
            }
        }
    }
}
