//! Gives the simulated disk a throughput and a sync latency, so that tests can measure rates in virtual time.
//!
//! Operations return at once and are only recorded. After its step, an [`IoMachine`](crate::IoMachine) waits until they
//! would have completed. The disk transfers one write at a time in order of arrival, also a buffered one. A sync delays only
//! its own thread, as on an SSD.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::SimVfs;

/// The performance of a simulated disk.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpeed {
    /// The rate of all writes together.
    pub bytes_per_s: f64,
    /// The duration of a sync, and what a `direct_sync` write takes beyond its transfer.
    pub sync_latency: Duration,
}

#[derive(Clone, Copy)]
pub(super) enum Operation {
    Write { size_bytes: usize },
    Sync,
}

/// The operations of threads that start together. The next phase begins when all have finished.
type Phase = Vec<VecDeque<Operation>>;

/// The operations of the current step. It records nothing unless the disk has a speed.
#[derive(Default)]
pub(super) struct Timeline {
    speed: Option<DiskSpeed>,
    phases: Vec<Phase>,
    /// When the writes of earlier steps have been transferred.
    idle_at: Option<Instant>,
}

impl Timeline {
    pub(super) fn record(&mut self, operation: Operation) {
        if self.phases.is_empty() {
            self.begin_phase();
        }
        if let Some(thread) = self.phases.last_mut().and_then(|phase| phase.last_mut()) {
            thread.push_back(operation);
        }
    }

    fn begin_phase(&mut self) {
        if self.speed.is_some() {
            self.phases.push(vec![VecDeque::new()]);
        }
    }

    fn begin_thread(&mut self) {
        if let Some(phase) = self.phases.last_mut() {
            phase.push(VecDeque::new());
        }
    }

    /// Returns when the last thread of `phase` finishes.
    fn run(&mut self, mut phase: Phase, speed: DiskSpeed, start: Instant) -> Instant {
        let mut ready_at = vec![start; phase.len()];
        loop {
            let unfinished = (0..phase.len()).filter(|nth| !phase[*nth].is_empty());
            let Some(nth) = unfinished.min_by_key(|nth| ready_at[*nth]) else {
                return ready_at.into_iter().max().unwrap_or(start);
            };

            if let Some(Operation::Write { size_bytes }) = phase[nth].pop_front() {
                let begins_at = ready_at[nth].max(self.idle_at.unwrap_or(start));
                let transfer = Duration::from_secs_f64(size_bytes as f64 / speed.bytes_per_s);
                ready_at[nth] = begins_at + transfer;
                self.idle_at = Some(ready_at[nth]);
            } else {
                ready_at[nth] += speed.sync_latency;
            }
        }
    }
}

impl SimVfs {
    /// Makes writes and syncs take virtual time. Tokio's timers round each step up to a whole millisecond.
    pub fn set_speed(&self, speed: DiskSpeed) {
        self.disk.lock().timeline.speed = Some(speed);
    }

    /// Calls `work` for each item in turn, and times the operations as if each item had its own thread.
    pub(crate) fn as_threads<T>(&self, items: impl Iterator<Item = T>, mut work: impl FnMut(T)) {
        self.disk.lock().timeline.begin_phase();
        for item in items {
            work(item);
            self.disk.lock().timeline.begin_thread();
        }
        self.disk.lock().timeline.begin_phase();
    }

    /// Waits until the operations since the last call have completed.
    pub(crate) async fn complete_operations(&self) {
        if let Some(end) = self.schedule_operations() {
            tokio::time::sleep_until(end).await;
        }
    }

    fn schedule_operations(&self) -> Option<Instant> {
        let timeline = &mut self.disk.lock().timeline;
        let speed = timeline.speed?;

        let phases = std::mem::take(&mut timeline.phases);
        let run = |start, phase| timeline.run(phase, speed, start);
        Some(phases.into_iter().fold(Instant::now(), run))
    }
}
