//! Handles the signals that stop a command.

use std::sync::atomic::{AtomicBool, Ordering};

use floe_env::is_hangup_ignored;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::CommandError;

/// Shells and container engines report a process that a signal has ended with this code plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Whether the running command has called [`Signals::install`].
static COMMAND_HANDLES_SIGNALS: AtomicBool = AtomicBool::new(false);

/// Whether this is process 1, as the command of a container is.
pub(crate) fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Makes signals end process 1 as they end any other. The kernel discards the signals for which process 1 has no handler.
///
/// This lasts until the returned runtime is dropped. It has its own thread, so it also ends a command that is blocked.
pub fn exit_on_signals_if_first() -> Result<Option<Runtime>, CommandError> {
    if !is_first_process() {
        return Ok(None);
    }

    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_io()
        .build();
    let runtime = runtime.map_err(|error| cannot_install(&error))?;
    let mut signals = {
        let _context = runtime.enter();
        Signals::listen()?
    };

    runtime.spawn(async move {
        let kind = signals.next_kind().await;
        if !COMMAND_HANDLES_SIGNALS.load(Ordering::SeqCst) {
            std::process::exit(SIGNAL_EXIT_BASE + kind.as_raw_value());
        }
    });

    Ok(Some(runtime))
}

fn cannot_install(error: &std::io::Error) -> CommandError {
    CommandError::failed(format!("cannot install signal handlers: {error}"))
}

/// Receives the signals SIGTERM, SIGINT and SIGHUP, one at a time.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// The receiver for SIGHUP, or `None` if the process ignores SIGHUP, as it does under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer terminate the process.
    pub fn install() -> Result<Self, CommandError> {
        let signals = Self::listen()?;
        COMMAND_HANDLES_SIGNALS.store(true, Ordering::SeqCst);
        Ok(signals)
    }

    fn listen() -> Result<Self, CommandError> {
        let install = |kind| signal(kind).map_err(|error| cannot_install(&error));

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
    pub async fn next(&mut self) {
        self.next_kind().await;
    }

    async fn next_kind(&mut self) -> SignalKind {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = hangup => SignalKind::hangup(),
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
        }
    }
}
