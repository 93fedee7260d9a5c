//! The protocol between a node and the parent process that supervises it during fault injection.
//!
//! A node cannot restart itself after a kill or resume itself after a pause, so it asks its parent.
//! Each request is one line on the node's stdout.
//!
//! Invariant: a supervised node is killed when its parent exits, so no orphan keeps holding its
//! files and ports.

use std::fmt;
use std::io::{self, Write as _};
use std::time::Duration;

/// A request from a node to its supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupervisorRequest {
    /// Kill the node with SIGKILL and restart it after a delay.
    Kill {
        /// Time without a process.
        down: Duration,
    },
    /// Pause the node with SIGSTOP and resume it after a delay.
    Pause {
        /// Time stopped.
        length: Duration,
    },
    /// A disk fault is being injected. Restart the node if it exits.
    MayFail,
}

impl SupervisorRequest {
    /// Parses a line of a node's output. Returns `None` if the line is not a request.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let verb = words.next()?;
        let time = words.next().and_then(|word| word.parse().ok());
        let time = time.map(Duration::from_millis);
        match verb {
            "kill" => Some(Self::Kill { down: time? }),
            "pause" => Some(Self::Pause { length: time? }),
            "may-fail" => Some(Self::MayFail),
            _ => None,
        }
    }
}

impl fmt::Display for SupervisorRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill { down } => write!(f, "kill {}", down.as_millis()),
            Self::Pause { length } => write!(f, "pause {}", length.as_millis()),
            Self::MayFail => f.write_str("may-fail"),
        }
    }
}

/// The supervisor of this process.
#[derive(Debug)]
pub struct Supervisor {
    _attached: (),
}

impl Supervisor {
    /// Attaches to the parent process `process_id`, so that this process is killed when the parent
    /// exits.
    ///
    /// # Errors
    /// Fails if `process_id` is not the current parent, which means that it has already exited.
    #[cfg(all(unix, feature = "node"))]
    pub fn attach(process_id: u32) -> io::Result<Self> {
        crate::end_with_parent(process_id)?;
        Ok(Self { _attached: () })
    }

    /// Sends a request to the supervisor.
    ///
    /// # Errors
    /// Fails if the supervisor has closed the pipe.
    pub fn ask(&self, request: SupervisorRequest) -> io::Result<()> {
        let mut line = io::stdout().lock();
        writeln!(line, "{request}")?;
        line.flush()
    }
}
