//! The journal writer's input: one FIFO queue of frames for all Raft groups.
//!
//! Invariants:
//! - A group's frames are queued in the order in which they changed its in-memory state, because
//!   they are pushed under the group's lock.
//! - The queue is bounded in bytes. An append that would exceed the bound is refused before it
//!   changes any state.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Clock, IoWake};
use floe_model::{LogId, LogIndex};
use floe_record::Entry;
use parking_lot::Mutex;

use crate::log::core::RaftGroupCore;
use crate::log::position::LogPosition;
use crate::wal::frame::{Reference, SegmentPosition};
use crate::{LogKind, OnDurable};

/// The queue's capacity in bytes. An empty queue also accepts a single larger append.
pub(crate) const QUEUE_BYTES_MAX: u64 = 64 << 20;

/// A change to one group that is waiting to be written to the journal.
pub(crate) struct QueuedFrame {
    pub(crate) group: Arc<RaftGroupCore>,
    pub(crate) body: FrameBody,
    /// The group's highest applied index plus one when the frame was queued, or 0 if nothing was
    /// applied.
    pub(crate) applied: u64,
    /// Bytes of the frame in the journal.
    pub(crate) size_bytes: u64,
    pub(crate) done: Option<OnDurable>,
}

/// What the frame says.
pub(crate) enum FrameBody {
    Append {
        entry: Arc<Entry>,
        generation: u64,
        reappend: bool,
        /// Set if the entry was written through, so that the frame holds only a reference.
        stored_at: Option<SegmentPosition>,
    },
    /// Repeats the reference to an unreadable entry.
    Reference(LogId, Reference),
    TruncateFrom(LogIndex),
    Vote(Bytes),
    LogStart {
        position: LogPosition,
        reset: bool,
    },
    Create {
        kind: LogKind,
        meta: Bytes,
    },
    Delete,
    Renew {
        kind: LogKind,
        meta: Bytes,
    },
    /// A barrier that writes nothing to the journal. Its callback runs once all changes queued before it are
    /// durable.
    Nothing,
}

/// The queue; pushing wakes the writer.
pub(crate) struct JournalQueue {
    /// Held for one push or one take.
    inner: Mutex<Inner>,
    wake: IoWake,
    clock: Arc<dyn Clock>,
}

struct Inner {
    frames: VecDeque<QueuedFrame>,
    bytes: u64,
    /// The time at which the writer started on its current work, or `None` while it is idle.
    busy_since: Option<Duration>,
    /// Whether the writer should write an empty bundle when it is idle, to measure the disk's latency.
    is_probe_wanted: bool,
    closing: bool,
    closed: bool,
}

impl JournalQueue {
    pub(crate) fn new(wake: IoWake, clock: Arc<dyn Clock>) -> Self {
        Self {
            inner: Mutex::new(Inner {
                frames: VecDeque::new(),
                bytes: 0,
                busy_since: None,
                is_probe_wanted: false,
                closing: false,
                closed: false,
            }),
            wake,
            clock,
        }
    }

    /// Whether the queue can accept `bytes` more. Only appends are subject to this limit.
    pub(crate) fn has_capacity(&self, bytes: u64) -> bool {
        let inner = self.inner.lock();
        inner.bytes == 0 || inner.bytes + bytes <= QUEUE_BYTES_MAX
    }

    pub(crate) fn is_closed(&self) -> bool {
        let inner = self.inner.lock();
        inner.closing || inner.closed
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.inner.lock().bytes
    }

    /// How long the journal writer has had queued work without completing a write.
    pub(crate) fn busy_for(&self) -> Duration {
        let since = self.inner.lock().busy_since;
        since.map_or(Duration::ZERO, |since| {
            self.clock.now().saturating_sub(since)
        })
    }

    /// Queues frames in order. If the writer has stopped, returns the frames to the caller instead.
    pub(crate) fn push(&self, frames: impl IntoIterator<Item = QueuedFrame>) -> Vec<QueuedFrame> {
        let mut inner = self.inner.lock();
        if inner.closed {
            return frames.into_iter().collect();
        }
        for frame in frames {
            inner.bytes += frame.size_bytes;
            inner.frames.push_back(frame);
        }
        // A busy writer looks at the queue again when it has finished.
        if inner.busy_since.is_none() && !inner.frames.is_empty() {
            inner.busy_since = Some(self.clock.now());
            drop(inner);
            self.wake.wake_after_ready_tasks();
        }
        Vec::new()
    }

    /// Moves frames to `into` as long as `fits` accepts them, but at least one if any is
    /// queued. Returns `true` if the queue is closing and is now empty.
    pub(crate) fn take(
        &self,
        into: &mut Vec<QueuedFrame>,
        mut fits: impl FnMut(&QueuedFrame) -> bool,
    ) -> bool {
        let mut inner = self.inner.lock();
        let mut bytes = 0;
        while let Some(next) = inner.frames.front() {
            if !fits(next) && !into.is_empty() {
                break;
            }
            bytes += next.size_bytes;
            into.extend(inner.frames.pop_front());
        }
        inner.bytes -= bytes;
        inner.busy_since = (!into.is_empty()).then(|| self.clock.now());
        inner.closing && inner.frames.is_empty()
    }

    pub(crate) fn want_probe(&self) {
        self.inner.lock().is_probe_wanted = true;
        self.wake.wake();
    }

    pub(crate) fn take_probe(&self) -> bool {
        std::mem::take(&mut self.inner.lock().is_probe_wanted)
    }

    /// Refuses new changes; the writer ends once the queue is empty.
    pub(crate) fn close(&self) {
        self.inner.lock().closing = true;
        self.wake.wake();
    }

    /// Called by the writer at its end.
    pub(crate) fn set_closed(&self) {
        self.inner.lock().closed = true;
    }
}
