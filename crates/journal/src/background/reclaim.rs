//! Returns the disk space of deleted segments gradually.
//!
//! A file system frees all blocks of a file at once when the file is deleted. With online discard, that occupies
//! the disk for about 1 ms per MiB, and the journal writes that producers wait for queue behind it. A large file
//! is therefore kept open across its deletion and then truncated in small steps.
//!
//! Invariants:
//! - A file is truncated only after its deletion is durable, so a crash cannot bring back a shortened segment.
//! - A file that still has another name, such as a hard link in a backup, is never truncated.
//! - Closing a file frees the rest of it, so no error, crash or full queue loses space.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{DirEntry, OpenMode, Vfs, VfsFile};

/// The smallest truncation step. A file of this size or less is freed at once.
const STEP_BYTES_MIN: u64 = 1 << 20;
const STEP_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum number of truncation steps for freeing all queued files. A larger backlog uses larger steps.
const STEPS_MAX: u64 = 1000;
/// The maximum number of deleted files that are kept open for gradual truncation, since each needs a file
/// descriptor. The space of any further file is freed all at once.
const FILES_MAX: usize = 32;

/// A large file that is kept open across its deletion, so that its disk space can be freed gradually.
pub(crate) struct HeldFile {
    file: Arc<dyn VfsFile>,
    len_bytes: u64,
}

/// The deleted files of one store that still occupy disk space.
#[derive(Default)]
pub(crate) struct Reclaimer {
    files: VecDeque<HeldFile>,
    step_bytes: u64,
    next_step_at: Duration,
}

impl Reclaimer {
    /// Opens the large files among `entries` of `dir`, which the caller is about to delete.
    pub(crate) fn hold<'a>(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        entries: impl IntoIterator<Item = &'a DirEntry>,
    ) -> Vec<HeldFile> {
        let open = |entry: &DirEntry| {
            // A file that cannot be opened is simply freed at once.
            let file = vfs.open(&dir.join(&entry.name), OpenMode::WRITE).ok()?;
            let len_bytes = entry.len_bytes;
            Some(HeldFile { file, len_bytes })
        };
        let entries = entries.into_iter();
        let large = entries.filter(|entry| entry.len_bytes > STEP_BYTES_MIN);
        let held = large.filter_map(open);
        held.take(FILES_MAX - self.files.len()).collect()
    }

    /// Queues files whose deletion has become durable.
    pub(crate) fn queue(&mut self, held: Vec<HeldFile>) {
        let unlinked = held.into_iter().filter(|held| held.file.is_unlinked());
        self.files.extend(unlinked);
        let backlog_bytes: u64 = self.files.iter().map(|held| held.len_bytes).sum();
        self.step_bytes = STEP_BYTES_MIN.max(backlog_bytes / STEPS_MAX);
    }

    /// The time at which the next truncation step is due, or `None` if no deleted file is waiting to be truncated.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        (!self.files.is_empty()).then_some(self.next_step_at)
    }

    /// Shortens the oldest queued file by `step_bytes`, if the time for the next truncation step has come.
    pub(crate) fn step(&mut self, now: Duration) {
        let Some(held) = self.files.front_mut().filter(|_| now >= self.next_step_at) else {
            return;
        };
        self.next_step_at = now + STEP_INTERVAL;
        held.len_bytes = held.len_bytes.saturating_sub(self.step_bytes);
        if held.file.set_len(held.len_bytes).is_err() || held.len_bytes == 0 {
            self.files.pop_front();
        }
    }

    /// Closes all queued files, which frees their disk space immediately. Used when the disk is full.
    pub(crate) fn free_all(&mut self) {
        self.files.clear();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_env::RealVfs;

    use super::*;

    /// Deletes the file `name` of `dir` through a new reclaimer.
    fn delete(dir: &Path, name: &str) -> Reclaimer {
        let mut reclaimer = Reclaimer::default();
        let entries = RealVfs.list(dir).unwrap();
        let held = reclaimer.hold(&RealVfs, dir, entries.iter().filter(|one| one.name == name));
        RealVfs.remove_file(&dir.join(name)).unwrap();
        reclaimer.queue(held);
        reclaimer
    }

    fn create(path: &Path, len_bytes: u64) -> Arc<dyn VfsFile> {
        let file = RealVfs.open(path, OpenMode::CREATE).unwrap();
        file.set_len(len_bytes).unwrap();
        file
    }

    /// Runs all steps, and returns the length of `file` after each.
    fn lengths(mut reclaimer: Reclaimer, file: &dyn VfsFile) -> Vec<u64> {
        let mut lengths = Vec::new();
        while let Some(at) = reclaimer.due_at() {
            reclaimer.step(at);
            // This one is too early and must do nothing.
            reclaimer.step(at);
            lengths.push(file.len_bytes().unwrap());
        }
        lengths
    }

    #[test]
    fn a_deleted_file_shrinks_one_step_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let file = create(&dir.path().join("segment"), 3 << 20);
        let reclaimer = delete(dir.path(), "segment");
        assert_eq!(lengths(reclaimer, &*file), [2 << 20, 1 << 20, 0]);
    }

    #[test]
    fn a_large_backlog_takes_larger_steps() {
        let dir = tempfile::tempdir().unwrap();
        let file = create(&dir.path().join("segment"), STEPS_MAX * (4 << 20));
        let steps = lengths(delete(dir.path(), "segment"), &*file).len();
        assert_eq!(steps as u64, STEPS_MAX);
    }

    #[test]
    fn a_file_with_another_hard_link_keeps_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let file = create(&dir.path().join("segment"), 3 << 20);
        std::fs::hard_link(dir.path().join("segment"), dir.path().join("backup")).unwrap();
        assert_eq!(delete(dir.path(), "segment").due_at(), None);
        assert_eq!(file.len_bytes().unwrap(), 3 << 20);
    }
}
