//! Fault injection for running nodes.
//!
//! [`Faults::around`] wraps the network, file system and wall clock of an [`Env`], and the returned
//! handle injects faults into them. An `Env` that is not wrapped has no overhead.
//!
//! Invariants:
//! - Every fault expires within [`Faults::LENGTH_MAX`]. The node enforces the deadline itself, so
//!   no fault remains if the tool that requested it crashes.
//! - A new fault replaces the active fault of the same kind.

mod clock;
mod net;
mod supervisor;
mod vfs;

pub use supervisor::{Supervisor, SupervisorRequest};

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{Clock, Env};

/// A fault that can be injected into the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Syncs and synchronous writes fail with EIO.
    SyncFails,
    /// Writes that grow a file fail with ENOSPC. Overwrites succeed.
    Full,
    /// Every write and sync takes this much longer.
    Slow(Duration),
}

/// The number of calls affected by each kind of fault since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultHits {
    /// Reads, writes and connection attempts that were blocked.
    pub cut: u64,
    /// File operations that failed or were slowed down.
    pub disk: u64,
    /// Wall clock readings that were shifted.
    pub clock: u64,
}

/// A handle that injects faults into one node. Clones control the same node.
#[derive(Clone)]
pub struct Faults {
    shared: Arc<ChaosCore>,
}

struct ChaosCore {
    /// The monotonic clock for fault deadlines, which faults never affect.
    clock: Arc<dyn Clock>,
    /// The current faults. The lock is never held across an I/O call.
    active: Mutex<ActiveFaults>,
    /// Wakes the calls that are blocked by an injected network partition, whenever the set of faults changes.
    changed: watch::Sender<()>,
    cut_hits: AtomicU64,
    disk_hits: AtomicU64,
    clock_hits: AtomicU64,
    supervisor: Option<Supervisor>,
}

/// The faults of now.
#[derive(Default)]
struct ActiveFaults {
    cut: Option<TimedFault<BTreeSet<String>>>,
    disk: Option<TimedFault<DiskFault>>,
    wall_offset_ms: Option<TimedFault<i64>>,
}

struct TimedFault<T> {
    fault: T,
    until: Duration,
}

impl<T> TimedFault<T> {
    fn at(this: Option<&Self>, now: Duration) -> Option<&T> {
        this.filter(|timed| now < timed.until)
            .map(|timed| &timed.fault)
    }
}

impl Faults {
    /// Longest time that a fault lasts.
    pub const LENGTH_MAX: Duration = Duration::from_secs(60);

    /// Wraps `env` for fault injection and returns it with the controlling handle. With a
    /// supervisor, the process can also be killed and paused.
    #[must_use]
    pub fn around(env: &Env, supervisor: Option<Supervisor>) -> (Env, Self) {
        let faults = Self {
            shared: Arc::new(ChaosCore {
                clock: Arc::clone(&env.clock),
                active: Mutex::default(),
                changed: watch::Sender::new(()),
                cut_hits: AtomicU64::new(0),
                disk_hits: AtomicU64::new(0),
                clock_hits: AtomicU64::new(0),
                supervisor,
            }),
        };
        let breakable = Env {
            net: Arc::new(net::BreakableNet::new(&env.net, &faults)),
            vfs: Arc::new(vfs::BreakableVfs::new(&env.vfs, &faults)),
            clock: Arc::new(clock::BreakableClock::new(&env.clock, &faults)),
            ..env.clone()
        };
        (breakable, faults)
    }

    /// The supervisor that can kill and pause this process, if there is one.
    #[must_use]
    pub fn supervisor(&self) -> Option<&Supervisor> {
        self.shared.supervisor.as_ref()
    }

    /// Injects a network partition that lasts for `length`. It blocks traffic in both directions on this node's
    /// outgoing connections to `addrs`, without losing data.
    ///
    /// Incoming connections are not affected. To separate two nodes completely, call this method on both nodes.
    pub fn cut(&self, addrs: BTreeSet<String>, length: Duration) {
        let timed = self.timed(addrs, length);
        self.change(|active| active.cut = Some(timed));
    }

    /// Breaks the disk.
    pub fn break_disk(&self, fault: DiskFault, length: Duration) {
        let timed = self.timed(fault, length);
        self.change(|active| active.disk = Some(timed));
    }

    /// Moves the wall clock.
    pub fn shift_wall_clock(&self, offset_ms: i64, length: Duration) {
        let timed = self.timed(offset_ms, length);
        self.change(|active| active.wall_offset_ms = Some(timed));
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.change(|active| *active = ActiveFaults::default());
    }

    /// Whether any fault is on.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        let now = self.shared.clock.now();
        let active = self.shared.active.lock();
        TimedFault::at(active.cut.as_ref(), now).is_some()
            || TimedFault::at(active.disk.as_ref(), now).is_some()
            || TimedFault::at(active.wall_offset_ms.as_ref(), now).is_some()
    }

    /// What faults have done so far.
    #[must_use]
    pub fn hits(&self) -> FaultHits {
        FaultHits {
            cut: self.shared.cut_hits.load(Ordering::Relaxed),
            disk: self.shared.disk_hits.load(Ordering::Relaxed),
            clock: self.shared.clock_hits.load(Ordering::Relaxed),
        }
    }

    fn timed<T>(&self, fault: T, length: Duration) -> TimedFault<T> {
        let until = self.shared.clock.now() + length.min(Self::LENGTH_MAX);
        TimedFault { fault, until }
    }

    fn change(&self, edit: impl FnOnce(&mut ActiveFaults)) {
        edit(&mut self.shared.active.lock());
        self.shared.changed.send_replace(());
    }

    /// The remaining duration of the injected network partition from `addr`, or `None` if the address is reachable.
    fn cut_left(&self, addr: &str) -> Option<Duration> {
        let now = self.shared.clock.now();
        let active = self.shared.active.lock();
        let cut = active.cut.as_ref()?;
        let is_cut = now < cut.until && cut.fault.contains(addr);
        is_cut.then(|| cut.until - now)
    }

    /// Waits until `addr` can be reached.
    async fn until_reachable(self, addr: Arc<str>) {
        let mut changed = self.shared.changed.subscribe();
        let mut was_held = false;
        while let Some(left) = self.cut_left(&addr) {
            if !was_held {
                self.shared.cut_hits.fetch_add(1, Ordering::Relaxed);
                was_held = true;
            }
            // After the wait, the loop checks again whether the injected network partition was healed, was replaced
            // or has expired.
            drop(tokio::time::timeout(left, changed.changed()).await);
        }
    }

    /// Returns the active disk fault if the `concerns` predicate says that it applies to this
    /// operation.
    fn disk_fault(&self, concerns: impl FnOnce(DiskFault) -> bool) -> Option<DiskFault> {
        let now = self.shared.clock.now();
        let fault = *TimedFault::at(self.shared.active.lock().disk.as_ref(), now)?;
        let hit = concerns(fault);
        if hit {
            self.shared.disk_hits.fetch_add(1, Ordering::Relaxed);
        }
        hit.then_some(fault)
    }

    fn wall_offset_ms(&self) -> i64 {
        let now = self.shared.clock.now();
        match TimedFault::at(self.shared.active.lock().wall_offset_ms.as_ref(), now) {
            Some(offset_ms) => {
                self.shared.clock_hits.fetch_add(1, Ordering::Relaxed);
                *offset_ms
            }
            None => 0,
        }
    }
}

impl std::fmt::Debug for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Faults")
    }
}

#[cfg(test)]
mod tests;
