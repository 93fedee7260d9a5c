//! Errors that prevent a round from running. They concern the test machine and are never a verdict on the
//! cluster.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use floe_client::Error as ClientError;
use floe_jepsen::HistoryError;

/// What keeps a round from being run or judged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// An external tool could not be started.
    #[error("{tool} cannot be run: {source}")]
    NoTool {
        /// Its name.
        tool: String,
        /// Why.
        source: io::Error,
    },
    /// An external tool exited with an error.
    #[error("{line}: {said}")]
    ToolFailed {
        /// The whole command.
        line: String,
        /// What it said.
        said: String,
    },
    /// An external tool timed out.
    #[error("{line}: timed out after {} s", limit.as_secs())]
    ToolHangs {
        /// The whole command.
        line: String,
        /// How long it had.
        limit: Duration,
    },
    /// A file could not be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The history cannot be judged.
    #[error("{}: {source}", path.display())]
    History {
        /// Where it is.
        path: PathBuf,
        /// Why.
        source: HistoryError,
    },
    /// The cluster did not start serving, although no fault had been injected yet.
    #[error("the cluster was not serving {} s after its start, before any fault", limit.as_secs())]
    NeverServed {
        /// How long it had.
        limit: Duration,
    },
    /// The cluster refused a request before any fault was injected.
    #[error("a request failed before any fault was injected: {0}")]
    Refused(#[from] ClientError),
    /// A port could not be reserved.
    #[error("cannot find a free port: {0}")]
    NoPort(io::Error),
    /// There are no random numbers.
    #[error("no random numbers: {0}")]
    NoRandomness(io::Error),
    /// A result could not be serialized as JSON.
    #[error("no document: {0}")]
    Document(#[from] serde_json::Error),
    /// Somebody wants it to end.
    #[error("interrupted")]
    Interrupted,
}

impl Failure {
    /// An error of the file `path`.
    pub(crate) fn of_file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        |source| Self::File { path, source }
    }
}
