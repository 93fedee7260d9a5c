//! Holds the events of one stream until its connection takes them.
//!
//! Invariants:
//! - A mailbox has one slot per key and per topic. A newer event replaces the one that waits, and keeps its turn.
//! - An event is charged to the backlog once, for as long as any mailbox holds it.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use floe_web::Event;
use parking_lot::Mutex;

use super::Update;
use crate::budget::Reservation;

/// An event on its way to any number of streams.
pub(super) struct QueuedEvent {
    pub(super) event: Event,
    /// Ascends with time.
    pub(super) number: u64,
    /// Whether it overtakes the events that wait.
    pub(super) is_urgent: bool,
    pub(super) _backlog: Reservation,
}

#[derive(Default)]
pub(super) struct Mailbox(Mutex<State>);

#[derive(Default)]
struct State {
    slots: Vec<Option<Arc<QueuedEvent>>>,
    /// The slots that have an event.
    turns: VecDeque<usize>,
    /// The number of the first event since the mailbox was last empty.
    behind_since: u64,
    end: Option<Event>,
    waker: Option<Waker>,
}

/// The sending side of one slot. It does not keep a closed stream's events.
pub(super) struct Slot {
    pub(super) mailbox: Weak<Mailbox>,
    index: usize,
}

impl Mailbox {
    pub(super) fn add_slot(self: &Arc<Self>) -> Slot {
        let mut state = self.0.lock();
        state.slots.push(None);

        Slot {
            mailbox: Arc::downgrade(self),
            index: state.slots.len() - 1,
        }
    }

    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<Update> {
        let mut state = self.0.lock();
        if let Some(end) = &state.end {
            return Poll::Ready(Update::End(end.clone()));
        }

        if let Some(index) = state.turns.pop_front()
            && let Some(queued) = state.slots[index].take()
        {
            return Poll::Ready(Update::Event(queued.event.clone()));
        }

        state.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// `None` if no event waits.
    pub(super) fn behind_since(&self) -> Option<u64> {
        let state = self.0.lock();
        (!state.turns.is_empty()).then_some(state.behind_since)
    }

    /// Discards the waiting events, and accepts no more.
    pub(super) fn end(&self, end: &Event) {
        let mut state = self.0.lock();
        state.slots.fill(None);
        state.turns.clear();
        state.end.get_or_insert_with(|| end.clone());

        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}

impl Slot {
    pub(super) fn is_open(&self) -> bool {
        self.mailbox.strong_count() > 0
    }

    pub(super) fn put(&self, queued: &Arc<QueuedEvent>) {
        let Some(mailbox) = self.mailbox.upgrade() else {
            return;
        };
        let mut state = mailbox.0.lock();
        if state.end.is_some()
            || state.slots[self.index]
                .replace(Arc::clone(queued))
                .is_some()
        {
            return;
        }

        if state.turns.is_empty() {
            state.behind_since = queued.number;
        }
        if queued.is_urgent {
            state.turns.push_front(self.index);
        } else {
            state.turns.push_back(self.index);
        }

        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}
