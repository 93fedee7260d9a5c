//! Writes the two files of the checkpoint images.
//!
//! A checkpoint frees journal files and lets logs be trimmed, so it is needed most on a full disk. The files are therefore
//! overwritten in place, and from format 17 on they keep room for a larger image.
//!
//! Invariant: the current image is overwritten only after a newer image is durable.

use std::path::{Path, PathBuf};

use floe_env::OpenMode;
use floe_model::Level;

use crate::background::checkpoint_image::CheckpointImage;
use crate::io_failure::IoFailure;
use crate::metrics::Counters;
use crate::shared::Node;

/// The files grow in steps of this fraction of a journal segment, which is 256 KiB by default.
const STEPS_PER_SEGMENT: u64 = 256;

/// The path of the image of `generation`.
pub(crate) fn image_path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("ckpt.{}", generation & 1))
}

/// Durably writes `image`, and returns its size in bytes.
pub(super) fn write_image(node: &Node, image: &CheckpointImage) -> Result<u64, IoFailure> {
    let dir = &node.config.dir;
    let level = node.meta.now().level;
    let bytes = image.encode(level);
    let size_bytes = bytes.len() as u64;

    let path = image_path(dir, image.generation);
    let write = |error| IoFailure::write(&path, error);
    let file = node.vfs.open(&path, OpenMode::CREATE).map_err(write)?;
    file.write_at(&bytes, 0).map_err(write)?;
    if level < Level::CHECKPOINT_RESERVE {
        file.set_len(size_bytes).map_err(write)?;
    }

    let synced = file.sync_data().and_then(|()| node.vfs.sync_dir(dir));
    synced.map_err(|error| IoFailure::sync(&path, error))?;
    Counters::add(&node.counters.segment_bytes_written, size_bytes);

    if level >= Level::CHECKPOINT_RESERVE && !node.health.is_refusing() {
        reserve_room(node, size_bytes)?;
    }
    Ok(size_bytes)
}

/// Gives both files room for an image of twice `size_bytes`, as far as the disk allows.
fn reserve_room(node: &Node, size_bytes: u64) -> Result<(), IoFailure> {
    let step_bytes = node.config.journal_segment_bytes / STEPS_PER_SEGMENT;
    let wanted_bytes = (2 * size_bytes).next_multiple_of(step_bytes);

    for generation in 0..2 {
        match extend(
            node,
            &image_path(&node.config.dir, generation),
            wanted_bytes,
        ) {
            // The next checkpoint tries again.
            Ok(()) | Err(IoFailure::Space | IoFailure::Unopened { .. }) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

fn extend(node: &Node, path: &Path, wanted_bytes: u64) -> Result<(), IoFailure> {
    let write = |error| IoFailure::write(path, error);
    let file = node.vfs.open(path, OpenMode::CREATE).map_err(write)?;
    let len_bytes = file.len_bytes().map_err(write)?;
    if len_bytes >= wanted_bytes {
        return Ok(());
    }

    // Setting the length would allocate no blocks.
    let zeros = vec![0; (wanted_bytes - len_bytes) as usize];
    file.write_at(&zeros, len_bytes).map_err(write)?;

    let synced = file
        .sync_data()
        .and_then(|()| node.vfs.sync_dir(&node.config.dir));
    synced.map_err(|error| IoFailure::sync(path, error))
}
