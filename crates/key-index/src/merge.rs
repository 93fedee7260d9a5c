//! Merges adjacent key files of a similar size, so that the number of files grows only logarithmically.
//!
//! A merge runs in bounded steps. It also drops the entries that no query needs any more.
//!
//! Invariants:
//! - The inputs are removed only after the output is complete and has replaced them in the index.
//! - A tombstone is dropped only if no older file remains, because an older record would reappear otherwise.

use std::ops::Range;
use std::sync::Arc;

use floe_model::Offset;

use crate::cursor::MergedCursor;
use crate::file::KeyFile;
use crate::writer::FileWriter;
use crate::{IndexError, KeyIndex, Position};

/// The number of similar files at which a merge begins.
const INPUTS_MIN: usize = 8;
const INPUTS_MAX: usize = 16;
/// An older file is similar to newer ones if it is at most this many times as large as the largest of them.
const SIZE_RATIO: u64 = 2;
/// The number of keys that one step of a merge reads.
const STEP_KEYS: usize = 64 << 10;

/// Which entries a merge may drop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeBounds {
    /// Records below this offset are deleted.
    pub log_start: Offset,
    /// Tombstones below this offset need not be reported any more.
    pub tombstones_before: Offset,
}

/// A merge in progress. Dropping it before its end leaves the index unchanged.
pub struct Merge {
    inputs: Vec<Arc<KeyFile>>,
    bounds: MergeBounds,
    cursor: MergedCursor,
    writer: FileWriter,
}

/// Selects adjacent files to merge from the sizes of all files, oldest first.
fn select(sizes: &[u64]) -> Option<Range<usize>> {
    (INPUTS_MIN..=sizes.len()).rev().find_map(|end| {
        let (mut start, mut largest) = (end - 1, sizes[end - 1]);
        while start > 0 && sizes[start - 1] <= largest * SIZE_RATIO {
            start -= 1;
            largest = largest.max(sizes[start]);
        }
        (end - start >= INPUTS_MIN).then(|| start..end.min(start + INPUTS_MAX))
    })
}

fn sizes(files: &[Arc<KeyFile>]) -> Vec<u64> {
    files.iter().map(|file| file.size_bytes).collect()
}

impl KeyIndex {
    /// Whether there are files to merge.
    #[must_use]
    pub fn needs_merge(&self) -> bool {
        select(&sizes(&self.state.lock().files)).is_some()
    }

    /// Begins a merge, if there are files to merge. Blocks on file I/O.
    ///
    /// # Errors
    /// An input cannot be read, or the output cannot be created.
    pub fn begin_merge(&self, mut bounds: MergeBounds) -> Result<Option<Merge>, IndexError> {
        let files = self.state.lock().files.clone();
        let Some(selected) = select(&sizes(&files)) else {
            return Ok(None);
        };
        if selected.start > 0 {
            bounds.tombstones_before = Offset::ZERO;
        }
        let offsets = files[selected.start].offsets.start..files[selected.end - 1].offsets.end;
        let inputs = files[selected].to_vec();
        Ok(Some(Merge {
            cursor: MergedCursor::seek(&*self.dir.vfs, &inputs, &[])?,
            writer: FileWriter::create(&self.dir, offsets)?,
            inputs,
            bounds,
        }))
    }

    /// Does one step of a merge, and returns the merge unless it has ended. Blocks on file I/O.
    ///
    /// # Errors
    /// An input cannot be read, or the output cannot be written. The index is then unchanged.
    pub fn continue_merge(&self, mut merge: Merge) -> Result<Option<Merge>, IndexError> {
        for _ in 0..STEP_KEYS {
            let Some((key, position)) = merge.cursor.next_entry()? else {
                let output = Arc::new(merge.writer.finish()?);
                self.replace(&merge.inputs, output);
                return Ok(None);
            };
            if merge.bounds.keeps(position) {
                merge.writer.push(key, position)?;
            }
        }
        Ok(Some(merge))
    }

    fn replace(&self, inputs: &[Arc<KeyFile>], output: Arc<KeyFile>) {
        let mut state = self.state.lock();
        let are_inputs = |files: &[Arc<KeyFile>]| {
            let mut pairs = files.iter().zip(inputs);
            pairs.all(|(file, input)| Arc::ptr_eq(file, input))
        };
        let found = state.files.windows(inputs.len()).position(are_inputs);
        match found {
            Some(start) => {
                state.files.splice(start..start + inputs.len(), [output]);
                drop(state);
                self.dir.remove(inputs);
            }
            // An input has expired or was discarded during the merge.
            None => {
                drop(state);
                self.dir.remove(&[output]);
            }
        }
    }
}

impl MergeBounds {
    fn keeps(self, position: Position) -> bool {
        let is_old_tombstone = position.is_tombstone && position.offset < self.tombstones_before;
        position.offset >= self.log_start && !is_old_tombstone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eight_similar_files_are_merged_and_a_large_one_is_left_alone() {
        assert_eq!(select(&[10; 7]), None);
        assert_eq!(select(&[10; 8]), Some(0..8));
        assert_eq!(select(&[80, 10, 10, 10, 10, 10, 10, 10]), None);
        assert_eq!(select(&[80, 10, 1, 10, 12, 10, 10, 10, 9, 1]), Some(1..9));
        assert_eq!(select(&[10; 40]), Some(0..16));
    }
}
