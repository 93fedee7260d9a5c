//! Saves the [recent states](crate::log::recent_state) of the partitions with a checkpoint.
//!
//! A small state is part of the image. A large one has a file of its own, because every checkpoint writes the whole image.
//!
//! Invariants:
//! - A file is written after an image that shows its entries to be applied.
//! - The states never keep a checkpoint from freeing space on a full disk.

use std::io;
use std::sync::OnceLock;

use bytes::Bytes;
use floe_model::{Level, RaftGroupId};

use crate::background::checkpoint_image::CheckpointImage;
use crate::io_failure::IoFailure;
use crate::log::position::LogPosition;
use crate::metrics::Counters;
use crate::node_meta::replace_file;
use crate::segment::format::RECENT_STATE_NAME;
use crate::segment::state_file;
use crate::shared::Node;

/// The size of the largest state in an image.
const IMAGE_STATE_BYTES_MAX: usize = 64 << 10;

/// A state that is too large for the image.
pub(super) struct LargeState {
    group: RaftGroupId,
    position: LogPosition,
    bytes: Bytes,
}

/// Removes the states that `image` must not hold, and returns those that need a file.
pub(super) fn take_large_states(node: &Node, image: &mut CheckpointImage) -> Vec<LargeState> {
    let is_refusing = node.health.is_refusing();
    let mut large = Vec::new();

    for group in &mut image.groups {
        let is_large = |(_, bytes): &mut (LogPosition, Bytes)| bytes.len() > IMAGE_STATE_BYTES_MAX;
        if let Some((position, bytes)) = group.state.take_if(is_large) {
            large.push(LargeState {
                group: group.id,
                position,
                bytes,
            });
        }

        // The room that the image's files have reserved may not suffice for states that were taken since.
        if is_refusing {
            group.state = None;
        }
    }
    large
}

/// Writes the files of `states`, and frees their memory.
pub(super) fn save_large_states(node: &Node, states: &[LargeState]) -> Result<(), IoFailure> {
    let failure = OnceLock::new();
    node.vfs.run_overlapped(states.len(), &|nth| {
        if let Err(error) = save(node, &states[nth]) {
            failure.get_or_init(|| error);
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}

fn save(node: &Node, state: &LargeState) -> Result<(), IoFailure> {
    let Some(group) = node.groups.lock().live.get(&state.group).cloned() else {
        return Ok(());
    };

    // The directory is created with the first segment, so a later checkpoint saves this state.
    if group.lock().segments.list.is_empty() {
        return Ok(());
    }

    // An older release would keep a file that it does not know through any change of the log.
    let is_allowed = node.meta.now().level >= Level::LARGE_RECENT_STATES;
    let is_writable = !node.health.is_disk_full() && group.lock().check_writable().is_ok();
    let is_saved = is_allowed && is_writable && write_file(node, state)?;

    let recent = &mut group.lock().recent;
    recent.has_file |= is_saved;
    recent.release(state.position.id);
    Ok(())
}

/// Returns `false` if the file had to be left out.
fn write_file(node: &Node, state: &LargeState) -> Result<bool, IoFailure> {
    let dir = node.group_dir(state.group);
    let content = state_file::encode(state.group, &state.position, &state.bytes);

    match replace_file(&*node.vfs, &dir, RECENT_STATE_NAME, &content) {
        Ok(()) => {
            Counters::add(&node.counters.segment_bytes_written, content.len() as u64);
            Ok(true)
        }
        Err(IoFailure::Space | IoFailure::Unopened { .. }) => Ok(false),
        // The watch for deleted files reports a missing directory.
        Err(IoFailure::Fatal { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(false)
        }
        Err(failure) => Err(failure),
    }
}
