//! The task of one run, which applies its committed entries, and ends it after a failure or a pause.
//!
//! Each run has its own task, so that neither the journal's thread nor the task of a link becomes a serial stage.
//!
//! Invariants:
//! - The task takes an entry and applies it under one lock of the state machine, so openraft finds it applied.
//! - If openraft refuses the report, the replica stops. Its log is never shortened to what openraft knows.

use std::io;
use std::sync::Arc;

use floe_model::LogId;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::oneshot;

use super::audit;
use super::gate::STEADY_GAP;
use super::positions::{Event, Positions};
use super::report::QueuedReport;
use super::run::PendingEntry;
use crate::binding::shared_applier::SharedApplier;
use crate::node::core::NodeCore;
use crate::replica::Replica;

pub(super) struct RunTask {
    pub(super) core: Arc<NodeCore>,
    pub(super) replica: Arc<Replica>,
    pub(super) applier: SharedApplier,
    pub(super) positions: Arc<Positions>,
    pub(super) applied: LogId,
}

impl RunTask {
    /// Runs until `ended` delivers the run's report and openraft has answered it, or until `ended` is closed.
    pub(super) async fn run(mut self, mut ended: oneshot::Receiver<QueuedReport>) {
        let mut pause_check = std::pin::pin!(tokio::time::sleep(STEADY_GAP));

        let report = loop {
            tokio::select! {
                biased;
                report = &mut ended => break report.ok(),
                event = self.positions.next_event(self.applied) => match event {
                    Event::Committed(id) => self.apply_or_stop(id).await,
                    Event::Failed => self.end_run(),
                },
                () = &mut pause_check => {
                    let steady_until = self.replica.commits.lock().gate.steady_until();
                    let left = steady_until.saturating_sub(self.core.now());
                    if left.is_zero() {
                        self.end_run();
                    }
                    pause_check.set(tokio::time::sleep(left));
                }
            }
        };

        self.positions.forget_task();
        if let Some(report) = report {
            report.answered.await;
            self.check_stored(report.last);
        }
    }

    async fn apply_or_stop(&mut self, committed: LogId) {
        if let Err(error) = self.apply(committed).await {
            self.stop(&error);
        }
        self.applied = committed;
    }

    async fn apply(&self, committed: LogId) -> io::Result<()> {
        let mut applier = self.applier.lock().await;
        while let Some(PendingEntry { entry, proposer }) = self.take(committed) {
            let applied = applier.apply_entry(&entry)?;
            self.note_applied(applied.log_id);
            proposer.succeed(applied);
        }
        Ok(())
    }

    fn take(&self, committed: LogId) -> Option<PendingEntry> {
        let state = &mut *self.replica.commits.lock();
        let pending = state.run.as_mut()?.take(state.span.as_mut()?, committed)?;

        audit::check_positions(&self.replica, &self.positions, committed.term);
        audit::check_commit(&self.replica, pending.entry.log_id());
        Some(pending)
    }

    fn note_applied(&self, id: LogId) {
        let state = &mut *self.replica.commits.lock();
        if let (Some(run), Some(span)) = (&mut state.run, &state.span) {
            run.note_applied(&self.core, span, id, self.core.now());
        }
    }

    /// Whatever has ended this run may well end the next one, so that one has to wait.
    fn end_run(&self) {
        let mut state = self.replica.commits.lock();
        if state.run.is_some() {
            audit::check_positions(&self.replica, &self.positions, self.applied.term);
        }

        state.gate.restart_streak();
        state.end_run();
    }

    /// Openraft refuses a report if its lease has expired, which takes a process that was suspended for a day.
    fn check_stored(&self, last: LogId) {
        let state = self.replica.commits.lock();
        let is_missing = state.span.as_ref().is_some_and(|span| span.known < last);
        let is_refused = is_missing && !state.is_closed;
        drop(state);

        if !is_refused {
            return;
        }

        // If openraft has failed, it has dropped the report for another reason.
        let metrics = self.replica.raft.metrics();
        if metrics.borrow_watched().running_state.is_ok() {
            self.core.note_missed_report();
        }
        self.stop(&io::Error::other("the direct commits were not accepted"));
    }

    fn stop(&self, cause: &io::Error) {
        let group = self.replica.spec.group;
        tracing::error!(%group, %cause, "the Raft replica stopped because of an error");

        self.replica.mark_stopped();
        self.replica.signals.wake.notify_one();
    }
}
