//! Writes and syncs the entries of one round in several segments. The functions block.
//!
//! Invariant: a direct write repeats the earlier bytes of its first block unchanged, as the page cache does when it
//! appends, and fills its last block with zeros.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_record::Entry;

use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;

/// Consecutive entries for one segment.
pub(super) struct SegmentWrite {
    pub(super) group: Arc<RaftGroupCore>,
    pub(super) path: PathBuf,
    pub(super) position: u64,
    pub(super) entries: Vec<Arc<Entry>>,
    pub(super) is_direct: bool,
    /// The incomplete block before the entries if it is known, and after the write, the one at their end.
    pub(super) last_block: Option<Vec<u8>>,
    pub(super) is_synced: bool,
}

/// Carries out `writes`. Those that fail are not marked as synced, and their entries must go to the journal. A direct
/// write has at most `buffer_bytes`.
pub(super) fn write_all<'a>(
    node: &Node,
    writes: impl Iterator<Item = &'a mut SegmentWrite>,
    buffer: &mut AlignedBuffer,
    buffer_bytes: usize,
) {
    let mut written = Vec::new();
    for write in writes {
        match write.write(&*node.vfs, buffer, buffer_bytes) {
            Ok(file) => written.extend(file.map(|file| (write, file))),
            Err(error) => drop(node.fail(IoFailure::write(&write.path, error))),
        }
    }
    // The syncs come last, so that one transaction of the file system covers the growth of all files.
    for (write, file) in written {
        write.is_synced = write.group.sync_file(node, &*file, &write.path).is_ok();
    }
}

impl SegmentWrite {
    /// Returns `None` if the file is missing or its end is unreadable, which is left to the healer.
    fn write(
        &mut self,
        vfs: &dyn Vfs,
        buffer: &mut AlignedBuffer,
        buffer_bytes: usize,
    ) -> io::Result<Option<Arc<dyn VfsFile>>> {
        let mode = OpenMode {
            direct: self.is_direct,
            ..OpenMode::WRITE
        };
        let file = match vfs.open(&self.path, mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                self.is_direct = false;
                return self.write(vfs, buffer, buffer_bytes);
            }
            opened => opened?,
        };
        let known_block = self.last_block.take();
        let headers: Vec<_> = self
            .entries
            .iter()
            .map(|entry| entry.header_bytes())
            .collect();
        let entries = self.entries.iter().zip(&headers);
        let parts =
            entries.flat_map(|(entry, header)| [&header[..]].into_iter().chain(entry.body_parts()));
        if !self.is_direct {
            let mut slices: Vec<_> = parts.map(IoSlice::new).collect();
            file.write_vectored_at(&mut slices, self.position)?;
            return Ok(Some(file));
        }
        let Some(first_block) = known_block.or_else(|| self.read_last_block(vfs)) else {
            return Ok(None);
        };
        let at = self.position - first_block.len() as u64;
        let last_block = write_blocks(&*file, at, &first_block, parts, buffer, buffer_bytes)?;
        self.last_block = Some(last_block);
        Ok(Some(file))
    }

    fn read_last_block(&self, vfs: &dyn Vfs) -> Option<Vec<u8>> {
        let len_bytes = self.position % JOURNAL_BLOCK_BYTES as u64;
        let file = vfs.open(&self.path, OpenMode::READ).ok()?;
        let block = file
            .read_vec(len_bytes as usize, self.position - len_bytes)
            .ok()?;
        (block.len() as u64 == len_bytes).then_some(block)
    }
}

/// Writes `parts` in whole blocks after the incomplete `first_block`, which lies at `at`. Returns the new incomplete block.
fn write_blocks<'a>(
    file: &dyn VfsFile,
    mut at: u64,
    first_block: &[u8],
    parts: impl Iterator<Item = &'a [u8]>,
    buffer: &mut AlignedBuffer,
    buffer_bytes: usize,
) -> io::Result<Vec<u8>> {
    buffer.prepare(buffer_bytes);
    buffer.tail().extend_from_slice(first_block);
    for mut part in parts {
        while !part.is_empty() {
            if buffer.len() == buffer_bytes {
                file.write_at(buffer.as_slice(), at)?;
                at += buffer_bytes as u64;
                buffer.prepare(buffer_bytes);
            }
            let (fitting, rest) = part.split_at(part.len().min(buffer_bytes - buffer.len()));
            buffer.tail().extend_from_slice(fitting);
            part = rest;
        }
    }
    let len_bytes = buffer.len();
    let last_block = buffer.as_slice()[len_bytes - len_bytes % JOURNAL_BLOCK_BYTES..].to_vec();
    buffer.pad_to(len_bytes.next_multiple_of(JOURNAL_BLOCK_BYTES));
    file.write_at(buffer.as_slice(), at)?;
    Ok(last_block)
}
