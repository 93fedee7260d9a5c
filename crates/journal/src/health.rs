//! Tracks whether the store is healthy, full or poisoned (stopped by an I/O error).
//!
//! Invariants:
//! - Poisoning is permanent, and the first cause is kept.
//! - "Disk full" and "journal full" are independent flags. New records are not admitted while
//!   either is set.
//! - A write that fails for lack of space sets the disk flag. Only a free space check clears it,
//!   some time after the last such failure, because free space alone does not reveal quotas or
//!   whether a large write fits.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{PoisonCause, StoreStatus};

/// The health of the store, shared by all of its components.
pub(crate) struct Health {
    poisoned: AtomicBool,
    full: AtomicBool,
    /// Held for one change.
    facts: Mutex<Facts>,
    status: watch::Sender<StoreStatus>,
}

#[derive(Default)]
struct Facts {
    cause: Option<PoisonCause>,
    disk: bool,
    journal: bool,
    /// The number of writes that failed for lack of space.
    refused_writes: u64,
    /// Whether the last of those failures was recent.
    is_refusing: bool,
}

impl Health {
    pub(crate) fn new() -> Self {
        Self {
            poisoned: AtomicBool::new(false),
            full: AtomicBool::new(false),
            facts: Mutex::new(Facts::default()),
            status: watch::Sender::new(StoreStatus::Healthy),
        }
    }

    /// Stops the store because of an I/O error on `path`.
    pub(crate) fn poison(&self, path: &Path, source: io::Error) -> PoisonCause {
        let mut facts = self.facts.lock();
        if let Some(cause) = &facts.cause {
            return cause.clone();
        }
        tracing::error!(path = %path.display(), error = %source, "storage stopped after a failed write");
        let cause = PoisonCause {
            path: path.to_owned(),
            source: Arc::new(source),
        };
        facts.cause = Some(cause.clone());
        self.poisoned.store(true, Ordering::Release);
        self.publish(&facts);
        cause
    }

    /// Returns the I/O error that permanently stopped (poisoned) the node's storage, if there was one.
    pub(crate) fn poisoned(&self) -> Option<PoisonCause> {
        if !self.poisoned.load(Ordering::Acquire) {
            return None;
        }
        self.facts.lock().cause.clone()
    }

    /// Whether the disk or the journal is full.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether the disk is currently considered full.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.facts.lock().disk
    }

    /// Whether only the journal's reserve is left.
    pub(crate) fn is_journal_full(&self) -> bool {
        self.facts.lock().journal
    }

    /// Records that a write failed for lack of space and will be retried.
    pub(crate) fn refuse_write(&self) {
        self.facts.lock().refused_writes += 1;
        self.set_refusing(true);
        self.set_disk_full(true);
    }

    /// Whether a write has recently failed for lack of space, so that the reported free space cannot be trusted.
    pub(crate) fn is_refusing(&self) -> bool {
        self.facts.lock().is_refusing
    }

    pub(crate) fn set_refusing(&self, is_refusing: bool) {
        self.facts.lock().is_refusing = is_refusing;
    }

    /// The total number of writes that failed for lack of space.
    pub(crate) fn refused_writes(&self) -> u64 {
        self.facts.lock().refused_writes
    }

    /// Sets or clears the "disk full" flag.
    pub(crate) fn set_disk_full(&self, disk: bool) {
        let mut facts = self.facts.lock();
        if facts.disk != disk {
            facts.disk = disk;
            self.publish(&facts);
            if disk {
                tracing::warn!(
                    "the disk is full: produce requests are refused until space is freed"
                );
            } else {
                tracing::info!("the disk is no longer full");
            }
        }
    }

    /// Sets or clears the "journal full" flag, which means that only reserved segments are free.
    pub(crate) fn set_journal_full(&self, journal: bool) {
        let mut facts = self.facts.lock();
        if facts.journal != journal {
            facts.journal = journal;
            self.publish(&facts);
        }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<StoreStatus> {
        self.status.subscribe()
    }

    fn publish(&self, facts: &Facts) {
        self.full
            .store(facts.disk || facts.journal, Ordering::Relaxed);
        let status = match &facts.cause {
            Some(cause) => StoreStatus::Poisoned {
                cause: cause.clone(),
            },
            None if facts.disk || facts.journal => StoreStatus::Full {
                disk: facts.disk,
                journal: facts.journal,
            },
            None => StoreStatus::Healthy,
        };
        self.status.send_replace(status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poison_is_for_ever_and_keeps_its_first_cause() {
        let health = Health::new();
        health.set_disk_full(true);
        assert!(health.is_full() && health.poisoned().is_none());
        health.set_disk_full(false);
        assert!(matches!(*health.watch().borrow(), StoreStatus::Healthy));
        health.poison(Path::new("/first"), io::ErrorKind::Other.into());
        health.poison(Path::new("/second"), io::ErrorKind::Other.into());
        health.set_journal_full(true);
        assert!(matches!(&*health.watch().borrow(),
            StoreStatus::Poisoned { cause } if cause.path == Path::new("/first")));
    }
}
