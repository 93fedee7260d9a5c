//! Accounts for connections and for the memory of their transfers, and chooses which connection makes room.
//!
//! Refusing newcomers at a limit would let slow clients lock out all others. The connection that has waited longest is
//! evicted instead, and a prompt client is rarely that one.
//!
//! Invariants:
//! - An evicted connection notices it only while it waits for its client, so no handler is interrupted after admission.
//! - The charged transfers never exceed their limit.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use tokio_util::sync::CancellationToken;

use super::PublicUsage;

/// Unauthenticated connections may displace idle ones until they have one part in this many of all connections.
const NEWCOMER_SHARE: usize = 20;
/// One transfer counts as at most one part in this many of the limit, so that a large response can be sent at all.
const TRANSFER_SHARE: usize = 2;

pub(super) struct Ledger {
    connections_max: usize,
    transfer_bytes_max: usize,
    state: Mutex<State>,
}

/// The maps are keyed by tickets, which ascend with time.
#[derive(Default)]
struct State {
    usage: PublicUsage,
    last_ticket: u64,
    unauthenticated: BTreeMap<u64, CancellationToken>,
    idle: BTreeMap<u64, CancellationToken>,
    transfers: BTreeMap<u64, Transfer>,
    is_stopping: bool,
}

struct Transfer {
    bytes: usize,
    eviction: CancellationToken,
}

impl State {
    fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Removes a connection from the candidates that can make room for a new one.
    fn unlist(&mut self, ticket: u64) {
        self.unauthenticated.remove(&ticket);
        self.idle.remove(&ticket);
    }

    fn end_transfer(&mut self, ticket: u64) {
        if let Some(transfer) = self.transfers.remove(&ticket) {
            self.usage.transfer_bytes -= transfer.bytes;
        }
    }
}

impl Ledger {
    pub(super) fn new(connections_max: usize, transfer_bytes_max: usize) -> Self {
        Self {
            connections_max,
            transfer_bytes_max,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn usage(&self) -> PublicUsage {
        self.state().usage
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state().is_stopping
    }

    /// Evicts a connection if the server is full. Returns false if all of them are busy.
    pub(super) fn make_room(&self) -> bool {
        let mut state = self.state();
        if state.usage.connections < self.connections_max {
            return true;
        }

        let has_many_newcomers =
            state.unauthenticated.len() > self.connections_max / NEWCOMER_SHARE;
        let oldest = if has_many_newcomers {
            state.unauthenticated.pop_first()
        } else {
            state.idle.pop_first()
        };

        let Some((_, eviction)) = oldest else {
            return false;
        };
        eviction.cancel();
        true
    }

    /// Registers a new connection, which counts as unauthenticated until one of its requests is admitted.
    pub(super) fn enter(self: &Arc<Self>) -> Slot {
        self.state().usage.connections += 1;

        let mut slot = Slot {
            ledger: Arc::clone(self),
            eviction: CancellationToken::new(),
            received_bytes: Arc::default(),
            ticket: 0,
            is_authenticated: false,
        };
        slot.mark_idle();
        slot
    }

    /// Evicts every connection as soon as it has no admitted request.
    pub(super) fn stop(&self) {
        let mut state = self.state();
        state.is_stopping = true;

        for eviction in state.unauthenticated.values().chain(state.idle.values()) {
            eviction.cancel();
        }
    }
}

/// The connection must close to make room.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Evicted;

/// One connection's entry in the ledger.
pub(super) struct Slot {
    ledger: Arc<Ledger>,
    eviction: CancellationToken,
    /// The bytes from the network that TLS or the parser may still hold.
    pub(super) received_bytes: Arc<AtomicUsize>,
    ticket: u64,
    is_authenticated: bool,
}

impl Slot {
    /// Makes the connection the last of those that can make room for another.
    pub(super) fn mark_idle(&mut self) {
        let mut state = self.ledger.state();
        state.unlist(self.ticket);
        self.ticket = state.next_ticket();

        if state.is_stopping {
            self.eviction.cancel();
        } else if self.is_authenticated {
            state.idle.insert(self.ticket, self.eviction.clone());
        } else {
            state
                .unauthenticated
                .insert(self.ticket, self.eviction.clone());
        }
    }

    pub(super) fn mark_admitted(&mut self) {
        self.is_authenticated = true;
        self.ledger.state().unlist(self.ticket);
    }

    pub(super) fn note_buffers_freed(&self) {
        self.received_bytes.store(0, Ordering::Relaxed);
    }

    /// Runs a step that the client can delay. While it waits, it is charged `held_bytes` and what it has received.
    pub(super) async fn wait<F: Future>(
        &self,
        held_bytes: usize,
        step: F,
    ) -> Result<F::Output, Evicted> {
        let mut step = pin!(step);
        let mut evicted = pin!(self.eviction.cancelled());
        let mut charge = Charge {
            slot: self,
            ticket: None,
        };

        std::future::poll_fn(|context| {
            if let Poll::Ready(output) = step.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
            }

            // Buffers grow by doubling.
            charge.set(held_bytes + 2 * self.received_bytes.load(Ordering::Relaxed));
            evicted.as_mut().poll(context).map(|()| Err(Evicted))
        })
        .await
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.ledger.state();
        state.unlist(self.ticket);
        state.usage.connections -= 1;
    }
}

/// Removes a transfer from the ledger when it ends.
struct Charge<'a> {
    slot: &'a Slot,
    ticket: Option<u64>,
}

impl Charge<'_> {
    /// Updates the memory of this transfer, and evicts the oldest transfers while the total exceeds the limit.
    fn set(&mut self, bytes: usize) {
        if bytes == 0 || self.slot.eviction.is_cancelled() {
            return;
        }

        let bytes_max = self.slot.ledger.transfer_bytes_max;
        let bytes = bytes.min(bytes_max / TRANSFER_SHARE);
        let eviction = self.slot.eviction.clone();

        let mut state = self.slot.ledger.state();
        let ticket = *self.ticket.get_or_insert_with(|| state.next_ticket());
        state.end_transfer(ticket);
        state.transfers.insert(ticket, Transfer { bytes, eviction });
        state.usage.transfer_bytes += bytes;

        while state.usage.transfer_bytes > bytes_max
            && let Some((_, oldest)) = state.transfers.pop_first()
        {
            state.usage.transfer_bytes -= oldest.bytes;
            oldest.eviction.cancel();
        }
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.slot.ledger.state().end_transfer(ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn unauthenticated_connections_make_room_before_idle_ones_and_busy_ones_never() {
        let ledger = Arc::new(Ledger::new(3, 100));
        let mut slots = [(); 3].map(|()| ledger.enter());
        slots[0].mark_admitted();
        slots[1].mark_admitted();
        slots[1].mark_idle();
        let evicted = || slots.each_ref().map(|slot| slot.eviction.is_cancelled());

        assert!(ledger.make_room());
        assert_eq!(evicted(), [false, false, true]);
        assert!(ledger.make_room());
        assert_eq!(evicted(), [false, true, true]);
        assert!(!ledger.make_room());

        drop(slots);
        assert_eq!(ledger.usage(), PublicUsage::default());
    }

    #[test]
    fn the_oldest_transfer_makes_room() {
        let ledger = Arc::new(Ledger::new(3, 100));
        let slots = [(); 3].map(|()| ledger.enter());
        let mut waits = slots
            .each_ref()
            .map(|slot| Box::pin(slot.wait(40, std::future::pending::<()>())));

        assert_eq!(
            waits.each_mut().map(|wait| wait.as_mut().now_or_never()),
            [None, None, None]
        );
        assert_eq!(ledger.usage().transfer_bytes, 80);
        assert_eq!(
            waits.map(|mut wait| wait.as_mut().now_or_never()),
            [Some(Err(Evicted)), None, None]
        );
        assert_eq!(ledger.usage().transfer_bytes, 0);
    }
}
