//! A process that kills a worker's commands, with their children, when the worker dies.
//!
//! The worker writes `+ID` and `-ID` lines to the guard's standard input, which the system closes however the worker ends.
//! Linux's parent-death signal would reach only the command itself, and macOS has none.
//!
//! Invariant: a guard keeps its standard output open until it has killed its commands.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use floe_env::{process_tree, running_program};
use floe_process::Signals;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// Runs `floe queue guard`.
pub(crate) async fn run() -> Result<(), CommandError> {
    // A service manager sends SIGTERM to all processes, and the worker then goes on until its commands end.
    let _ignored = Signals::install()?;

    let mut commands = BTreeSet::new();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.parse::<i32>() {
            // The group 1 would mean every process.
            Ok(id @ 2..) => commands.insert(id.unsigned_abs()),
            Ok(id @ ..0) => commands.remove(&id.unsigned_abs()),
            _ => return Err(CommandError::usage("only a worker runs this command")),
        };
    }

    // The input has ended, so the worker is gone.
    for id in commands {
        kill_command(id);
    }
    Ok(())
}

fn pid(id: u32) -> Option<Pid> {
    Pid::from_raw(id.cast_signed())
}

/// Kills a running command, its process group and its other descendants.
pub(super) fn kill_command(id: u32) {
    // Programs such as timeout leave the process group. They can be found only while their parents live.
    let descendants = process_tree(id);

    kill_group(id);
    for process in descendants.into_iter().filter_map(pid) {
        let _already_gone = kill_process(process, Signal::KILL);
    }
}

pub(super) fn kill_group(id: u32) {
    if let Some(group) = pid(id) {
        let _already_gone = kill_process_group(group, Signal::KILL);
    }
}

/// A guard process. Dropping it ends the process, and leaves the commands running.
pub(super) struct Guard(Child);

impl Guard {
    pub(super) fn start(output: Stdio) -> io::Result<Self> {
        // With its own process group, it survives a signal to the worker's.
        Command::new(running_program()?)
            .arg0("floe")
            .args(["queue", "guard"])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(output)
            .stderr(Stdio::null())
            .spawn()
            .map(Self)
    }

    pub(super) fn watch(&mut self, id: u32) -> io::Result<()> {
        self.write(&format!("+{id}\n"))
    }

    /// A line takes one write, so the guard never reads a part of an id.
    fn write(&mut self, line: &str) -> io::Result<()> {
        let input = self.0.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(line.as_bytes())
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The guard that a worker's commands share. If it has died, the next command starts another.
#[derive(Default)]
pub(super) struct SharedGuard {
    guard: Option<Guard>,
    commands: BTreeSet<u32>,
    has_warned: bool,
}

impl SharedGuard {
    pub(super) fn start() -> Self {
        let mut shared = Self::default();
        shared.replace();
        shared
    }

    pub(super) fn watch(&mut self, id: u32) {
        self.commands.insert(id);

        let is_watched = self
            .guard
            .as_mut()
            .is_some_and(|guard| guard.watch(id).is_ok());
        if !is_watched {
            self.replace();
        }
    }

    pub(super) fn forget(&mut self, id: u32) {
        if self.commands.remove(&id)
            && let Some(guard) = &mut self.guard
        {
            let _replaced_later = guard.write(&format!("-{id}\n"));
        }
    }

    /// Starts a new guard for all running commands. If that fails, it warns once and continues without one.
    fn replace(&mut self) {
        let started = Guard::start(Stdio::null()).and_then(|mut guard| {
            for &id in &self.commands {
                guard.watch(id)?;
            }
            Ok(guard)
        });

        if let Err(error) = &started
            && !self.has_warned
        {
            self.has_warned = true;
            say(format_args!(
                "warning: commands can outlive this worker, because their guard process cannot be started: {error}"
            ));
        }
        self.guard = started.ok();
    }
}
