//! Lets a Java producer recover when its commit overtakes the records of the transaction.
//!
//! The Java client checks for unsent batches before it locks its transaction state. If the application sends records
//! and commits in between, the client sends EndTxn first. In version 2 of the protocol no transaction is open at that
//! point, and `INVALID_TXN_STATE` ends the producer. After a retriable error, the client sends the records and then
//! repeats the commit.
//!
//! Invariant: only the first such commit of a producer epoch is retried, so a commit that is really invalid still fails.

use floe_broker::api::ProducerIdentity;
use parking_lot::Mutex;

/// The state of one connection.
#[derive(Debug, Default)]
pub(crate) struct EarlyCommits {
    retried: Mutex<Option<ProducerIdentity>>,
}

impl EarlyCommits {
    /// Whether a Java client should retry a commit for which `producer` has no open transaction.
    pub(super) fn take_retry(&self, producer: ProducerIdentity) -> bool {
        self.retried.lock().replace(producer) != Some(producer)
    }
}
