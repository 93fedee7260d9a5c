//! Limits, signals and resource usage of processes. Only nodes and the command line need them, so they require Unix
//! and the feature `node`.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

use crate::platform;

/// A platform's part of the public functions below. The methods with a default are optional.
pub(crate) trait Processes {
    fn end_with_parent(&self, process_id: u32) -> io::Result<()>;

    /// The highest soft limit on open files that can be set. `None` means no limit.
    fn open_files_max(&self, limit: Rlimit) -> Option<u64>;

    fn is_hangup_ignored(&self) -> bool;

    fn running_program(&self) -> io::Result<PathBuf>;

    fn usage(&self, process_id: u32) -> Option<ProcessUsage>;

    /// All processes that this one can see.
    fn list(&self) -> Vec<Parentage>;

    fn arguments(&self, _process_id: u32) -> io::Result<Vec<OsString>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn memory_limit_bytes(&self) -> Option<u64> {
        None
    }

    fn prefer_as_oom_victim(&self) {}

    /// Returns a guard that holds the lock.
    fn lock_program(&self) -> io::Result<Box<dyn Send + Sync>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[derive(PartialEq, Eq)]
pub(crate) struct Parentage {
    pub(crate) id: u32,
    pub(crate) parent_id: u32,
}

fn processes() -> &'static dyn Processes {
    platform::current().processes()
}

/// Arranges for this process to be killed when its parent `process_id` exits. On Linux, that also happens when the
/// parent's thread that spawned it exits.
///
/// # Errors
/// Fails if `process_id` is not the current parent, which means that it has already exited.
pub fn end_with_parent(process_id: u32) -> io::Result<()> {
    processes().end_with_parent(process_id)
}

/// Raises the soft limit on open files as far as possible. The usual defaults, 1,024 on Linux and 256 on macOS, are too
/// low for a broker.
///
/// # Errors
/// Fails if the operating system refuses the change. The limit is then unchanged.
pub fn lift_open_files_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = processes().open_files_max(limit);
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// How many files and connections this process may have open.
#[must_use]
pub fn open_files_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The limit that applies after [`lift_open_files_limit`].
#[must_use]
pub fn open_files_hard_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    processes().open_files_max(limit).unwrap_or(u64::MAX)
}

/// Whether this process ignores SIGHUP, as it does when started with `nohup`.
#[must_use]
pub fn is_hangup_ignored() -> bool {
    processes().is_hangup_ignored()
}

/// A path that executes this program. On Linux, it does so even after an upgrade has replaced the program's file.
///
/// # Errors
/// Returns the operating system's error.
pub fn running_program() -> io::Result<PathBuf> {
    processes().running_program()
}

/// The name of the machine or container, as `uname -n` prints it.
#[must_use]
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// The cgroup memory limit of this process, or `None` if it has none or the limit cannot be read.
#[must_use]
pub fn cgroup_memory_limit_bytes() -> Option<u64> {
    processes().memory_limit_bytes()
}

/// Asks the kernel to kill this process first when memory runs out.
pub fn prefer_as_oom_victim() {
    processes().prefer_as_oom_victim();
}

/// The command line of a process, beginning with the program's name.
///
/// # Errors
/// Returns `Unsupported` on the portable platform, or the operating system's error.
pub fn process_arguments(process_id: u32) -> io::Result<Vec<OsString>> {
    processes().arguments(process_id)
}

/// The ids of a process and of its descendants.
#[must_use]
pub fn process_tree(root_id: u32) -> Vec<u32> {
    let mut others = processes().list();
    let mut tree = vec![root_id];

    while let Some(index) = others
        .iter()
        .position(|other| tree.contains(&other.parent_id))
    {
        tree.push(others.swap_remove(index).id);
    }
    tree
}

/// The resources that a process uses.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    /// User and system time since the start.
    pub cpu_time: Duration,
    /// Resident memory.
    pub resident_bytes: u64,
    /// Resident memory without mapped files, if the system counts them separately.
    pub private_bytes: u64,
}

impl ProcessUsage {
    /// Measures a process, unless it is gone. A node measures itself with [`crate::Spawn::process_usage`].
    #[must_use]
    pub fn of(process_id: u32) -> Option<Self> {
        processes().usage(process_id)
    }
}

/// The read-only pages of the executable and its libraries stay in memory at least until this is dropped.
pub struct ProgramLock {
    _guard: Box<dyn Send + Sync>,
}

impl ProgramLock {
    /// Locks the pages. This reads the missing ones from the disk, so call it where blocking is allowed.
    ///
    /// # Errors
    /// Returns `Unsupported` on the portable platform, or the reason why the kernel refused.
    pub fn acquire() -> io::Result<Self> {
        let guard = processes().lock_program()?;
        Ok(Self { _guard: guard })
    }
}

/// A signal for another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessSignal {
    /// SIGSTOP.
    Stop,
    /// SIGCONT.
    Continue,
    /// SIGTERM.
    Terminate,
}

/// Sends a signal to a process.
///
/// # Errors
/// Fails if the process does not exist or this process may not signal it.
pub fn signal_process(process_id: u32, signal: ProcessSignal) -> io::Result<()> {
    let raw = i32::try_from(process_id).ok();
    let pid = raw.and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
    let signal = match signal {
        ProcessSignal::Stop => Signal::STOP,
        ProcessSignal::Continue => Signal::CONT,
        ProcessSignal::Terminate => Signal::TERM,
    };
    Ok(kill_process(pid, signal)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_files_as_allowed_can_be_open() {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = Some(open_files_hard_limit().min(10_000) - 1);
        setrlimit(Resource::Nofile, limit).unwrap();

        lift_open_files_limit().unwrap();
        assert!(Some(open_files_limit()) > limit.current);
        assert_eq!(open_files_limit(), open_files_hard_limit());
        if !platform::is_portable_platform() {
            assert_eq!(Some(open_files_limit()), limit.maximum);
        }
    }
}
