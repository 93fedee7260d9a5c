//! Inspects and controls processes on any Unix.

use std::io;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Rlimit, Signal, getpid, kill_process};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use super::Portable;
use crate::process::{Parentage, ProcessUsage, Processes};

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// macOS reports an infinite hard limit on open files, but guarantees only this many.
const OPEN_MAX: u64 = 10_240;

impl Processes for Portable {
    fn end_with_parent(&self, process_id: u32) -> io::Result<()> {
        if parent_id() != process_id {
            return Err(io::ErrorKind::NotConnected.into());
        }

        let watch = move || {
            while parent_id() == process_id {
                std::thread::sleep(PARENT_POLL_INTERVAL);
            }
            kill_process(getpid(), Signal::KILL)
        };

        // The thread is not joined, because it runs for as long as the process.
        let thread = std::thread::Builder::new().name("floe-parent".to_owned());
        thread.spawn(watch).map(drop)
    }

    fn open_files_max(&self, limit: Rlimit) -> Option<u64> {
        let guaranteed = limit.maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX);
        Some(guaranteed.max(limit.current.unwrap_or(0)))
    }

    /// `sigaction` would need unsafe code. A child inherits ignored signals, so it survives this one only if it is ignored.
    fn is_hangup_ignored(&self) -> bool {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "kill -s HUP $$"]).env_clear();
        shell.output().is_ok_and(|output| output.status.success())
    }

    fn running_program(&self) -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    fn usage(&self, process_id: u32) -> Option<ProcessUsage> {
        let id = Pid::from_u32(process_id);
        let details = ProcessRefreshKind::nothing().with_cpu().with_memory();
        let system = snapshot(ProcessesToUpdate::Some(&[id]), details)?;
        let process = system.process(id)?;

        Some(ProcessUsage {
            cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
            resident_bytes: process.memory(),
            private_bytes: process.memory(),
        })
    }

    fn list(&self) -> Vec<Parentage> {
        let Some(system) = snapshot(ProcessesToUpdate::All, ProcessRefreshKind::nothing()) else {
            return Vec::new();
        };

        let parentage = |process: &sysinfo::Process| {
            Some(Parentage {
                id: process.pid().as_u32(),
                parent_id: process.parent()?.as_u32(),
            })
        };

        system.processes().values().filter_map(parentage).collect()
    }
}

/// `None` on a system whose processes cannot be inspected.
fn snapshot(processes: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(processes, false, details.without_tasks());
    Some(system)
}
