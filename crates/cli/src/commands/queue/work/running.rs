//! The process of one job.
//!
//! Invariants:
//! - Unless the command succeeds, it is killed with its children, also if the worker dies.
//! - It does not see the end of an incomplete input. While a part of the value is unwritten, a guard of its own holds the
//!   pipe open.

use std::cell::RefCell;
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd as _;
use std::process::ExitStatus;

use bytes::Bytes;
use floe_client::Job;
use floe_registry::DecodedRecord;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe::{self, Sender};
use tokio::process::{Child, Command};

use super::environment::{PREFIX, variables};
use super::guard::{Guard, SharedGuard, kill_command, kill_group};

/// The part of a value for which the pipe had no room before the command started.
struct Input {
    pipe: Sender,
    rest: Bytes,
    guard: Option<Guard>,
}

pub(super) struct Running<'a> {
    child: Child,
    /// The id of the process, and of its group.
    id: u32,
    input: Option<Input>,
    shared_guard: &'a RefCell<SharedGuard>,
    has_succeeded: bool,
}

fn command_for(words: &[OsString], job: &Job, decoded: &DecodedRecord) -> Command {
    let mut command = Command::new(&words[0]);
    // With its own process group, Ctrl-C does not reach the command.
    command.args(&words[1..]).process_group(0);
    command.env_remove("FLOE_PASSWORD").env_remove("FLOE_TOKEN");

    // The worker may itself be the command of another one.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
            command.env_remove(name);
        }
    }
    for (name, value) in variables(job.message(), decoded, job.deliveries()) {
        command.env(format!("{PREFIX}{name}"), value);
    }

    command
}

impl Input {
    /// Writes as much as fits, and closes the pipe if that is everything.
    fn begin(pipe: Sender, value: &Bytes) -> io::Result<Option<Self>> {
        let written_bytes = rustix::io::write(&pipe, value).unwrap_or(0);
        if written_bytes == value.len() {
            return Ok(None);
        }

        let held = pipe.as_fd().try_clone_to_owned()?;
        Ok(Some(Self {
            pipe,
            rest: value.slice(written_bytes..),
            guard: Guard::start(held.into()).ok(),
        }))
    }
}

impl<'a> Running<'a> {
    pub(super) fn start(
        words: &[OsString],
        job: &Job,
        decoded: &DecodedRecord,
        shared_guard: &'a RefCell<SharedGuard>,
    ) -> io::Result<Self> {
        let (sender, receiver) = pipe::pipe()?;
        let value = match decoded.value_json() {
            Some(json) => Bytes::copy_from_slice(json.as_bytes()),
            None => job.message().value.clone().unwrap_or_default(),
        };
        let mut input = Input::begin(sender, &value)?;

        let mut command = command_for(words, job, decoded);
        let child = command.stdin(receiver.into_blocking_fd()?).spawn()?;
        let id = child.id().ok_or(io::ErrorKind::NotFound)?;

        let own_guard = input.as_mut().and_then(|input| input.guard.as_mut());
        let is_watched = own_guard.is_some_and(|guard| guard.watch(id).is_ok());
        if !is_watched {
            shared_guard.borrow_mut().watch(id);
        }

        Ok(Self {
            child,
            id,
            input,
            shared_guard,
            has_succeeded: false,
        })
    }

    /// Writes the rest of the input, and waits for the command to end.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        if let Some(input) = &mut self.input {
            tokio::select! {
                _ = self.child.wait() => {}
                // This fails if the command does not read its input, which is allowed.
                _ = input.pipe.write_all_buf(&mut input.rest) => {
                    self.shared_guard.borrow_mut().watch(self.id);
                    self.input = None;
                }
            }
        }

        let status = self.child.wait().await?;
        self.has_succeeded = status.success();
        Ok(status)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let is_running = self.child.id().is_some();
        if is_running {
            kill_command(self.id);
        } else if !self.has_succeeded {
            kill_group(self.id);
        }

        self.shared_guard.borrow_mut().forget(self.id);
    }
}
