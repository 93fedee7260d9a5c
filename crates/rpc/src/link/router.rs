//! Assigns the Raft groups of a link to its data connections (ADR 2).
//!
//! One TCP flow has a limited rate, and one core decrypts it. Small appends, however, are cheap only if they share calls.
//! A group therefore takes the first connection that is not filled yet, and otherwise the least loaded one. If all are
//! filled, and the first has not kept up, an extra connection is opened. The choice depends on the load and not on ids,
//! whose patterns would leave connections unused.
//!
//! Invariants:
//! - All appends of a group that are queued or in flight use one connection. A group that changes its connection sends
//!   nothing until its earlier appends have an outcome.
//! - Only such groups have an assignment, so the link's budget bounds this state.
//! - An extra connection gets a group only while it is open. Appends therefore never wait for it, and a peer may refuse it.
//! - Urgent appends use the first connection.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, RaftGroupId};

use crate::LinkError;
use crate::link::connection::LinkConnection;
use crate::link::data_connection::{AppendLoad, DataConnection, QueuedAppend};

/// The index of the connection that every release accepts.
pub(crate) const FIRST: usize = 0;
/// A busy group leaves its connection only if the other groups there have this many times the load of the least loaded
/// connection. A move pauses the group, so it must not follow every fluctuation.
const IMBALANCE_FACTOR: usize = 2;
/// With this many times the load that fills it, which is as many full calls, a connection has work for others that costs no
/// batching. Below that, a link that answers quickly would only pay for more and smaller calls.
const BACKLOG_FACTOR: usize = 4;
/// Busy nodes on a fast network answer a call in a fraction of this time.
const SLOW_CALL: Duration = Duration::from_millis(40);
/// A single stall of the peer's disk delays fewer consecutive calls.
const SLOW_CALLS_MIN: usize = 8;

#[derive(Clone, Copy)]
struct Assignment {
    connection: usize,
    /// The size of the group's appends that are queued or in flight.
    load_bytes: usize,
}

/// A group that waits for the outcome of its earlier appends, in order to change its connection.
struct Move {
    group: RaftGroupId,
    held: Vec<QueuedAppend>,
}

/// The data connections of one link, and the groups that use them.
pub(crate) struct Router {
    pub(crate) connections: Vec<DataConnection>,
    fill_bytes: usize,
    assignments: BTreeMap<RaftGroupId, Assignment>,
    /// Only one group moves at a time, because several would all choose the same connection.
    moving: Option<Move>,
    next_sequence: u64,
    may_have_extras: bool,
    /// How many of the latest calls were slow in a row.
    slow_calls: usize,
}

impl Router {
    pub(crate) fn new(connections: &[Arc<LinkConnection>], fill_bytes: usize) -> Self {
        let connections = connections.iter().cloned().map(DataConnection::new);
        Self {
            connections: connections.collect(),
            fill_bytes: fill_bytes.max(1),
            assignments: BTreeMap::new(),
            moving: None,
            next_sequence: 0,
            may_have_extras: false,
            slow_calls: 0,
        }
    }

    /// Queues an append behind the earlier ones of its group.
    pub(crate) fn route(&mut self, append: QueuedAppend) {
        let group = append.request.route.group;
        if let Some(moving) = &mut self.moving
            && moving.group == group
        {
            moving.held.push(append);
            return;
        }

        let connection = match self.assignments.get(&group).copied() {
            _ if append.is_urgent() => FIRST,
            None => self.choose(),
            Some(assignment) if self.should_move(assignment) => {
                let held = vec![append];
                self.moving = Some(Move { group, held });
                return;
            }
            Some(assignment) => assignment.connection,
        };

        let assignment = self.assignments.entry(group).or_insert(Assignment {
            connection,
            load_bytes: 0,
        });
        debug_assert_eq!(assignment.connection, connection);
        assignment.load_bytes += append.size_bytes;

        self.connections[connection].push(self.next_sequence, append);
        self.next_sequence += 1;
    }

    /// Records that an append has an outcome.
    pub(crate) fn release(&mut self, load: AppendLoad) {
        let Entry::Occupied(mut entry) = self.assignments.entry(load.group) else {
            debug_assert!(false, "an append in flight has no assignment");
            return;
        };

        let assignment = entry.get_mut();
        assignment.load_bytes -= load.size_bytes;
        self.connections[assignment.connection].load_bytes -= load.size_bytes;
        if assignment.load_bytes > 0 {
            return;
        }

        entry.remove();
        if let Some(moved) = self.moving.take_if(|moving| moving.group == load.group) {
            for append in moved.held {
                self.route(append);
            }
        }
    }

    pub(crate) fn note_latency(&mut self, latency: Duration) {
        self.slow_calls = if latency < SLOW_CALL {
            0
        } else {
            self.slow_calls.saturating_add(1)
        };
    }

    /// Fails the appends that wait for one connection.
    pub(crate) fn fail_queued(&mut self, connection: usize, error: &LinkError) {
        for append in self.connections[connection].take_all() {
            self.release(append.load());
            append.waiter.complete(Err(error.clone()));
        }
    }

    /// Returns all appends that were not sent.
    pub(crate) fn into_unsent(self) -> impl Iterator<Item = QueuedAppend> {
        let queued = self.connections.into_iter();
        let held = self.moving.into_iter().flat_map(|moving| moving.held);
        queued.flat_map(|mut data| data.take_all()).chain(held)
    }

    pub(crate) fn unsent_count(&self) -> usize {
        let queued = self.connections.iter().map(DataConnection::queued_count);
        let held = self.moving.as_ref().map_or(0, |moving| moving.held.len());
        queued.sum::<usize>() + held
    }

    /// Whether [`close_idle_extras`](Self::close_idle_extras) has anything to check.
    pub(crate) fn may_have_extras(&self) -> bool {
        self.may_have_extras
    }

    /// Closes the extra connections that were not needed since the previous call.
    pub(crate) fn close_idle_extras(&mut self) {
        self.may_have_extras = false;

        for extra in &mut self.connections[FIRST + 1..] {
            let is_needed = std::mem::take(&mut extra.was_needed) || extra.load_bytes > 0;
            self.may_have_extras |= is_needed || !extra.connection.is_idle();
            if !is_needed {
                extra.connection.close();
            }
        }
    }

    /// The connection for a group that has no append queued or in flight.
    fn choose(&mut self) -> usize {
        let has_room = |&index: &usize| self.connections[index].load_bytes < self.fill_bytes;
        let unfilled = self.usable().find(has_room);
        unfilled.unwrap_or_else(|| self.least_loaded())
    }

    /// A group that is never without appends in flight would otherwise keep its first choice forever.
    fn should_move(&mut self, assignment: Assignment) -> bool {
        let shared_bytes = self.connections[assignment.connection].load_bytes;
        let others_bytes = shared_bytes - assignment.load_bytes;
        if others_bytes < self.fill_bytes || self.moving.is_some() {
            return false;
        }

        let least = self.least_loaded();
        others_bytes >= IMBALANCE_FACTOR * self.connections[least].load_bytes + self.fill_bytes
    }

    /// Returns the usable connection with the least load. If even that one is filled, it also opens another.
    fn least_loaded(&mut self) -> usize {
        let load_bytes = |&index: &usize| self.connections[index].load_bytes;
        let least = self.usable().min_by_key(load_bytes).unwrap_or(FIRST);

        if self.connections[least].load_bytes >= self.fill_bytes {
            self.open_extra();
        }
        least
    }

    fn usable(&self) -> impl Iterator<Item = usize> {
        let is_usable =
            |&index: &usize| index == FIRST || self.connections[index].connection.is_open();
        (0..self.connections.len()).filter(is_usable)
    }

    /// Whether one connection has proved to be too little.
    fn needs_extras(&self) -> bool {
        let has_backlog = self.connections[FIRST].load_bytes >= BACKLOG_FACTOR * self.fill_bytes;
        has_backlog || self.slow_calls >= SLOW_CALLS_MIN || self.usable().count() > 1
    }

    fn open_extra(&mut self) {
        if !self.needs_extras() {
            return;
        }

        // An older release cannot decode the handshake of an extra connection.
        if self.connections[FIRST].connection.peer_level() < Some(Level::LARGE_CLUSTERS) {
            return;
        }

        let mut extras = self.connections[FIRST + 1..].iter_mut();
        if let Some(extra) = extras.find(|extra| !extra.connection.is_open()) {
            extra.connection.request();
            extra.was_needed = true;
            self.may_have_extras = true;
        }
    }
}
