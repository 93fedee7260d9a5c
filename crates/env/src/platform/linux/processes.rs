//! Inspects and controls processes through `/proc` and `prctl`. Reading `/proc` never waits for a disk.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Rlimit, Signal, set_parent_process_death_signal};

use super::{Linux, cgroup, program_lock};
use crate::process::{Parentage, ProcessUsage, Processes};

/// The unit of CPU times. `USER_HZ` is 100.
const TICK_MS: u64 = 10;

impl Processes for Linux {
    fn end_with_parent(&self, process_id: u32) -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;

        // Check the parent only after setting the death signal. Otherwise, a parent that exits between the two steps
        // would go unnoticed.
        if parent_id() != process_id {
            set_parent_process_death_signal(None)?;
            return Err(io::ErrorKind::NotConnected.into());
        }
        Ok(())
    }

    fn open_files_max(&self, limit: Rlimit) -> Option<u64> {
        limit.maximum
    }

    fn is_hangup_ignored(&self) -> bool {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        ignored_signals(&status) & 1 << (Signal::HUP.as_raw() - 1) != 0
    }

    fn running_program(&self) -> io::Result<PathBuf> {
        Ok(PathBuf::from("/proc/self/exe"))
    }

    fn usage(&self, process_id: u32) -> Option<ProcessUsage> {
        let stat = Stat::parse(&read(process_id, "stat")?)?;

        let statm = read(process_id, "statm")?;
        let resident_pages = field(&statm, 1)?;
        let shared_pages = field(&statm, 2)?;
        let page_bytes = region::page::size() as u64;

        Some(ProcessUsage {
            cpu_time: stat.cpu_time,
            resident_bytes: resident_pages * page_bytes,
            private_bytes: resident_pages.saturating_sub(shared_pages) * page_bytes,
        })
    }

    fn list(&self) -> Vec<Parentage> {
        let parentage = |entry: fs::DirEntry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            let parent_id = Stat::parse(&read(id, "stat")?)?.parent_id;
            Some(Parentage { id, parent_id })
        };

        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(parentage).collect()
    }

    fn arguments(&self, process_id: u32) -> io::Result<Vec<OsString>> {
        let line = fs::read(format!("/proc/{process_id}/cmdline"))?;
        let words = line
            .strip_suffix(&[0])
            .unwrap_or(&line)
            .split(|byte| *byte == 0);
        Ok(words
            .map(|word| OsStr::from_bytes(word).to_owned())
            .collect())
    }

    fn memory_limit_bytes(&self) -> Option<u64> {
        cgroup::memory_limit_bytes()
    }

    fn prefer_as_oom_victim(&self) {
        // A sandbox may hide the file.
        drop(fs::write("/proc/self/oom_score_adj", "1000"));
    }

    fn lock_program(&self) -> io::Result<Box<dyn Send + Sync>> {
        Ok(Box::new(program_lock::acquire()?))
    }
}

/// The used fields of `/proc/PID/stat`.
struct Stat {
    parent_id: u32,
    cpu_time: Duration,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The command's name can contain any character, but ends at the last parenthesis.
        let (_, fields) = text.rsplit_once(')')?;
        let user_ticks = field(fields, 11)?;
        let system_ticks = field(fields, 12)?;

        Some(Self {
            parent_id: field(fields, 1)?.try_into().ok()?,
            cpu_time: Duration::from_millis((user_ticks + system_ticks) * TICK_MS),
        })
    }
}

fn read(process_id: u32, file: &str) -> Option<String> {
    // `self` is right even if `/proc` belongs to an outer namespace, which has other ids.
    let path = if process_id == std::process::id() {
        format!("/proc/self/{file}")
    } else {
        format!("/proc/{process_id}/{file}")
    };
    fs::read_to_string(path).ok()
}

fn field(fields: &str, index: usize) -> Option<u64> {
    fields.split_whitespace().nth(index)?.parse().ok()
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
    fn a_process_finds_its_own_arguments() {
        let expected: Vec<_> = std::env::args_os().collect();
        assert_eq!(Linux.arguments(std::process::id()).unwrap(), expected);
    }

    #[test]
    fn ignored_signals_are_read_from_the_kernels_text() {
        let status = "Name:\tfloe\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n";
        assert_eq!(ignored_signals(status), 0x1001);
        assert_eq!(ignored_signals("Name:\tfloe\n"), 0);
    }

    #[test]
    fn the_name_of_a_command_does_not_shift_its_fields() {
        let stat =
            Stat::parse("9 (a) R 1 (b) S 7 9 9 0 -1 4194304 80 0 0 0 120 30 5 5 20").unwrap();
        assert_eq!(stat.parent_id, 7);
        assert_eq!(stat.cpu_time, Duration::from_millis(1500));
    }
}
