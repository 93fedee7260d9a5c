//! Checks whether the accesses to one register are linearizable.
//!
//! This is Wing and Gong's search in Lowe's just-in-time form: it processes events in order, and linearizes an
//! access only when its return requires that. A configuration is a register state together with the open
//! accesses that have already taken effect. Equal configurations are explored once.
//!
//! A write that is never observed adds no branch, because it can be placed just before any other write. Many
//! concurrent writes are therefore cheap, but many concurrent compare-and-set operations or reads of different
//! states are not.

use std::collections::BTreeSet;

use crate::{Access, OperationIndex, Value};

/// The maximum number of configurations per register before the search gives up.
const CONFIGURATIONS_MAX: usize = 200_000;
/// Open accesses that a finding names.
const CONCURRENT_MAX: usize = 8;

/// The state of a register, which is initially `None`.
type State = Option<Value>;

/// One access with its time.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) operation: OperationIndex,
    /// The index of the completion, or `None` if the outcome is unknown.
    pub(super) completed: Option<u64>,
    pub(super) access: Access,
}

/// What the search says.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There is an order.
    Linearizable,
    /// No order explains `operation`, whichever of the accesses that were open at its completion took effect.
    Refuted {
        operation: OperationIndex,
        concurrent: Vec<OperationIndex>,
    },
    /// Too many orders.
    Exhausted,
}

/// What may have happened by now.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    state: State,
    /// The sorted indices of the open calls that have already taken effect.
    done: Vec<usize>,
    /// Open writes that may have, unseen.
    covered: Vec<usize>,
}

impl Configuration {
    /// The configuration after an open call takes effect, or `None` if it cannot in this state.
    fn after(&self, calls: &[Call], open: &[usize], place: usize) -> Option<Self> {
        let state = apply(&calls[place], self.state)?;
        let mut done = self.done.clone();
        done.insert(done.partition_point(|known| *known < place), place);
        let is_write = |place: usize| matches!(calls[place].access, Access::Write { .. });
        let covered = if is_write(place) {
            // A write that never returned need not take effect at all.
            let returns = |other: &usize| calls[*other].completed.is_some();
            let writes = open.iter().filter(|other| is_write(**other));
            let left = writes.filter(|other| returns(other) && !done.contains(other));
            left.copied().collect()
        } else {
            self.covered.clone()
        };
        Some(Self {
            state,
            done,
            covered,
        })
    }

    /// The configuration after a call has returned.
    fn without(mut self, place: usize) -> Self {
        self.done.retain(|other| *other != place);
        self.covered.retain(|other| *other != place);
        self
    }

    /// The open calls that may take effect next on the way to linearizing the call at `place`.
    fn choices(&self, calls: &[Call], open: &[usize], place: usize) -> Vec<usize> {
        let left = || {
            open.iter()
                .copied()
                .filter(|other| !self.done.contains(other))
        };
        // A call that fits the state and changes nothing can always go first, because it blocks no other call.
        let fits = |other: &usize| {
            let call = &calls[*other];
            !changes(call) && apply(call, self.state).is_some()
        };
        if let Some(idle) = left().find(fits) {
            return vec![idle];
        }
        let observers: Vec<&Call> = left()
            .map(|other| &calls[other])
            .filter(|call| !matches!(call.access, Access::Write { .. }))
            .collect();
        let is_wanted = |state: State| observers.iter().any(|call| wants(call, state));
        let matters = |other: &usize| match (&calls[*other].access, calls[*other].completed) {
            _ if *other == place => true,
            (Access::Write { value: to }, _) | (Access::Cas { to, .. }, None) => is_wanted(*to),
            (Access::Read { .. } | Access::Cas { .. }, _) => true,
        };
        left().filter(matters).collect()
    }
}

/// Searches for an order of `calls`, which come in the order of their invocations.
pub(super) fn search(calls: &[Call]) -> Outcome {
    search_within(calls, CONFIGURATIONS_MAX)
}

fn search_within(calls: &[Call], configurations_max: usize) -> Outcome {
    let calls = without_unseen(calls);
    // Each event as its index, its call, and whether it is the invocation.
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (place, call) in calls.iter().enumerate() {
        events.push((call.operation.0, place, true));
        events.extend(call.completed.map(|completed| (completed, place, false)));
    }
    events.sort_unstable();
    let mut open: Vec<usize> = Vec::new();
    let mut last_fitting: Option<OperationIndex> = None;
    let mut configurations = BTreeSet::from([Configuration::default()]);
    let mut left = configurations_max;
    for (_, place, is_begin) in events {
        if is_begin {
            open.push(place);
            continue;
        }
        let Some(next) = returns(&calls, &open, place, configurations, &mut left) else {
            return Outcome::Exhausted;
        };
        let operation = calls[place].operation;
        open.retain(|other| *other != place);
        if next.is_empty() {
            let open = open.iter().map(|place| calls[*place].operation);
            let concurrent = last_fitting.into_iter().chain(open);
            return Outcome::Refuted {
                operation,
                concurrent: concurrent.take(CONCURRENT_MAX).collect(),
            };
        }
        last_fitting = Some(operation);
        configurations = next;
    }
    Outcome::Linearizable
}

/// The configurations in which the call at `place` took effect before it returned, or `None` if there are too
/// many.
fn returns(
    calls: &[Call],
    open: &[usize],
    place: usize,
    configurations: BTreeSet<Configuration>,
    left: &mut usize,
) -> Option<BTreeSet<Configuration>> {
    let mut next = BTreeSet::new();
    let mut work: Vec<Configuration> = Vec::new();
    for configuration in configurations {
        if configuration.done.contains(&place) {
            next.insert(configuration.without(place));
            continue;
        }
        if configuration.covered.contains(&place) {
            next.insert(configuration.clone().without(place));
        }
        work.push(configuration);
    }
    let mut known: BTreeSet<Configuration> = work.iter().cloned().collect();
    while let Some(configuration) = work.pop() {
        *left = left.checked_sub(1)?;
        for other in configuration.choices(calls, open, place) {
            let Some(after) = configuration.after(calls, open, other) else {
                continue;
            };
            if other == place {
                next.insert(after.without(place));
            } else if known.insert(after.clone()) {
                work.push(after);
            }
        }
    }
    Some(next)
}

/// Whether a call can take effect in `state` and depends on it.
fn wants(call: &Call, state: State) -> bool {
    match call.access {
        Access::Read { value } => value == state,
        Access::Cas { from, applied, .. } => {
            (applied || call.completed.is_none()) == (from == state)
        }
        Access::Write { .. } => false,
    }
}

/// Whether a call may change the state.
fn changes(call: &Call) -> bool {
    !matches!(
        call.access,
        Access::Read { .. } | Access::Cas { applied: false, .. }
    ) || call.completed.is_none()
}

/// The state after a call; none if the call cannot have happened in `state`.
fn apply(call: &Call, state: State) -> Option<State> {
    match call.access {
        Access::Read { value } => (state == value).then_some(state),
        Access::Write { value } => Some(value),
        Access::Cas { from, to, applied } => match (state == from, call.completed.is_some()) {
            (true, true) => applied.then_some(to),
            (true, false) => Some(to),
            (false, true) => (!applied).then_some(state),
            // With an unknown outcome, a failed comparison is the same as a call that never happened.
            (false, false) => None,
        },
    }
}

/// Removes calls with an unknown outcome whose effect no other call can have observed. Each would double the
/// search, and any valid order remains valid without it.
fn without_unseen(calls: &[Call]) -> Vec<Call> {
    let mut seen: BTreeSet<State> = BTreeSet::new();
    let mut is_difference_seen = false;
    for call in calls {
        match (&call.access, call.completed.is_some()) {
            (Access::Read { value }, true) => drop(seen.insert(*value)),
            (Access::Cas { applied: false, .. }, true) => is_difference_seen = true,
            (Access::Cas { from, .. }, _) => drop(seen.insert(*from)),
            (Access::Read { .. }, false) | (Access::Write { .. }, _) => {}
        }
    }
    let matters = |call: &&Call| match (&call.access, call.completed) {
        (_, Some(_)) => true,
        (Access::Read { .. }, None) => false,
        (Access::Write { value: to } | Access::Cas { to, .. }, None) => {
            is_difference_seen || seen.contains(to)
        }
    };
    calls.iter().filter(matters).cloned().collect()
}

#[cfg(test)]
mod tests;
