//! Sets up what most commands need from the process: the real `Env` (clock, disk and network) and signal handlers.

use floe_env::{Env, is_hangup_ignored};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::ui::failure::CommandError;

/// The production environment: the real clock, disk, network and random numbers.
pub(crate) fn real_env() -> Result<Env, CommandError> {
    Env::real().map_err(|error| {
        CommandError::failed(format!(
            "cannot initialize the random number generator: {error}"
        ))
    })
}

/// Receives the signals SIGTERM, SIGINT and SIGHUP, one at a time.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The receiver for SIGHUP, or `None` if the process ignores SIGHUP, as it does under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer terminate the process.
    pub(crate) fn install() -> Result<Self, CommandError> {
        let install = |kind| {
            signal(kind).map_err(|error| {
                CommandError::failed(format!("cannot install signal handlers: {error}"))
            })
        };
        Ok(Self {
            terminate: install(SignalKind::terminate())?,
            interrupt: install(SignalKind::interrupt())?,
            hangup: match is_hangup_ignored() {
                true => None,
                false => Some(install(SignalKind::hangup())?),
            },
        })
    }

    /// Waits for the next signal, including one that arrived before this call.
    pub(crate) async fn next(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = hangup => {}
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
