//! The background worker, which writes partition segments, takes checkpoints and removes files.
//!
//! Each step does a bounded amount of every kind of work that is due, so a long checkpoint and
//! segment writes cannot starve each other. When no group is dirty the worker sleeps without a
//! timer, so idle partitions cost no CPU time.
//!
//! Invariants:
//! - Only this worker creates, closes and removes partition segments, and writes checkpoint images.
//! - A write that fails for lack of disk space or file descriptors is retried after a pause. Any
//!   other I/O error poisons the store.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::{IoMachine, Step};

use crate::StoreError;
use crate::background::checkpointer::{
    CheckpointNeed, Checkpointer, Progress, awaits_writes, is_late, reappend_oldest,
};
use crate::background::file_removal::{clean, reclaim_group};
use crate::background::file_watch::FileWatch;
use crate::background::queue::{DirtyRaftGroup, FileWork, PendingWork};
use crate::background::reclaim::Reclaimer;
use crate::background::reserve::HeldBack;
use crate::background::segment_write::next_chunk_bytes;
use crate::background::segment_writers::SegmentWriters;
use crate::compacted::removal::remove_unused;
use crate::io_failure::IoFailure;
use crate::node_meta::NodeMeta;
use crate::shared::Node;
use crate::wal::write_through::preparation::prepare;

/// The usual time that applied entries wait to be batched into a larger write.
const LINGER: Duration = Duration::from_secs(5);
/// Closing a segment waits in the same queue, so even a long checkpoint interval allows no more than this.
const SATURATED_LINGER: Duration = Duration::from_secs(15);
/// The pause before a write is retried on a full disk.
const SPACE_RETRY: Duration = Duration::from_millis(500);
/// The shortest pause between checkpoints, unless they are freeing a journal that is more than a quarter full.
const PRESSED_PAUSE: Duration = Duration::from_millis(100);
/// The interval between free space checks while there is data to write. What producers add in this time must be much less
/// than the disk reserve.
const SPACE_CHECK: Duration = Duration::from_millis(10);
/// How long the disk counts as full after a write fails for lack of space. This exceeds the retry
/// interval, so that the status does not flap between retries.
const SPACE_HOLD: Duration = Duration::from_secs(2);
const _: () = assert!(SPACE_RETRY.as_millis() < SPACE_HOLD.as_millis());

/// While the worker is late, a step writes up to this many chunks or bytes. With one small chunk per step, the memory would
/// fill up during a checkpoint, whose steps take much longer. Chunks of one default batch reach both limits together.
const LATE_CHUNKS_MAX: usize = 1024;
const LATE_BYTES_MAX: u64 = 16 << 20;
/// With a backlog, this many groups are written together, or as many as hold this fraction of the memory for entries.
const TOGETHER_GROUPS_MAX: usize = 64;
const TOGETHER_MEMORY_DIVISOR: u64 = 32;

/// The state of the background worker.
pub(crate) struct BackgroundWorker {
    node: Arc<Node>,
    checkpointer: Checkpointer,
    reclaimer: Reclaimer,
    writers: SegmentWriters,
    held_back: HeldBack,
    file_watch: FileWatch,
    /// See [`reappend_oldest`].
    copies_in_flight: Arc<()>,
    /// The time at which the oldest data that is not in a synced segment appeared.
    unsynced_since: Option<Duration>,
    /// Set when a periodic checkpoint becomes due. Entries that were queued at or before this time are written to
    /// their segment files without further delay, so that the checkpoint includes them.
    write_up_to: Option<Duration>,
    last_checkpoint: Duration,
    /// When to check next whether a checkpoint could free journal space.
    journal_space_at: Option<Duration>,
    space_checked: Option<Duration>,
    /// The count of out-of-space write failures at the last free space check.
    refused_writes: u64,
    refused_at: Option<Duration>,
    /// Whether the running checkpoint is the last one before shutdown, which means that it started during shutdown
    /// after all entries had been written.
    is_last: bool,
    /// Whether the final checkpoint before shutdown has completed.
    closed: bool,
}

impl BackgroundWorker {
    pub(crate) fn new(node: Arc<Node>, checkpointer: Checkpointer) -> Self {
        let now = node.clock.now();
        Self {
            writers: SegmentWriters::new(&node.spawn),
            node,
            checkpointer,
            reclaimer: Reclaimer::default(),
            held_back: HeldBack::default(),
            file_watch: FileWatch::default(),
            copies_in_flight: Arc::default(),
            unsynced_since: None,
            write_up_to: None,
            last_checkpoint: now,
            journal_space_at: None,
            space_checked: None,
            refused_writes: 0,
            refused_at: None,
            is_last: false,
            closed: false,
        }
    }

    /// Polls the free disk space. A full disk is polled less often, so that the status does not flap when free space is
    /// close to the reserve.
    fn check_space(&mut self, now: Duration) {
        let pause = match self.node.health.is_disk_full() {
            true => SPACE_RETRY,
            false => SPACE_CHECK,
        };
        if self.space_checked.is_some_and(|at| now < at + pause) {
            return;
        }
        self.space_checked = Some(now);
        let (config, health) = (&self.node.config, &self.node.health);
        let refused_writes = health.refused_writes();
        if std::mem::replace(&mut self.refused_writes, refused_writes) != refused_writes {
            self.refused_at = Some(now);
        }
        let is_held = self.refused_at.is_some_and(|at| now < at + SPACE_HOLD);
        health.set_refusing(is_held);
        if let Ok(free) = self.node.vfs.available_bytes(&config.dir) {
            // Accepted entries that are still in memory will take their space whatever happens.
            let free = free.saturating_sub(self.node.budget.unwritten_bytes());
            health.set_disk_full(is_held || free < config.disk_reserve_bytes);
        }
    }

    /// Handles an I/O failure. If the operation can be retried, the worker pauses. Any other failure stops the
    /// node's storage permanently, and the worker exits in its next step.
    fn fail(&mut self, failure: IoFailure) -> Step {
        match self.node.note_failure(failure) {
            StoreError::Full => Step::IdleFor(SPACE_RETRY),
            _ => Step::Again,
        }
    }

    /// The longest time that applied entries wait. On a saturated disk, many groups need longer to gather a worthwhile write.
    fn linger(&self, now: Duration) -> Duration {
        let node = &self.node;
        let longest = Duration::from_millis(node.config.checkpoint_interval_ms) / 2;

        match node.budget.allowance_bytes() > 0 && node.saturation.is_saturated(now) {
            true => longest.min(SATURATED_LINGER),
            false => longest.min(LINGER),
        }
    }

    /// Whether the group at the front of the write queue should be written now.
    fn is_write_due(&self, now: Duration, pending: PendingWork) -> bool {
        let Some(since) = pending.dirty_since else {
            return false;
        };
        let usage = self.node.space.usage();
        pending.closing
            || now >= since + self.linger(now)
            || self.write_up_to.is_some_and(|upto| since <= upto)
            || self.node.budget.is_write_due()
            || usage.used * 2 > usage.max
    }

    /// Takes the groups to write next. While the worker keeps up, that is one group, so that journal writes do not queue
    /// behind a burst. On a full disk it is also one, because each write must see the space that the previous one left.
    fn next_to_write(&mut self) -> Vec<DirtyRaftGroup> {
        let node = &self.node;
        if !node.budget.is_backlogged() || node.health.is_disk_full() {
            return Vec::from_iter(self.held_back.pop_dirty(node));
        }
        let (mut groups, mut size_bytes) = (Vec::new(), 0);
        while groups.len() < TOGETHER_GROUPS_MAX
            && size_bytes < node.config.tail_bytes.div_ceil(TOGETHER_MEMORY_DIVISOR)
            && let Some(dirty) = self.held_back.pop_dirty(node)
        {
            size_bytes += next_chunk_bytes(&dirty.group);
            groups.push(dirty);
        }
        groups
    }

    /// Writes a chunk of each of the next groups, and returns their number.
    fn write_next(&mut self, now: Duration) -> Result<usize, Step> {
        let groups = self.next_to_write();
        let mut result = Ok(groups.len());
        for (dirty, written) in self.writers.write(&self.node, groups) {
            match written {
                Ok(outcome) => {
                    let has_more = outcome.more;
                    self.checkpointer.note(&dirty.group, outcome);
                    self.requeue(dirty, has_more, now);
                }
                Err(failure) => {
                    self.node.work.return_dirty(dirty);
                    // A failure that can be retried must not hide one that has stopped the store.
                    if result != Err(Step::Again) {
                        result = Err(self.fail(failure));
                    }
                }
            }
        }
        result
    }

    /// Returns a group to the write queue after a write, if it has work left.
    fn requeue(&self, dirty: DirtyRaftGroup, has_more: bool, now: Duration) {
        let work = &self.node.work;
        if has_more {
            // Under load, requeue at the back so that one busy group cannot starve the others.
            return match self.node.budget.is_write_due() {
                true => work.return_dirty(dirty),
                false => work.push_dirty_front(dirty),
            };
        }
        // Check for more work under the group's lock, so that a concurrently applied entry is not missed.
        let mut state = dirty.group.lock();
        let again = state.has_work();
        state.in_write_queue = again;
        drop(state);
        if again {
            work.return_dirty(DirtyRaftGroup {
                since: now,
                ..dirty
            });
        }
    }

    fn write_some(&mut self, now: Duration) -> Result<(), Step> {
        let limit_bytes = self.node.counters.segment_bytes() + LATE_BYTES_MAX;
        let mut chunks = 0;
        while chunks < LATE_CHUNKS_MAX {
            chunks += self.write_next(now)?.max(1);
            let node = &self.node;
            let is_late =
                self.checkpointer.is_running() && is_late(node) && node.budget.is_write_due();
            if !is_late || node.counters.segment_bytes() >= limit_bytes {
                break;
            }
        }
        Ok(())
    }

    /// Takes a step for the next group that waits for write-through. Returns whether there was one.
    fn prepare_one(&mut self) -> Result<bool, Step> {
        let Some(group) = self.node.work.pop_unprepared() else {
            return Ok(false);
        };
        let step = prepare(&self.node, &group, &mut self.checkpointer);
        match step {
            Ok(true) if !self.node.health.is_disk_full() => self.node.work.push_unprepared(group),
            Ok(_) | Err(_) => group.lock().through.is_preparing = false,
        }
        step.map(|_| true).map_err(|failure| self.fail(failure))
    }

    fn remove_some(&mut self) -> Result<bool, Step> {
        let Some(work) = self.node.work.pop_files() else {
            return Ok(false);
        };
        let removed = match &work {
            FileWork::Clean(group) => clean(&self.node, group, &mut self.reclaimer),
            FileWork::RemoveCompacted(group) => {
                remove_unused(&self.node, group, &mut self.reclaimer)
            }
            FileWork::RemoveGroup(id) => {
                reclaim_group(&self.node, *id, &mut self.reclaimer).map(|()| false)
            }
            FileWork::SetAside(files) => files.carry_out(&self.node).map(|()| false),
        };
        match (removed, work) {
            (Ok(true), work) => self.node.work.push_files(work),
            (Ok(false), FileWork::SetAside(files)) => {
                // The unsynced files of the replaced Raft group are gone. Forget them, so that they are not
                // attributed to the new group with the same id.
                self.checkpointer.forget(files.id);
                files.finish();
            }
            (
                Ok(false),
                FileWork::Clean(_) | FileWork::RemoveCompacted(_) | FileWork::RemoveGroup(_),
            ) => {}
            (Err(source), work) => {
                // Retry the file operation later, except for moving a Raft group's files away (`SetAside`). The
                // caller of a move blocks group deletions while it waits, and those deletions could free disk
                // space. That caller receives an error instead, and retries.
                if !matches!(work, FileWork::SetAside(_)) {
                    self.node.work.return_files(work);
                }
                let path = PathBuf::from(&self.node.config.dir);
                return Err(self.fail(IoFailure::write(&path, source)));
            }
        }
        Ok(true)
    }

    /// Starts a checkpoint if one is due, and performs one step of the running checkpoint. Returns whether it has ended.
    fn checkpoint(&mut self, now: Duration, pending: PendingWork) -> Result<bool, Step> {
        let is_unsynced = pending.dirty_since.is_some() || self.checkpointer.is_dirty();
        self.unsynced_since = is_unsynced.then(|| self.unsynced_since.unwrap_or(now));
        if self.write_up_to.is_none() && self.sync_at().is_some_and(|at| now >= at) {
            self.write_up_to = Some(now);
        }
        if pending.journal_space_wanted {
            let soonest = self.last_checkpoint + PRESSED_PAUSE;
            self.journal_space_at =
                Some(self.journal_space_at.map_or(soonest, |at| at.min(soonest)));
        }

        if !self.checkpointer.is_running() && !self.begin_checkpoint(now, pending) {
            return Ok(false);
        }

        let was_late = is_late(&self.node);
        match self.checkpointer.advance(&self.node) {
            Ok(Progress::Running) => Ok(false),
            Ok(Progress::Ended {
                has_freed,
                has_synced_for_space,
            }) => {
                // The disk already syncs as fast as it can. A periodic checkpoint would only sync the same groups sooner,
                // and free nothing until it has synced all of them.
                if was_late && (has_freed || has_synced_for_space) {
                    self.restart_interval();
                }
                self.end_checkpoint(now, has_freed);
                Ok(true)
            }
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Begins a checkpoint if one is due, and returns whether it did.
    fn begin_checkpoint(&mut self, now: Duration, pending: PendingWork) -> bool {
        let is_written = |upto| pending.dirty_since.is_none_or(|since| since > upto);
        let is_periodic = self.write_up_to.is_some_and(is_written);
        let is_last = pending.closing && pending.dirty_since.is_none();
        let is_wanted = self.wanted_checkpoint_at().is_some_and(|at| now >= at);

        let mut frees_space = false;
        if self.journal_space_at.is_some_and(|at| now >= at) {
            // A checkpoint frees nothing until the entries of the oldest journal segment are written.
            frees_space = !awaits_writes(&self.node);
            self.journal_space_at = (!frees_space).then_some(now + PRESSED_PAUSE);
        }
        if !(is_periodic || is_last || is_wanted || frees_space) {
            return false;
        }

        let mut needs = self.node.work.take_checkpoint_needs();
        if frees_space {
            needs.insert(CheckpointNeed::JournalSpace);
        }
        if is_periodic || is_last {
            needs.insert(CheckpointNeed::All);
        }
        if needs.contains(&CheckpointNeed::All) {
            self.restart_interval();
        }

        self.is_last = is_last;
        self.checkpointer.begin(&self.node, &needs);
        let running = &self.node.counters.checkpoint_is_running;
        running.store(true, Ordering::Relaxed);
        true
    }

    /// Schedules the next checkpoint if the journal is still more than a quarter full.
    fn end_checkpoint(&mut self, now: Duration, has_freed: bool) {
        let running = &self.node.counters.checkpoint_is_running;
        running.store(false, Ordering::Relaxed);
        self.last_checkpoint = now;
        self.closed = self.is_last;

        let usage = self.node.space.usage();
        let is_pressed = usage.used * 4 >= usage.max && usage.sealed > 0;
        if !is_pressed || self.node.work.is_closing() {
            self.journal_space_at = None;
            return;
        }

        let has_queued = reappend_oldest(&self.node, &self.copies_in_flight);
        if has_freed {
            self.journal_space_at = Some(now);
        } else if has_queued || self.checkpointer.is_dirty() || usage.is_full {
            self.journal_space_at = Some(now + PRESSED_PAUSE);
        }
    }

    fn restart_interval(&mut self) {
        self.unsynced_since = None;
        self.write_up_to = None;
    }

    /// The time of the checkpoint that was requested, if any.
    fn wanted_checkpoint_at(&self) -> Option<Duration> {
        let is_wanted = self.node.work.is_checkpoint_wanted();
        is_wanted.then(|| self.last_checkpoint + PRESSED_PAUSE)
    }

    /// The time of the next periodic checkpoint, or `None` if everything is synced.
    fn sync_at(&self) -> Option<Duration> {
        let interval = Duration::from_millis(self.node.config.checkpoint_interval_ms);
        self.unsynced_since.map(|since| since + interval)
    }

    /// Whether `node.meta` does not record the newest journal segment yet.
    fn has_unnoted_segment(&self) -> bool {
        self.node.space.begun().0 > u64::from(self.node.meta.now().journal_seq)
    }

    /// Records a newly begun journal segment in `node.meta`. After a checkpoint, also records how far it is filled.
    fn note_segment(&self, has_checkpointed: bool) -> Result<(), Step> {
        let node = &self.node;
        let (seg_seq, extent) = node.space.begun();
        // On a saturated disk, the two syncs would hold up segment writes for too long.
        let may_update = has_checkpointed
            && (self.closed || !node.saturation.is_saturated(node.clock.now()))
            && !node.health.is_disk_full();
        let has_grown = may_update && extent > node.meta.now().journal_extent;
        if !has_grown && !self.has_unnoted_segment() {
            return Ok(());
        }
        let change = |meta: &mut NodeMeta| meta.note_segment(seg_seq, extent);
        let noted = node.meta.change(&*node.vfs, &node.config.dir, change);
        match noted.map_err(|failure| node.note_failure(failure)) {
            // Continue on a full disk, because the worker's other tasks may free space.
            Ok(()) | Err(StoreError::Full) => Ok(()),
            Err(_) => Err(Step::Again),
        }
    }

    /// Looks for deleted files if that was requested.
    fn check_files(&mut self) -> Result<(), Step> {
        let node = &self.node;
        if !node.work.take_file_check() {
            return Ok(());
        }

        let image = self.checkpointer.current_image(node);
        let checked = self.file_watch.check(node, image.as_deref());
        match checked.map_err(|failure| node.note_failure(failure)) {
            // The next check tries again.
            Ok(()) | Err(StoreError::Full) => Ok(()),
            Err(_) => Err(Step::Again),
        }
    }

    /// Computes how long the worker can sleep before its next deadline.
    fn rest(&self, now: Duration) -> Step {
        let dirty_since = self.node.work.dirty_since();
        let wakes = [
            dirty_since.map(|since| since + self.linger(now)),
            self.wanted_checkpoint_at(),
            self.journal_space_at,
            self.reclaimer.due_at(),
            self.sync_at(),
            (self.node.health.is_disk_full() || self.has_unnoted_segment())
                .then_some(now + SPACE_RETRY),
        ];
        match wakes.into_iter().flatten().min() {
            Some(at) if at <= now => Step::Again,
            Some(at) => Step::IdleFor(at - now),
            None => Step::Idle,
        }
    }

    fn next(&mut self) -> Step {
        if self.node.health.poisoned().is_some() {
            // Never write after a failed sync. Reads keep working without this worker.
            return Step::Done;
        }
        let closing = self.node.work.is_closing();
        match self.work() {
            Ok(step) => step,
            // The disk is full during shutdown. Stop now; crash recovery restores the unwritten
            // entries from the journal.
            Err(Step::IdleFor(_)) if closing => Step::Done,
            Err(step) => step,
        }
    }

    fn work(&mut self) -> Result<Step, Step> {
        let now = self.node.clock.now();
        let pending = self.node.work.pending();
        if self.closed {
            return Ok(Step::Done);
        }
        self.node.budget.set_waiting_groups(pending.dirty_groups);
        if pending.dirty_since.is_some() || self.node.health.is_disk_full() {
            self.check_space(now);
        }
        if !pending.closing {
            self.held_back.retry(&self.node, now);
        }
        self.check_files()?;
        let removed = self.remove_some()?;
        match self.node.health.is_disk_full() {
            true => self.reclaimer.free_all(),
            false => self.reclaimer.step(now),
        }
        let synced = self.checkpointer.sync_large(&self.node);
        let synced = synced.map_err(|failure| self.fail(failure))?;
        let prepared = !pending.closing && self.prepare_one()?;
        let due = self.is_write_due(now, pending);
        let written = if due { self.write_some(now) } else { Ok(()) };
        // A write that lacks space must not hold up checkpoints, because trimming a log waits for one.
        if !matches!(written, Err(Step::IdleFor(_))) || pending.closing {
            written?;
        }
        let has_checkpointed = self.checkpoint(now, pending)?;
        if !self.checkpointer.is_running() {
            written?;
        }
        self.note_segment(has_checkpointed)?;
        // Do not sleep during shutdown. A checkpoint that started before the shutdown must be followed by one more,
        // final checkpoint.
        let busy = removed
            || synced
            || prepared
            || due
            || self.checkpointer.is_running()
            || pending.closing;
        Ok(if busy { Step::Again } else { self.rest(now) })
    }
}

impl IoMachine for BackgroundWorker {
    fn step(&mut self) -> Step {
        let now = self.node.clock.now();
        self.node.counters.background_time.stop(now);
        self.node.counters.background_time.start(now);
        let step = self.next();
        if !matches!(step, Step::Again) {
            let now = self.node.clock.now();
            self.node.counters.background_time.stop(now);
        }
        match step {
            Step::Done => self.node.work.end(),
            Step::Idle => self.writers.release(),
            Step::Again | Step::IdleFor(_) => {}
        }
        step
    }
}
