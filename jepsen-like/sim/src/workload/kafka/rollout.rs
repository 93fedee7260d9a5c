//! A rolling deployment that switches the Kafka consumers between the two group protocols, one client host at a time.
//!
//! It reverses after each conversion of the group, so the group keeps converting while faults are injected. Afterwards it
//! continues only until the group has converted once in each direction.
//!
//! Invariant: a conversion counts only if a classic member has lived through it. A group that became empty in between
//! has not converted.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Rng;
use parking_lot::Mutex;

use super::GroupProtocol;
use crate::book::now;
use crate::signals::{Phase, Signals};

/// The shortest time between two steps, and the spread above it.
const STEP: Duration = Duration::from_millis(400);
const STEP_SPREAD: Duration = Duration::from_millis(1_200);

/// The state of the deployment. Clones share it.
#[derive(Clone)]
pub struct Rollout {
    signals: Signals,
    rng: Rng,
    state: Arc<Mutex<State>>,
}

struct State {
    /// The protocol of each client host.
    protocols: Vec<GroupProtocol>,
    /// The protocol to which hosts are being moved.
    target: GroupProtocol,
    /// Whether a classic member has seen the group follow the hosts to `target`.
    has_group_followed: bool,
    /// `None` until the first member starts.
    next_step_at: Option<Duration>,
    /// The highest epoch that a KIP-848 member has received.
    consumer_epoch: i32,
    /// The last classic generation that is known to have been converted, or 0.
    upgraded_from: i32,
    /// The last classic generation that is known to have resulted from a conversion, or 0.
    downgraded_to: i32,
}

impl Rollout {
    /// All `hosts` begin with one protocol, which `rng` chooses.
    pub fn new(hosts: u32, signals: &Signals, rng: Rng) -> Self {
        let first = if rng.chance(0.5) {
            GroupProtocol::Classic
        } else {
            GroupProtocol::Consumer
        };
        let state = State {
            protocols: vec![first; hosts as usize],
            target: first.other(),
            has_group_followed: false,
            next_step_at: None,
            consumer_epoch: 0,
            upgraded_from: 0,
            downgraded_to: 0,
        };

        Self {
            signals: signals.clone(),
            rng,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Whether the group has converted in both directions.
    pub fn has_converted_both_ways(&self) -> bool {
        let state = self.state.lock();
        state.upgraded_from > 0 && state.downgraded_to > 0
    }

    /// The protocol that the member on `host` should use now. Hosts count from 1.
    pub(super) fn protocol_of(&self, host: u32) -> GroupProtocol {
        let is_running = self.signals.phase() == Phase::Faults || !self.has_converted_both_ways();
        let mut state = self.state.lock();

        let due_at = *state.next_step_at.get_or_insert_with(|| self.step_time());
        if is_running && now() >= due_at && !state.awaits_group() {
            state.step(&self.rng);
            state.next_step_at = Some(self.step_time());
        }
        state.protocols[host as usize - 1]
    }

    fn step_time(&self) -> Duration {
        now() + self.rng.jitter(STEP, STEP_SPREAD)
    }

    /// Rolls a host back because the group has refused its protocol, as it does below feature level 18.
    pub(super) fn roll_back(&self, host: u32, refused: GroupProtocol) {
        self.state.lock().protocols[host as usize - 1] = refused.other();
        self.signals.count_effect("group-switches-refused", 1);
    }

    /// Notes the epoch that a KIP-848 member has received.
    pub(super) fn note_consumer_epoch(&self, epoch: i32) {
        let mut state = self.state.lock();
        state.consumer_epoch = state.consumer_epoch.max(epoch);
    }

    /// Whether a KIP-848 member has joined the group after the classic generation `generation`.
    pub(super) fn has_consumer_after(&self, generation: i32) -> bool {
        self.state.lock().consumer_epoch > generation
    }

    /// Notes the protocol of the group that a classic member has joined. The group may have been empty in between.
    pub(super) fn note_group(&self, protocol: GroupProtocol) {
        self.state.lock().see_group(protocol);
    }

    /// Notes that a member of the classic generation `generation` has become a member of a KIP-848 group.
    pub(super) fn note_upgrade(&self, generation: i32) {
        let mut state = self.state.lock();
        if generation > state.upgraded_from {
            state.upgraded_from = generation;
            state.see_group(GroupProtocol::Consumer);
            self.count("group-upgrades");
        }
    }

    /// Notes that a member of a KIP-848 group has joined the classic generation `generation`.
    pub(super) fn note_downgrade(&self, generation: i32) {
        let mut state = self.state.lock();
        if generation > state.downgraded_to {
            state.downgraded_to = generation;
            self.count("group-downgrades");
        }
    }

    fn count(&self, effect: &str) {
        self.signals.count_effect(effect, 1);
        if self.signals.phase() < Phase::Converge {
            self.signals
                .count_effect(&format!("{effect}-under-faults"), 1);
        }
    }
}

impl State {
    /// Whether the hosts' protocols call for a change of the group's protocol that has not been seen yet.
    fn awaits_group(&self) -> bool {
        let has_consumer = self.protocols.contains(&GroupProtocol::Consumer);
        let is_called_for = has_consumer == (self.target == GroupProtocol::Consumer);
        is_called_for && !self.has_group_followed
    }

    fn see_group(&mut self, protocol: GroupProtocol) {
        if protocol == self.target && self.awaits_group() {
            self.has_group_followed = true;
        }
    }

    /// Moves one more host to the target. Half of the upgrades are rolled back early.
    fn step(&mut self, rng: &Rng) {
        let is_upgrading = self.target == GroupProtocol::Consumer;
        let has_begun = self.protocols.contains(&self.target);
        let is_finished = !self.protocols.contains(&self.target.other());
        if is_finished || (is_upgrading && has_begun && rng.chance(0.5)) {
            self.target = self.target.other();
            self.has_group_followed = false;
        }

        let target = self.target;
        let hosts = self.protocols.iter_mut();
        let mut remaining: Vec<_> = hosts.filter(|protocol| **protocol != target).collect();
        let chosen = rng.below(remaining.len() as u64) as usize;
        *remaining[chosen] = target;
    }
}
