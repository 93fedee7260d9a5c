//! The error type of all commands: a message, its context, a suggested next step and an exit code.

use std::fmt::Write as _;
use std::io;
use std::process::ExitCode;

/// The exit codes, part of the interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    /// The command succeeded, or the process that reads its stdout exited early.
    Ok = 0,
    /// It did not work.
    Failed = 1,
    /// The command line or a line of input is invalid.
    Usage = 2,
    /// What was asked for does not exist.
    NotFound = 3,
    /// The cluster did not answer or did not finish in time.
    Unavailable = 4,
    /// The command succeeded partially, or its outcome is unknown.
    Partial = 5,
}

/// The error of a command. It is printed as up to three lines: the problem, its context, and a suggested next
/// step.
#[derive(Debug)]
pub struct CommandError {
    status: ExitStatus,
    what: Option<String>,
    place: Option<String>,
    next: Option<String>,
}

impl CommandError {
    /// Creates an error with the exit code `status` and the message `what`.
    pub fn new(status: ExitStatus, what: impl Into<String>) -> Self {
        Self {
            status,
            what: Some(what.into()),
            place: None,
            next: None,
        }
    }

    /// A plain failure.
    pub fn failed(what: impl Into<String>) -> Self {
        Self::new(ExitStatus::Failed, what)
    }

    /// A wrong command line or input.
    pub fn usage(what: impl Into<String>) -> Self {
        Self::new(ExitStatus::Usage, what)
    }

    /// Wrong usage that was already explained.
    pub fn silent_usage() -> Self {
        Self {
            status: ExitStatus::Usage,
            what: None,
            place: None,
            next: None,
        }
    }

    /// Passes on the exit code of a child process that has already printed its error.
    pub fn silent(code: i32) -> Self {
        let status = match code {
            0 => ExitStatus::Ok,
            2 => ExitStatus::Usage,
            3 => ExitStatus::NotFound,
            4 => ExitStatus::Unavailable,
            5 => ExitStatus::Partial,
            _ => ExitStatus::Failed,
        };
        Self {
            status,
            ..Self::silent_usage()
        }
    }

    /// The result of a failed write to stdout. A broken pipe counts as success.
    pub fn unwritten(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::silent(0),
            _ => Self::failed(format!("cannot write to stdout: {error}")),
        }
    }

    /// Sets the second line of the error message, which gives the location or a likely cause of the error.
    pub fn at(mut self, place: impl Into<String>) -> Self {
        self.place = Some(place.into());
        self
    }

    /// Names the command-line option that sets the timeout which has expired.
    pub fn timeout_set_by(mut self, option: &str) -> Self {
        if let Some(what) = &mut self.what {
            *what = format!("{what} (the timeout is set by {option})");
        }
        self
    }

    /// Sets the last line of the error message, which suggests what the user can do next.
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }

    /// Adds an alternative to the suggested next step.
    pub fn also(mut self, other: &str) -> Self {
        match self.next.take() {
            Some(next) => self.next(format!("{next}\n  {other}")),
            None => self.next(other),
        }
    }

    /// Sets the suggested next step, but only if the error does not have a suggestion yet.
    pub fn or_next(mut self, next: &str) -> Self {
        self.next.get_or_insert_with(|| next.to_owned());
        self
    }

    /// If `is_outcome_unknown` is true, sets the exit code that means "the change may or may not have been applied".
    /// Scripts need to know this more than they need the cause of the failure.
    pub fn unknown_if(mut self, is_outcome_unknown: bool) -> Self {
        if is_outcome_unknown {
            self.status = ExitStatus::Partial;
        }
        self
    }

    /// Replaces the status and the message, and keeps the context and the suggestion.
    pub fn replace(mut self, status: ExitStatus, what: impl Into<String>) -> Self {
        self.status = status;
        self.what = Some(what.into());
        self
    }

    /// Starts the message with the place in a file that has caused it.
    pub fn located(mut self, place: impl std::fmt::Display) -> Self {
        self.what = self.what.map(|what| format!("{place}: {what}"));
        self
    }

    /// What kind of failure it is.
    pub fn status(&self) -> ExitStatus {
        self.status
    }

    /// What the process returns.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.status as u8)
    }

    /// The text to print, or `None` for an error that was already reported.
    pub fn message(&self) -> Option<String> {
        let mut text = format!("error: {}", self.what.as_ref()?);
        for line in [&self.place, &self.next].into_iter().flatten() {
            let written = write!(text, "\n  {line}");
            written.expect("writing to memory cannot fail");
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_three_lines_without_an_empty_one() {
        let error = CommandError::new(ExitStatus::NotFound, "topic 'orders' not found")
            .at("did you mean 'order'?")
            .next("create it:  floe topic create orders");
        let expected = "error: topic 'orders' not found\n  did you mean 'order'?\n  create it:  \
                        floe topic create orders";
        assert_eq!(error.message().as_deref(), Some(expected));
        assert_eq!(error.status, ExitStatus::NotFound);
        assert_eq!(
            CommandError::usage("no").message().as_deref(),
            Some("error: no")
        );
    }

    #[test]
    fn a_change_of_unknown_outcome_is_5_and_one_that_was_not_made_stays_4() {
        let timed_out = || CommandError::new(ExitStatus::Unavailable, "not finished");
        let status = |is_unknown| timed_out().unknown_if(is_unknown).status() as u8;
        assert_eq!((status(true), status(false)), (5, 4));
    }

    #[test]
    fn a_broken_pipe_is_a_silent_success() {
        let gone = CommandError::unwritten(&io::ErrorKind::BrokenPipe.into());
        assert_eq!((gone.status, gone.message()), (ExitStatus::Ok, None));
        let full = CommandError::unwritten(&io::ErrorKind::StorageFull.into());
        assert_eq!(full.status, ExitStatus::Failed);
    }

    #[test]
    fn a_timeout_names_the_option_that_sets_it() {
        let error = CommandError::failed("timed out after 5 ms").timeout_set_by("--wait");

        assert_eq!(
            error.message().unwrap(),
            "error: timed out after 5 ms (the timeout is set by --wait)"
        );
    }
}
