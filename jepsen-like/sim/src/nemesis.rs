//! Injects the planned faults into the simulation, and heals each one when its time is over.
//!
//! The nemesis acts between simulation steps. Every fault is recorded as an operation that lasts from injection
//! to healing. A fault that had no effect is recorded as a failed operation.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_jepsen::live::OpenOperation;
use floe_jepsen::{Action, Stage};
use turmoil::Sim;

use crate::book::Book;
use crate::cluster::node_name;
use crate::plan::{Fault, NemesisPlan, TimedFault};

mod machines;

use machines::{FaultOutcome, Undo};
pub use machines::{Machines, reach};

/// The delay before a process that exited by itself is restarted.
const SUPERVISOR_PAUSE: Duration = Duration::from_millis(300);
/// The longest time that a fault waits for a suitable moment, such as a write in progress.
const MOMENT_LIMIT_MS: u64 = 500;

/// Tracks the planned and the active faults.
pub struct Nemesis {
    machines: Machines,
    book: Book,
    /// Faults to come, the next one last.
    planned: Vec<TimedFault>,
    /// Faults in effect.
    running: Vec<ActiveFault>,
    /// The time at which each node that exited by itself will be restarted.
    restarts: BTreeMap<u32, Duration>,
    landed: BTreeMap<String, u64>,
}

struct ActiveFault {
    until: Duration,
    open: OpenOperation,
    action: Action,
    undo: Undo,
}

impl Nemesis {
    /// Nothing is broken yet.
    pub fn new(machines: Machines, book: Book) -> Self {
        Self {
            machines,
            book,
            planned: Vec::new(),
            running: Vec::new(),
            restarts: BTreeMap::new(),
            landed: BTreeMap::new(),
        }
    }

    /// Starts the faults of one period of a plan, which begins `now`.
    pub fn begin(&mut self, plan: &NemesisPlan, period_ms: &Range<u64>, now: Duration) {
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.planned = plan.faults.clone();
        self.planned
            .retain(|timed| period_ms.contains(&timed.at_ms));
        for timed in &mut self.planned {
            timed.at_ms = timed.at_ms - period_ms.start + now_ms;
        }
        self.planned
            .sort_by_key(|timed| std::cmp::Reverse(timed.at_ms));
    }

    /// Whether a fault is about to be injected or healed.
    pub fn is_due(&self, now: Duration) -> bool {
        let planned = self.planned.last();
        planned.is_some_and(|timed| Duration::from_millis(timed.at_ms) <= now)
            || self.running.iter().any(|running| running.until <= now)
    }

    /// Does what is due.
    pub fn step(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        let mut still = Vec::new();
        for running in std::mem::take(&mut self.running) {
            if running.until <= now {
                self.end(sim, running);
            } else {
                still.push(running);
            }
        }
        self.running = still;
        let mut waiting = Vec::new();
        let is_due = |timed: &TimedFault| Duration::from_millis(timed.at_ms) <= now;
        while self.planned.last().is_some_and(is_due) {
            let Some(timed) = self.planned.pop() else {
                break;
            };
            let limit = Duration::from_millis(timed.at_ms + MOMENT_LIMIT_MS);
            let is_moment = limit <= now || self.machines.is_moment_for(timed.fault);
            if is_moment && self.machines.any_runs(sim) {
                self.inflict_or_stand_in(sim, &timed);
            } else {
                waiting.push(timed);
            }
        }
        // The waiting faults are retried in the next step, before any later fault.
        self.planned.extend(waiting.into_iter().rev());
        self.supervise(sim);
    }

    /// Ends all faults now and plans none.
    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.planned.clear();
        for running in std::mem::take(&mut self.running) {
            self.end(sim, running);
        }
    }

    /// Ends all faults except those of `minority`, which then last until [`heal`](Self::heal), and plans none.
    pub fn heal_all_but(&mut self, sim: &mut Sim<'_>, minority: u32) {
        self.planned.clear();
        for mut running in std::mem::take(&mut self.running) {
            if running.undo.is_confined_to(minority) {
                running.until = Duration::MAX;
                self.running.push(running);
            } else {
                self.end(sim, running);
            }
        }
    }

    /// Injects the fault. If that has no effect, for example because the victim is down, cuts a link instead.
    fn inflict_or_stand_in(&mut self, sim: &mut Sim<'_>, timed: &TimedFault) {
        let lasts = Duration::from_millis(timed.for_ms);
        // Damage comes in addition to the faults that a run needs, and often finds no suitable file.
        let is_extra = matches!(
            timed.fault,
            Fault::Damage { .. }
                | Fault::Delete { .. }
                | Fault::DamageLogEnds { .. }
                | Fault::DeleteUnsynced { .. }
                | Fault::ReadFailsOnce { .. }
        );
        if self.inflict(sim, timed.fault, lasts) || is_extra {
            return;
        }
        let whole = self.machines.whole_links();
        let turn = usize::try_from(timed.at_ms).unwrap_or(0);
        if let Some(&link) = whole.get(turn % whole.len().max(1)) {
            self.inflict(sim, link, lasts);
        }
    }

    /// Inflicts one fault now; whether it landed.
    pub fn inflict(&mut self, sim: &mut Sim<'_>, fault: Fault, lasts: Duration) -> bool {
        let before = self.machines.fingerprint(sim);
        let (target, undo) = match self.machines.land(sim, fault) {
            // Only what can be seen has landed.
            FaultOutcome::Landed { target, .. } if self.machines.fingerprint(sim) == before => {
                (target, None)
            }
            FaultOutcome::Landed { target, undo } => (target, Some(undo)),
            FaultOutcome::Missed { target } => (target, None),
        };
        let kind = fault.name().to_owned();
        tracing::info!(kind, target, landed = undo.is_some(), "fault");
        let action = Action::Fault { kind, target };
        let now = sim.elapsed();
        let book = self.book.at(now);
        let open = book.begin(book.new_process(), action.clone());
        let Some(undo) = undo else {
            book.end(open, Stage::Fail, action, None);
            return false;
        };
        *self.landed.entry(fault.name().to_owned()).or_default() += 1;
        self.running.push(ActiveFault {
            until: now + lasts,
            open,
            action,
            undo,
        });
        true
    }

    /// Faults that landed, by kind.
    pub fn landed(&self) -> &BTreeMap<String, u64> {
        &self.landed
    }

    fn end(&mut self, sim: &mut Sim<'_>, running: ActiveFault) {
        self.machines.undo(sim, &running.undo);
        let book = self.book.at(sim.elapsed());
        book.end(running.open, Stage::Ok, running.action, None);
    }

    /// Starts processes that ended by themselves, after a pause, as systemd would.
    fn supervise(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        for node in self.machines.nodes() {
            let name = node_name(node);
            if sim.is_host_running(name.as_str()) {
                self.restarts.remove(&node);
                continue;
            }
            self.machines.links.set_process_down(&name, true);
            if self.running.iter().any(|running| running.undo.starts(node)) {
                continue;
            }
            let due = *self.restarts.entry(node).or_insert(now + SUPERVISOR_PAUSE);
            if due <= now {
                self.machines.start(sim, node);
            }
        }
    }
}
