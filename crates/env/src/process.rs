//! Process-level settings: the parent death signal, the open files limit and ignored signals.

use std::io;

use rustix::process::{
    Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};

/// Arranges for this process to be killed when its parent `process_id` exits, or when the parent's
/// thread that spawned it exits.
///
/// # Errors
/// Fails if `process_id` is not the current parent, which means that it has already exited.
pub fn end_with_parent(process_id: u32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // Check the parent only after setting the death signal. Otherwise, a parent that exits between the two steps
    // would go unnoticed.
    let parent = getppid().map(|pid| pid.as_raw_nonzero().get());
    if parent.and_then(|pid| u32::try_from(pid).ok()) != Some(process_id) {
        return Err(io::ErrorKind::NotConnected.into());
    }
    Ok(())
}

/// Raises the soft limit on open files to the hard limit. The usual default of 1,024 is too low for
/// a broker.
///
/// # Errors
/// Fails if the operating system refuses the change. The limit is then unchanged.
pub fn lift_open_files_limit() -> io::Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let current = maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

/// How many files and connections this process may have open.
#[must_use]
pub fn open_files_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The limit that applies after [`lift_open_files_limit`].
#[must_use]
pub fn open_files_hard_limit() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)
}

/// Whether this process ignores SIGHUP, as it does when started with `nohup`.
#[must_use]
pub fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_signals(&status) & 1 << (Signal::HUP.as_raw() - 1) != 0
}

/// Parses the mask of ignored signals. The lowest bit stands for signal 1.
fn ignored_signals(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_files_as_allowed_can_be_open() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let current = Some(maximum.map_or(1 << 20, |maximum| maximum - 1));
        setrlimit(Resource::Nofile, Rlimit { current, maximum }).unwrap();
        lift_open_files_limit().unwrap();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
    }

    #[test]
    fn ignored_signals_are_read_from_the_kernels_text() {
        let status = "Name:\tfloe\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n";
        assert_eq!(ignored_signals(status), 0x1001);
        assert_eq!(ignored_signals("Name:\tfloe\n"), 0);
    }
}
