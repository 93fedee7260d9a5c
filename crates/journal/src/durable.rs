//! Durability receipts and completion callbacks.
//!
//! Invariant: a [`SyncReceipt`] is created only after the corresponding sync succeeded. Its
//! constructor is private to this crate and has two callers: the journal writer, after it writes a
//! bundle, and `save_state`, after it syncs and renames a state file.

use tokio::sync::oneshot;

use crate::StoreError;

/// Proof that a requested change is durable on this node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncReceipt {
    lsn: u64,
}

impl SyncReceipt {
    /// Creates a receipt. The caller must have completed a successful sync.
    pub(crate) fn synced_to(lsn: u64) -> Self {
        Self { lsn }
    }

    /// Everything in the journal below this position is durable.
    #[must_use]
    pub fn lsn(&self) -> u64 {
        self.lsn
    }
}

/// A callback that reports whether a change became durable. The journal's writer thread calls each callback once,
/// in submission order within each Raft group. The callback must not block.
pub type OnDurable = Box<dyn FnOnce(Result<SyncReceipt, StoreError>) + Send>;

/// Returns a completion callback and a receiver for the result that is passed to it.
pub(crate) fn on_durable() -> (
    OnDurable,
    oneshot::Receiver<Result<SyncReceipt, StoreError>>,
) {
    let (sender, finished) = oneshot::channel();
    // The caller may have dropped the receiver, which does not affect whether the change is durable.
    (Box::new(|result| drop(sender.send(result))), finished)
}
