//! What waits for the segment machine: groups with entries to write, files to remove.
//!
//! A group stands here at most once, however many entries it has, with the time since when it
//! waits: the machine lets small entries gather until they are a large write.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use floe_env::IoWake;
use floe_model::RaftGroupId;
use parking_lot::Mutex;

use crate::log::core::RaftGroupCore;
use crate::log::renewal::SetAside;

/// One piece of background work on files.
pub(crate) enum FileWork {
    /// Remove what lies wholly before the group's log start.
    Clean(Arc<RaftGroupCore>),
    /// Remove all files of a deleted group.
    RemoveGroup(RaftGroupId),
    /// Move all files of a group away, before it begins anew.
    SetAside(SetAside),
}

/// The queue of the segment machine.
pub(crate) struct SegmentWork {
    /// Held for one push or pop.
    inner: Mutex<Inner>,
    wake: IoWake,
}

#[derive(Default)]
struct Inner {
    dirty: VecDeque<DirtyRaftGroup>,
    files: VecDeque<FileWork>,
    checkpoint_wanted: bool,
    room_wanted: bool,
    closing: bool,
    /// The machine is gone.
    ended: bool,
}

/// A group with entries to write.
pub(crate) struct DirtyRaftGroup {
    pub(crate) group: Arc<RaftGroupCore>,
    pub(crate) since: Duration,
}

/// What the machine does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingWork {
    /// Since when the first group waits that has something to write.
    pub(crate) dirty_since: Option<Duration>,
    pub(crate) checkpoint_wanted: bool,
    pub(crate) room_wanted: bool,
    pub(crate) closing: bool,
}

impl SegmentWork {
    pub(crate) fn new(wake: IoWake) -> Self {
        Self {
            inner: Mutex::new(Inner::default()),
            wake,
        }
    }

    /// Queues a group that has something to write since now and is not queued.
    pub(crate) fn push_dirty(&self, group: Arc<RaftGroupCore>, now: Duration) {
        let mut inner = self.inner.lock();
        inner.dirty.push_back(DirtyRaftGroup { group, since: now });
        if inner.dirty.len() == 1 {
            drop(inner);
            self.wake.wake();
        }
    }

    /// Queues again what the machine took and could not finish, behind the others. It does not wake
    /// itself: that would end the pause before its next try.
    pub(crate) fn return_dirty(&self, dirty: DirtyRaftGroup) {
        self.inner.lock().dirty.push_back(dirty);
    }

    /// Queues again what has more to write at once.
    pub(crate) fn go_on_with(&self, dirty: DirtyRaftGroup) {
        self.inner.lock().dirty.push_front(dirty);
    }

    pub(crate) fn pop_dirty(&self) -> Option<DirtyRaftGroup> {
        self.inner.lock().dirty.pop_front()
    }

    pub(crate) fn push_files(&self, work: FileWork) {
        let mut inner = self.inner.lock();
        if inner.ended {
            // Dropping the work tells a waiting caller that it will never be done.
            return;
        }
        inner.files.push_back(work);
        drop(inner);
        self.wake.wake();
    }

    /// Puts work back at the front of the queue, because a group's renewal may be queued behind its removal.
    pub(crate) fn return_files(&self, work: FileWork) {
        self.inner.lock().files.push_front(work);
    }

    pub(crate) fn pop_files(&self) -> Option<FileWork> {
        self.inner.lock().files.pop_front()
    }

    /// Since when the first group waits that has something to write.
    pub(crate) fn dirty_since(&self) -> Option<Duration> {
        let inner = self.inner.lock();
        inner.dirty.front().map(|first| first.since)
    }

    /// Asks for a checkpoint soon.
    pub(crate) fn want_checkpoint(&self) {
        self.inner.lock().checkpoint_wanted = true;
        self.wake.wake();
    }

    /// Asks for room in the journal: a checkpoint as soon as it can free something.
    pub(crate) fn want_room(&self) {
        self.inner.lock().room_wanted = true;
        self.wake.wake();
    }

    /// Ends the machine after everything that can be written is written and synced.
    pub(crate) fn close(&self) {
        self.inner.lock().closing = true;
        self.wake.wake();
    }

    /// The machine does nothing any more.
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

    /// What is there to do; clears the wishes for a checkpoint and for room.
    pub(crate) fn pending(&self) -> PendingWork {
        let mut inner = self.inner.lock();
        PendingWork {
            dirty_since: inner.dirty.front().map(|first| first.since),
            checkpoint_wanted: std::mem::take(&mut inner.checkpoint_wanted),
            room_wanted: std::mem::take(&mut inner.room_wanted),
            closing: inner.closing,
        }
    }
}
