//! Handles files of a log that disappear while the store is open.
//!
//! A deleted segment that is still open is copied back from its descriptor, because the same cleanup job probably runs on
//! every node. Any other missing file is left to the healer if its contents were synced. If entries have gone into it since,
//! or have to, the log is *stranded*: it is damaged, and its newest entries cannot leave the journal through its segments.
//!
//! Invariants:
//! - The synced position never passes an entry whose segment is missing.
//! - A stranded log writes no segments, and keeps its entries in the journal until they are in its
//!   [rescue file](crate::crash_recovery::rescue).

use std::io;
use std::path::Path;

use floe_env::OpenMode;
use floe_model::LogIndex;

use crate::crash_recovery::rescue::sync_names;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::segment::format::{FileKind, file_name, parse_name};
use crate::shared::Node;
use crate::wal::restoration::copy;
use crate::wal::write_through::preparation::create_marker;
use crate::wal::write_through::state::Excess;
use crate::{Damage, Journal};

/// The name of a segment's copy until it is complete.
const RESTORING_NAME: &str = "restoring";

impl Journal {
    /// Waits until a log has become damaged by a missing file since the last call.
    pub async fn wait_for_stranded_log(&self) {
        self.node().healing.stranded.notified().await;
    }
}

impl RaftGroupCore {
    /// Stops the log because `path` is missing.
    pub(crate) fn strand(&self, node: &Node, path: &Path) {
        if self.lock().deleted {
            return;
        }

        node.report_missing(path);
        self.set_damage(Damage::Missing);
        self.lock().is_stranded = true;
        node.healing.stranded.notify_one();
    }

    /// Copies a deleted segment back from its open descriptor, and returns whether that was possible. Runs on the
    /// background worker.
    pub(crate) fn restore_segment(&self, node: &Node, first_index: LogIndex) -> bool {
        let _no_rewrite = self.segment_reads.read();
        let key = (self.id, first_index);
        let (Some(open), Some(segment)) = (node.cache.get(key), self.segment_at(first_index))
        else {
            return false;
        };

        // The journal writer opens the file for each write, so only one that has already begun can still change it.
        let file_bytes = || open.file().len_bytes().unwrap_or(0);
        if !node.is_missing(&open.path)
            || self.lock().through.is_claimed
            || file_bytes() < segment.len_bytes
        {
            return false;
        }

        let has_excess = !segment.sealed && self.lock().through.excess != Excess::Nothing;
        let len_bytes = if has_excess {
            file_bytes()
        } else {
            segment.len_bytes
        };
        let dir = node.group_dir(self.id);
        let temporary = dir.join(RESTORING_NAME);
        let copy_back = || {
            // This reveals a failed writeback, after which reads could return old bytes.
            self.sync_file(node, open.file(), &open.path)?;
            node.vfs.sync_dir(&node.config.dir)?;

            node.vfs.create_dir_all(&dir)?;
            let file = node.vfs.open(&temporary, OpenMode::CREATE)?;
            copy(open.file(), &*file, len_bytes)?;
            file.sync_data()?;
            node.vfs.rename(&temporary, &open.path)
        };

        node.report_missing(&open.path);
        if let Err(error) = copy_back() {
            tracing::warn!(path = %open.path.display(), %error, "could not restore a deleted segment");
            drop(node.vfs.remove_file(&temporary));
            return false;
        }

        node.cache.forget(key);
        match sync_names(&*node.vfs, &dir) {
            Ok(()) => tracing::warn!(path = %open.path.display(), "restored a deleted segment"),
            Err(error) => drop(node.health.poison(&dir, error)),
        }

        // The job may run again. If the file cannot be opened now, the next write opens it.
        drop(node.cache.open(&*node.vfs, &dir, key, false));
        true
    }

    /// Checks that every file of the log exists, and returns their number. Runs on the background worker.
    pub(crate) fn check_files(&self, node: &Node) -> Result<usize, IoFailure> {
        if self.lock().check_writable().is_err() {
            return Ok(0);
        }

        let files = self.needed_files();
        for (file, _) in &files {
            self.check_file(node, *file);
        }

        self.restore_marker(node)?;
        Ok(files.len())
    }

    /// Checks the file `name`, which is about to count as synced. Runs on the background worker.
    pub(crate) fn check_written_file(&self, node: &Node, name: &str) {
        match parse_name(name) {
            Some((index, FileKind::Log)) => self.check_file(node, GroupFile::Segment(index)),
            Some((index, FileKind::State)) => self.check_file(node, GroupFile::State(index)),
            // An index is rebuilt by the read that needs it.
            Some(_) | None => {}
        }
    }

    fn check_file(&self, node: &Node, file: GroupFile) {
        let path = node.group_dir(self.id).join(file.name());
        let is_lost = match file {
            GroupFile::Segment(first_index) => {
                self.is_segment_lost(node, first_index, &path)
                    && !self.restore_segment(node, first_index)
            }
            GroupFile::State(index) => node.is_missing(&path) && self.state_at(index).is_some(),
            GroupFile::Manifest | GroupFile::Compacted(_) => {
                node.is_missing(&path) && self.compacted_crc(file).is_some()
            }
        };
        if !is_lost {
            return;
        }

        let is_known = self.lock().suspects.has(file);
        if self.has_unsynced_entries(file) {
            self.strand(node, &path);
        } else if !is_known {
            node.report_missing(&path);
            self.suspect(file);
        }
    }

    /// Whether a segment's file is missing, or too short because it was replaced as in a log rotation.
    fn is_segment_lost(&self, node: &Node, first_index: LogIndex, path: &Path) -> bool {
        // The healer replaces a file and its recorded length under this lock.
        let _no_rewrite = self.segment_reads.read();
        let Some(segment) = self.segment_at(first_index) else {
            return false;
        };

        let opened = node.vfs.open(path, OpenMode::READ);
        match opened.and_then(|file| file.len_bytes()) {
            Ok(len_bytes) => len_bytes < segment.len_bytes,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    fn has_unsynced_entries(&self, file: GroupFile) -> bool {
        let GroupFile::Segment(first_index) = file else {
            return false;
        };

        let state = self.lock();
        let segment = state.segments.by_index(first_index);
        segment.is_some_and(|segment| segment.end.next_index() > state.synced.next_index())
    }

    /// Creates the active segment's marker again, without which a restart would take its entries for committed ones.
    fn restore_marker(&self, node: &Node) -> Result<(), IoFailure> {
        let first_index = {
            let state = self.lock();
            let active = state.active_segment().map(|it| it.first.next_index());
            match state.through.marked {
                // Closing the segment removes the marker first.
                Some(marked) if active == Some(marked) && !state.is_roll_reached() => marked,
                Some(_) | None => return Ok(()),
            }
        };

        let dir = node.group_dir(self.id);
        let path = dir.join(file_name(first_index, FileKind::Uncommitted));
        if !node.is_missing(&path) {
            return Ok(());
        }

        node.report_missing(&path);
        create_marker(node, self, first_index)
    }
}
