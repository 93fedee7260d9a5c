//! A limit on something that requests hold for a while, such as streams or unacknowledged bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Clones share the budget.
#[derive(Clone)]
pub(crate) struct Budget {
    used: Arc<AtomicUsize>,
    limit: usize,
}

/// A part of a budget, which returns when this is dropped.
pub(crate) struct Reservation {
    used: Arc<AtomicUsize>,
    amount: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            used: Arc::default(),
            limit,
        }
    }

    /// Reserves an amount, unless that would exceed the limit.
    pub(crate) fn take(&self, amount: usize) -> Option<Reservation> {
        let reservation = self.overdraw(amount);
        if self.used() > self.limit {
            // Dropping the reservation returns the amount.
            return None;
        }

        Some(reservation)
    }

    /// Takes an amount even if that exceeds the limit.
    pub(crate) fn overdraw(&self, amount: usize) -> Reservation {
        self.used.fetch_add(amount, Ordering::Relaxed);
        Reservation {
            used: Arc::clone(&self.used),
            amount,
        }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}
