//! Counts and logs the messages of peers that fail their checksums.
//!
//! The sender repeats such a message, so without a report a faulty network or machine would stay unnoticed.
//!
//! Invariant: at most one line is logged per [`LOG_INTERVAL`], however many messages are corrupt.

use std::fmt::Display;
use std::time::Duration;

/// A faulty link corrupts many messages, and the counter records each of them anyway.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct CorruptMessages {
    count: u64,
    next_log_at: Duration,
}

impl CorruptMessages {
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn note(&mut self, peer: &dyn Display, now: Duration) {
        self.count += 1;

        if now >= self.next_log_at {
            self.next_log_at = now + LOG_INTERVAL;
            tracing::warn!(
                %peer,
                total = self.count,
                "refused a corrupt message from a peer; if this repeats, check the network and the memory of both nodes"
            );
        }
    }
}
