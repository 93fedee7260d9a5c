//! The work queue of the background worker: groups with entries to write, and files to remove.
//!
//! Each group is queued with the time at which it became dirty, which lets the worker wait until
//! small entries add up to a large write.
//!
//! Invariant: a group is in the write queue at most once, however many entries it has.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_env::IoWake;
use floe_model::RaftGroupId;
use parking_lot::Mutex;

use crate::background::checkpointer::CheckpointNeed;
use crate::log::core::RaftGroupCore;
use crate::log::renewal::SetAside;

/// A file operation for the background worker.
pub(crate) enum FileWork {
    /// Remove the files that lie entirely before the group's log start.
    Clean(Arc<RaftGroupCore>),
    /// Remove the group's compacted segment files that are no longer in use.
    RemoveCompacted(Arc<RaftGroupCore>),
    /// Remove all files of a deleted group.
    RemoveGroup(RaftGroupId),
    /// Move all files of a Raft group out of its directory, before the group is replaced by an empty group with the
    /// same id.
    SetAside(SetAside),
}

/// The work queue of the background worker.
pub(crate) struct BackgroundQueue {
    /// Held for one push or pop.
    inner: Mutex<Inner>,
    wake: IoWake,
}

#[derive(Default)]
struct Inner {
    dirty: VecDeque<DirtyRaftGroup>,
    /// The groups that wait to be prepared for write-through, each at most once.
    unprepared: VecDeque<Arc<RaftGroupCore>>,
    files: VecDeque<FileWork>,
    /// What the next checkpoint is needed for. Each group is named at most once.
    needs: BTreeSet<CheckpointNeed>,
    journal_space_wanted: bool,
    file_check_wanted: bool,
    closing: bool,
    /// Whether the worker has stopped.
    ended: bool,
}

/// A group with entries to write.
pub(crate) struct DirtyRaftGroup {
    pub(crate) group: Arc<RaftGroupCore>,
    pub(crate) since: Duration,
}

/// A snapshot of the work that is waiting for the background worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingWork {
    /// The time since which the Raft group at the front of the write queue has had entries waiting to be written to
    /// its segment file.
    pub(crate) dirty_since: Option<Duration>,
    pub(crate) dirty_groups: usize,
    pub(crate) journal_space_wanted: bool,
    pub(crate) closing: bool,
}

impl BackgroundQueue {
    pub(crate) fn new(wake: IoWake) -> Self {
        Self {
            inner: Mutex::new(Inner::default()),
            wake,
        }
    }

    /// Queues a Raft group that now has entries to write to its segment file. The group must not be in the queue
    /// already.
    pub(crate) fn push_dirty(&self, group: Arc<RaftGroupCore>, now: Duration) {
        let mut inner = self.inner.lock();
        inner.dirty.push_back(DirtyRaftGroup { group, since: now });
        if inner.dirty.len() == 1 {
            drop(inner);
            self.wake.wake();
        }
    }

    /// Puts a Raft group that still has entries to write at the back of the queue. Does not wake the background
    /// worker, because the worker may be pausing before it retries a failed write.
    pub(crate) fn return_dirty(&self, dirty: DirtyRaftGroup) {
        self.inner.lock().dirty.push_back(dirty);
    }

    /// Puts a group at the front of the queue, so that the worker continues with it immediately.
    pub(crate) fn push_dirty_front(&self, dirty: DirtyRaftGroup) {
        self.inner.lock().dirty.push_front(dirty);
    }

    pub(crate) fn pop_dirty(&self) -> Option<DirtyRaftGroup> {
        self.inner.lock().dirty.pop_front()
    }

    pub(crate) fn push_unprepared(&self, group: Arc<RaftGroupCore>) {
        self.inner.lock().unprepared.push_back(group);
        self.wake.wake();
    }

    pub(crate) fn has_unprepared(&self) -> bool {
        !self.inner.lock().unprepared.is_empty()
    }

    pub(crate) fn pop_unprepared(&self) -> Option<Arc<RaftGroupCore>> {
        self.inner.lock().unprepared.pop_front()
    }

    pub(crate) fn push_files(&self, work: FileWork) {
        let mut inner = self.inner.lock();
        if inner.ended {
            // The background worker has stopped. Dropping `work` signals to any waiting caller that the file
            // operation will never run.
            return;
        }
        inner.files.push_back(work);
        drop(inner);
        self.wake.wake();
    }

    /// Puts an unfinished file operation back at the front of the queue. The order must be kept, because the
    /// removal of a deleted Raft group's files has to finish before a new group reuses the same id.
    pub(crate) fn return_files(&self, work: FileWork) {
        self.inner.lock().files.push_front(work);
    }

    pub(crate) fn pop_files(&self) -> Option<FileWork> {
        self.inner.lock().files.pop_front()
    }

    /// The time since which the Raft group at the front of the write queue has had entries waiting to be written to
    /// its segment file.
    pub(crate) fn dirty_since(&self) -> Option<Duration> {
        let inner = self.inner.lock();
        inner.dirty.front().map(|first| first.since)
    }

    /// Asks for a checkpoint of all groups soon.
    pub(crate) fn want_checkpoint(&self) {
        self.want_checkpoint_for(CheckpointNeed::All);
    }

    /// Asks for a checkpoint soon that syncs at least the groups of `need`.
    pub(crate) fn want_checkpoint_for(&self, need: CheckpointNeed) {
        self.inner.lock().needs.insert(need);
        self.wake.wake();
    }

    pub(crate) fn is_checkpoint_wanted(&self) -> bool {
        !self.inner.lock().needs.is_empty()
    }

    pub(crate) fn take_checkpoint_needs(&self) -> BTreeSet<CheckpointNeed> {
        std::mem::take(&mut self.inner.lock().needs)
    }

    /// Requests journal space: the worker takes a checkpoint as soon as one can free a segment.
    pub(crate) fn want_journal_space(&self) {
        self.inner.lock().journal_space_wanted = true;
        self.wake.wake();
    }

    /// Asks the worker to look for deleted files.
    pub(crate) fn want_file_check(&self) {
        self.inner.lock().file_check_wanted = true;
        self.wake.wake();
    }

    pub(crate) fn take_file_check(&self) -> bool {
        std::mem::take(&mut self.inner.lock().file_check_wanted)
    }

    /// Tells the worker to write and sync all remaining entries and then stop.
    pub(crate) fn close(&self) {
        self.inner.lock().closing = true;
        self.wake.wake();
    }

    /// Marks the worker as stopped and drops the queued file operations.
    pub(crate) fn end(&self) {
        let mut inner = self.inner.lock();
        inner.ended = true;
        inner.files.clear();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.inner.lock().closing
    }

    pub(crate) fn wake(&self) {
        self.wake.wake();
    }

    /// Returns the pending work, and clears the request for journal space.
    pub(crate) fn pending(&self) -> PendingWork {
        let mut inner = self.inner.lock();
        PendingWork {
            dirty_since: inner.dirty.front().map(|first| first.since),
            dirty_groups: inner.dirty.len(),
            journal_space_wanted: std::mem::take(&mut inner.journal_space_wanted),
            closing: inner.closing,
        }
    }
}
