//! Floe's interfaces to the operating system: network, files, clocks, randomness and tasks.
//!
//! A node is an ordinary async function of its configuration and an [`Env`]. Several nodes can
//! therefore run in one process, and the simulator can replace everything that is not
//! deterministic.
//!
//! Invariant: other crates read clocks, generate random numbers, open sockets and files, and start
//! threads and tasks only through an `Env`.

#![allow(
    clippy::disallowed_methods,
    reason = "these are the calls that the seams stand for"
)]

mod bucket;
mod chaos;
mod clock;
mod descriptors;
mod dir_lock;
mod io_machine;
mod log_lines;
mod net;
mod platform;
#[cfg(all(unix, feature = "node"))]
mod process;
mod resolver;
mod rng;
mod runtime_thread;
mod sim;
mod spawn;
mod task_guard;
mod tls;
mod unauthenticated;
mod vfs;

pub use bucket::{
    Bucket, BucketError, Creation, FolderBucket, Listing, ListingPage, UNFINISHED_SUFFIX,
};
pub use chaos::{DiskFault, FaultHits, Faults, Supervisor, SupervisorRequest};
pub use clock::{Clock, RealClock, SimClock, timer_deadline};
pub use descriptors::{ClientDescriptors, ClientPriority, DescriptorPermit, DescriptorShares};
pub use io_machine::{IoMachine, IoWake, Step};
pub use log_lines::DroppedLogLines;
pub use net::{Connection, Listener, Net, RealNet, ReservedPort, Stream, TCP_USER_TIMEOUT};
pub use platform::{PLATFORM_VARIABLE, SocketBudget, is_portable_platform};
#[cfg(all(unix, feature = "node"))]
pub use process::{
    ProcessSignal, ProcessUsage, ProgramLock, cgroup_memory_limit_bytes, end_with_parent,
    host_name, is_hangup_ignored, lift_open_files_limit, open_files_hard_limit, open_files_limit,
    prefer_as_oom_victim, process_arguments, process_tree, running_program, signal_process,
};
pub use resolver::ResolvingNet;
pub use rng::Rng;
pub use runtime_thread::RuntimeThread;
pub use sim::{CrashPlan, DiskSpeed, Gate, LostPages, SimVfs};
pub use spawn::{IoThread, Spawn, yield_to_ready_tasks};
pub use tls::{
    AcceptedConnection, CertificateExpiry, CertificateFault, CertificateRole, CertificateState,
    Port, RevocationHealth, SecuredStream, Tls, TlsError, node_uri,
};
pub use unauthenticated::{UnauthenticatedConnections, UnauthenticatedSlot};
pub use vfs::{DirEntry, DirLock, OpenMode, RealVfs, Vfs, VfsFile};

use std::sync::Arc;

/// A node's access to the operating system. Cloning is cheap, and clones share the same resources.
#[derive(Clone)]
pub struct Env {
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// Files.
    pub vfs: Arc<dyn Vfs>,
    /// Monotonic and wall time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub rng: Rng,
    /// Tasks and I/O threads.
    pub spawn: Spawn,
}

impl Env {
    /// Creates an environment backed by the real operating system.
    ///
    /// # Errors
    /// Fails if the operating system's random number generator is unavailable.
    pub fn real() -> std::io::Result<Self> {
        Ok(Self {
            net: Arc::new(ResolvingNet::system(Arc::new(RealNet))),
            vfs: Arc::new(RealVfs),
            clock: Arc::new(RealClock::new()),
            rng: Rng::from_os()?,
            spawn: Spawn::real(),
        })
    }
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Env")
    }
}
