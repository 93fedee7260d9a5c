//! Injects one fault after another, and verifies that each took effect.
//!
//! Invariants:
//! - A fault affects at most a minority of the nodes, or one node in a cluster of one or two. The only
//!   exception is `kill-all`.
//! - The next fault starts only when every node is serving again.
//! - A fault counts only with evidence: the node restarted, answered late, or reported affected I/O calls.
//! - Every fault is recorded in the history, and all counts are derived from the history.

mod plan;
mod rotation;

use std::sync::Arc;
use std::time::Duration;

use floe_client::{ChaosFault, ChaosState};
use floe_env::{Clock, Env, Rng};
use floe_jepsen::live::{Book, Pulse};
use floe_jepsen::report::SkippedFault;
use floe_jepsen::{Action, Stage};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use super::fault::{FaultKind, list};
use super::nodes::{TestedNode, TestedNodes};
use plan::{Fault, Strike, impossible};
use rotation::Rotation;

const LENGTH_MIN: Duration = Duration::from_millis(500);
const LENGTH_MAX: Duration = Duration::from_secs(3);
/// Occasionally a fault lasts longer than the session and connection timeouts.
const LENGTH_LONG: Duration = Duration::from_secs(12);
const GAP_MIN: Duration = Duration::from_millis(300);
const GAP_MAX: Duration = Duration::from_millis(1_500);
/// How long a killed node may take to restart and answer.
const RESTART_LIMIT: Duration = Duration::from_secs(20);
/// How long all nodes may take to serve again after a fault has ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
/// The longest expected delay between asking a node to pause its process and the start of the pause.
const PAUSE_LAG: Duration = Duration::from_millis(150);

/// Breaks one cluster.
pub(super) struct Nemesis {
    nodes: TestedNodes,
    clock: Arc<dyn Clock>,
    rng: Rng,
    book: Book,
    pulse: Pulse,
    /// The kinds of faults that this cluster supports.
    kinds: Rotation,
    /// Cancelled to stop injecting faults early.
    stop: CancellationToken,
}

impl Nemesis {
    /// Selects the kinds in `wanted` that this cluster supports, and returns the others as skipped.
    pub(super) fn new(
        nodes: TestedNodes,
        wanted: &[FaultKind],
        env: &Env,
        book: &Book,
        pulse: &Pulse,
        stop: &CancellationToken,
    ) -> (Self, Vec<SkippedFault>) {
        let mut kinds = Vec::new();
        let mut skipped = Vec::new();
        for &kind in wanted {
            match impossible(kind, &nodes.all) {
                Some(why) => skipped.push(SkippedFault {
                    fault: kind.name().to_owned(),
                    reason: why.to_owned(),
                }),
                None => kinds.push(kind),
            }
        }
        let nemesis = Self {
            nodes,
            clock: Arc::clone(&env.clock),
            rng: env.rng.fork(),
            book: book.clone(),
            pulse: pulse.clone(),
            kinds: Rotation::of(kinds),
            stop: stop.clone(),
        };
        (nemesis, skipped)
    }

    /// Injects faults for the duration `length`. If the run is stopped early, this method still verifies whether the
    /// last fault took effect.
    pub(super) async fn run(&mut self, length: Duration) {
        let end = self.clock.now() + length;
        while !self.stop.is_cancelled() {
            let left = end.saturating_sub(self.clock.now());
            if left < LENGTH_MIN {
                return;
            }
            let settled = self.nodes.settled(left.min(SETTLE_LIMIT));
            match self.stop.run_until_cancelled(settled).await {
                Some(Ok(())) => {}
                Some(Err(unwell)) => {
                    self.pulse
                        .doing(format!("waiting for node {}", list(&unwell)));
                    continue;
                }
                None => return,
            }
            let Some(kind) = self.kinds.next(&self.rng) else {
                self.pulse
                    .doing("this cluster supports none of the selected faults");
                self.wait(end.saturating_sub(self.clock.now())).await;
                return;
            };
            let length = self.length(end.saturating_sub(self.clock.now()));
            self.strike(kind, length).await;
            self.pulse.doing("no fault");
            let gap = self.rng.jitter(GAP_MIN, GAP_MAX - GAP_MIN);
            let left = end.saturating_sub(self.clock.now());
            self.wait(gap.min(left)).await;
        }
    }

    /// Sleeps for `time`, or until the run is stopped.
    async fn wait(&self, time: Duration) {
        let time = tokio::time::sleep(time);
        self.stop.run_until_cancelled(time).await;
    }

    fn length(&self, left: Duration) -> Duration {
        let is_long = left > LENGTH_LONG * 3 && self.rng.chance(0.15);
        let most = if is_long { LENGTH_LONG } else { LENGTH_MAX };
        let most = most.min(left / 2).max(LENGTH_MIN);
        self.rng.jitter(LENGTH_MIN, most - LENGTH_MIN)
    }

    /// Injects a set of simultaneous faults, and waits until they have ended.
    async fn strike(&mut self, kind: FaultKind, length: Duration) {
        let Strike { target, faults } = Strike::plan(kind, &self.nodes.all, &self.rng);
        let length_ms = length.as_millis();
        self.pulse
            .doing(format!("{kind} on {target} for {length_ms} ms"));
        let injecting = faults
            .into_iter()
            .map(|fault| self.inject(kind, fault, length));
        join_all(injecting).await;
    }

    /// Injects one fault, records it in the run's history, and shows it in the progress display.
    async fn inject(&self, kind: FaultKind, fault: Fault, length: Duration) {
        let Fault { target, parts } = fault;
        let action = || Action::Fault {
            kind: kind.name().to_owned(),
            target: target.clone(),
        };
        let open = self.book.begin(self.book.new_process(), action());
        let suffering = parts
            .into_iter()
            .map(|(node, fault)| self.suffer(node, fault, length));
        let landed = join_all(suffering).await.contains(&true);
        let stage = if landed { Stage::Ok } else { Stage::Fail };
        self.book.end(open, stage, action(), None);
        if landed {
            self.pulse.landed();
        }
    }

    /// Injects a fault into a node and waits until the fault ends. Returns whether there is evidence that the fault
    /// took effect.
    async fn suffer(&self, node: TestedNode, fault: ChaosFault, length: Duration) -> bool {
        let limit = length + RESTART_LIMIT;
        let Some(before) = self.nodes.look(&node, RESTART_LIMIT).await else {
            return false;
        };
        if !self.nodes.inject(&node, fault.clone(), length).await {
            return false;
        }
        match fault {
            ChaosFault::Kill => {
                // The kill counts as effective if the node restarted, and also if the node stays down.
                self.nodes.is_back(&node, &before, limit).await
                    || self.left_trace(&node, &fault, &before).await
            }
            ChaosFault::Pause => {
                tokio::time::sleep(PAUSE_LAG).await;
                let asked = self.clock.now();
                let answered = self.nodes.look(&node, limit).await.is_some();
                answered && self.clock.now() - asked + PAUSE_LAG >= length / 2
            }
            ChaosFault::DiskSyncFails => {
                // A node stops when one of its disk syncs fails. An idle node performs no sync, so it may keep
                // running for the whole length of the fault.
                let end = self.clock.now() + length;
                while self.clock.now() < end && !self.stop.is_cancelled() {
                    if self.left_trace(&node, &fault, &before).await {
                        return self.nodes.is_back(&node, &before, limit).await;
                    }
                    tokio::time::sleep(PAUSE_LAG).await;
                }
                self.left_trace(&node, &fault, &before).await
            }
            ChaosFault::Cut { .. }
            | ChaosFault::DiskFull
            | ChaosFault::DiskSlow { .. }
            | ChaosFault::ClockOffset { .. } => {
                self.wait(length).await;
                self.left_trace(&node, &fault, &before).await
            }
        }
    }

    /// Whether the fault had an effect: the node reports I/O calls that the fault affected, has restarted, or has
    /// stopped answering.
    async fn left_trace(&self, node: &TestedNode, fault: &ChaosFault, before: &ChaosState) -> bool {
        match self.nodes.look(node, PAUSE_LAG * 10).await {
            Some(now) if now.incarnation == before.incarnation => {
                now.hits.of(fault) > before.hits.of(fault)
            }
            Some(_) | None => matches!(fault, ChaosFault::DiskSyncFails | ChaosFault::Kill),
        }
    }
}
