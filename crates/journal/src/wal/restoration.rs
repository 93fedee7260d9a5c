//! Restores journal files that another program has deleted, by copying them from their open descriptors.
//!
//! No peer has the node's votes, and stopping the node would close the descriptors and lose the only copy.
//!
//! Invariants:
//! - A file does not change while it is copied. The journal writer restores its current file, and the background worker
//!   the sealed ones, which only it can free.
//! - A copy gets its name only when it is complete and synced.

use std::io;
use std::path::Path;

use floe_env::{OpenMode, VfsFile};

use crate::io_failure::IoFailure;
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file::open_for_writing;
use crate::wal::space::FreeSegment;

const CHUNK_BYTES: usize = 1 << 20;

/// Finds the missing journal files, and has each of them restored or replaced. Runs on the background worker.
pub(crate) fn check_journal_files(node: &Node) -> Result<(), IoFailure> {
    for slot in node.space.slots() {
        let path = node.space.path(slot);
        if !node.is_missing(&path) {
            continue;
        }

        node.report_missing(&path);
        create_folder(node)?;

        match node.space.note_missing(slot) {
            Some(sealed) => {
                if let Some(restored) = restore(node, &sealed)? {
                    node.space.replace_sealed(restored);
                }
            }
            // This makes an idle writer look at its file.
            None => node.queue.want_probe(),
        }
    }
    Ok(())
}

/// Durably creates the journal's folder again.
pub(super) fn create_folder(node: &Node) -> Result<(), IoFailure> {
    let dir = &node.config.dir;
    let sync = || {
        node.vfs
            .sync_dir(dir)
            .map_err(|error| IoFailure::sync(dir, error))
    };

    // This fails if the whole data directory is gone, which must not come back with only a journal.
    sync()?;

    let created = node.vfs.create_dir_all(node.space.dir());
    created.map_err(|error| IoFailure::write(dir, error))?;
    sync()
}

/// Copies a deleted file to its former path, and returns the copy. Returns `None` if the copy was deleted too, in which
/// case the next check of the files tries again.
pub(super) fn restore(
    node: &Node,
    deleted: &FreeSegment,
) -> Result<Option<FreeSegment>, IoFailure> {
    let path = node.space.path(deleted.slot);
    let temporary = path.with_extension("new");

    let copied = copy_as(node, deleted, &temporary, &path);
    match &copied {
        Ok(_) => tracing::warn!(path = %path.display(), "restored a deleted journal file"),
        // If the removal fails too, the next attempt overwrites the file.
        Err(_) => drop(node.vfs.remove_file(&temporary)),
    }

    match copied {
        Err(IoFailure::Fatal { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(None)
        }
        copied => copied.map(Some),
    }
}

fn copy_as(
    node: &Node,
    deleted: &FreeSegment,
    temporary: &Path,
    path: &Path,
) -> Result<FreeSegment, IoFailure> {
    let write = |error| IoFailure::write(temporary, error);
    let len_bytes = deleted.file.len_bytes().map_err(write)?;
    let free_bytes = node.vfs.available_bytes(&node.config.dir);
    if free_bytes.is_ok_and(|free_bytes| free_bytes < len_bytes) {
        return Err(IoFailure::Space);
    }

    let (file, direct) = open_for_writing(&*node.vfs, temporary).map_err(write)?;
    // A file that a crash has left behind can end with a partial block, which needs a buffered write.
    let buffered = node.vfs.open(temporary, OpenMode::WRITE).map_err(write)?;
    copy(&*deleted.file, &*buffered, len_bytes).map_err(write)?;
    buffered
        .sync_data()
        .map_err(|error| IoFailure::sync(temporary, error))?;
    buffered.evict_from_cache(0..len_bytes);
    drop(buffered);

    node.vfs.rename(temporary, path).map_err(write)?;
    // No failure can be retried from here on, because the file is no longer missing.
    let synced = node.vfs.sync_dir(node.space.dir());
    synced.map_err(|source| IoFailure::Fatal {
        path: path.to_owned(),
        source,
    })?;

    Ok(FreeSegment {
        file,
        direct,
        ..*deleted
    })
}

/// Makes `to` a copy of the first `len_bytes` of `from`.
pub(crate) fn copy(from: &dyn VfsFile, to: &dyn VfsFile, len_bytes: u64) -> io::Result<()> {
    let mut buffer = AlignedBuffer::default();
    buffer.prepare(CHUNK_BYTES);
    buffer.pad_to(CHUNK_BYTES);

    for position in (0..len_bytes).step_by(CHUNK_BYTES) {
        let read_bytes = from.read_at(buffer.bytes_from(0), position)?;
        to.write_at(&buffer.as_slice()[..read_bytes], position)?;
    }
    to.set_len(len_bytes)
}
