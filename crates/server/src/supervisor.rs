//! Supervises a node that allows fault injection, and kills, pauses and restarts it on request.
//!
//! With `chaos = true`, the process that the user started is the supervisor, and the node is its child. The
//! child sends its requests as lines on stdout.
//!
//! Invariants:
//! - The supervisor is transparent: it forwards signals and exits with the node's exit code.
//! - The node exits whenever the supervisor does.
//! - The supervisor ends every pause itself, so a pause cannot outlast a failed client.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use floe_env::{Env, ProcessSignal, SupervisorRequest, signal_process};
use floe_model::Backoff;
use floe_process::Signals;
use floe_process::failure::CommandError;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Sleep, sleep, timeout};

const LOG_TARGET: &str = "floe::server::supervisor";

/// How long to wait for a previous node process, which may still be writing, to release the data directory.
const FORMER_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The initial backoff before restarting a node that exited unexpectedly. The backoff doubles, up to `PAUSE_LONGEST`,
/// while the node keeps failing.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LONGEST: Duration = Duration::from_secs(5);
/// A node process that ran at least this long before exiting is not considered to be in a restart loop.
const LASTING: Duration = Duration::from_secs(10);
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// Runs the node as a child process, and restarts it after injected faults until it stops or fails.
pub(crate) async fn run(data_dir: &Path, env: &Env) -> Result<(), CommandError> {
    tracing::warn!(target: LOG_TARGET, "fault injection is enabled: any client can inject faults into this node");
    let mut signals = Signals::install()?;
    tokio::select! {
        () = former_is_gone(data_dir, env) => {}
        () = signals.next() => return Ok(()),
    }

    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST);
    loop {
        let begun = env.clock.now();
        let after = match NodeProcess::begin()?.live(&mut signals).await? {
            End::Stopped => return Ok(()),
            End::Killed { down: Some(down) } => down,
            End::Killed { down: None } | End::Failed => {
                if env.clock.now() - begun < LASTING {
                    backoff.grow();
                } else {
                    backoff.reset();
                }
                backoff.delay()
            }
        };
        tracing::warn!(target: LOG_TARGET, ?after, "the node exited and will be restarted");
        tokio::select! {
            () = sleep(after) => {}
            () = signals.next() => return Ok(()),
        }
    }
}

/// Waits a limited time for a previous node process to release the lock on the data directory. If the lock is still
/// held afterwards, the new node process reports the conflict when it starts.
async fn former_is_gone(data_dir: &Path, env: &Env) {
    let is_held = || {
        let lock = env.vfs.lock(data_dir);
        lock.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    };
    let gone = async {
        while is_held() {
            sleep(POLL_INTERVAL).await;
        }
    };
    drop(timeout(FORMER_LIMIT, gone).await);
}

/// How one run of the node process ended.
enum End {
    /// As it should.
    Stopped,
    /// Killed by SIGKILL. If the node requested the kill, `down` is the delay before the restart.
    Killed { down: Option<Duration> },
    /// Exited because of an injected disk fault.
    Failed,
}

/// One run of the node process, from its start to its exit.
struct NodeProcess {
    process: Child,
    requests: Lines<BufReader<ChildStdout>>,
    hears: bool,
    /// Runs while the node is paused.
    pause: Option<Pin<Box<Sleep>>>,
    asked: Requests,
}

/// What the supervisor was asked to do during one run of the node process, either by the node or by a signal.
#[derive(Clone, Copy, Debug, Default)]
struct Requests {
    /// Set if the node asked to be killed. The value is how long the node stays down before it is restarted.
    down: Option<Duration>,
    /// The node asked to be restarted if it fails.
    may_fail: bool,
    /// To stop.
    stop: bool,
}

impl NodeProcess {
    /// Starts the node as a child process, by running this program again with the same arguments. The child is killed
    /// when the thread that spawned it exits, so call this function on the main thread.
    fn begin() -> Result<Self, CommandError> {
        let cannot = |error| CommandError::failed(format!("cannot start the node: {error}"));
        let mut arguments = std::env::args_os();
        let mut command = Command::new(floe_env::running_program().map_err(cannot)?);
        if let Some(name) = arguments.next() {
            command.arg0(name);
        }
        let mut process = command
            .args(arguments)
            .arg("--supervised-by")
            .arg(std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(cannot)?;
        let stdout = process.stdout.take();
        let stdout = stdout.ok_or_else(|| cannot(io::ErrorKind::BrokenPipe.into()))?;
        Ok(Self {
            process,
            requests: BufReader::new(stdout).lines(),
            hears: true,
            pause: None,
            asked: Requests::default(),
        })
    }

    async fn live(mut self, signals: &mut Signals) -> Result<End, CommandError> {
        loop {
            let resume = async {
                match self.pause.as_mut() {
                    Some(pause) => pause.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                ended = self.process.wait() => {
                    let status = ended.map_err(|error| {
                        CommandError::failed(format!("cannot wait for the node: {error}"))
                    })?;
                    return judge(status, self.asked);
                }
                line = self.requests.next_line(), if self.hears => match line {
                    Ok(Some(line)) => self.obey(&line),
                    Ok(None) | Err(_) => self.hears = false,
                },
                () = resume => self.resume(),
                () = signals.next() => {
                    if self.asked.stop {
                        // Dropping the child kills it.
                        return Err(CommandError::failed("a second signal forced an immediate shutdown"));
                    }
                    self.asked.stop = true;
                    self.resume();
                    self.signal(ProcessSignal::Terminate);
                }
            }
        }
    }

    fn obey(&mut self, line: &str) {
        if self.asked.stop {
            return;
        }
        match SupervisorRequest::parse(line) {
            Some(SupervisorRequest::Kill { down }) => {
                self.asked.down = Some(down);
                if let Err(error) = self.process.start_kill() {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot kill the node");
                }
            }
            Some(SupervisorRequest::Pause { length }) => {
                self.pause = Some(Box::pin(sleep(length)));
                self.signal(ProcessSignal::Stop);
            }
            Some(SupervisorRequest::MayFail) => self.asked.may_fail = true,
            None => tracing::warn!(target: LOG_TARGET, line, "the node sent an unknown request"),
        }
    }

    fn resume(&mut self) {
        if self.pause.take().is_some() {
            self.signal(ProcessSignal::Continue);
        }
    }

    fn signal(&self, signal: ProcessSignal) {
        // A node process that has exited has no process id and gets no signal. The supervisor notices the exit the
        // next time it waits for the process.
        let sent = self.process.id().map(|id| signal_process(id, signal));
        if let Some(Err(error)) = sent {
            tracing::warn!(target: LOG_TARGET, %error, ?signal, "cannot send a signal to the node");
        }
    }
}

/// What the end of the process means.
fn judge(status: ExitStatus, asked: Requests) -> Result<End, CommandError> {
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(End::Stopped),
        (Some(_), _) if asked.may_fail && !asked.stop => Ok(End::Failed),
        // The node has said why.
        (Some(code), _) => Err(CommandError::silent(code)),
        (None, Some(SIGKILL)) if !asked.stop => Ok(End::Killed { down: asked.down }),
        // The SIGTERM that the supervisor forwarded arrived before the node had installed its signal handler, so
        // treat the exit as a normal stop.
        (None, Some(SIGTERM)) if asked.stop => Ok(End::Stopped),
        (None, signal) => {
            let signal = signal.unwrap_or_default();
            let what = format!("the node was terminated by signal {signal}");
            Err(CommandError::failed(what)
                .at("acknowledged records are on disk and will be recovered at the next start"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGABRT: i32 = 6;

    fn exited(code: i32) -> ExitStatus {
        ExitStatus::from_raw(code << 8)
    }

    #[test]
    fn only_a_kill_or_a_broken_disk_leads_to_another_start() {
        let asked = Requests::default();
        let down = Some(Duration::from_secs(1));
        let killed = ExitStatus::from_raw(SIGKILL);
        assert!(matches!(
            judge(killed, asked),
            Ok(End::Killed { down: None })
        ));
        let asked_to_die = Requests { down, ..asked };
        assert!(matches!(
            judge(killed, asked_to_die),
            Ok(End::Killed { down: Some(_) })
        ));
        let may_fail = Requests {
            may_fail: true,
            ..asked
        };
        assert!(matches!(judge(exited(1), may_fail), Ok(End::Failed)));
        for (status, asked) in [
            (exited(1), asked),
            (exited(2), asked),
            // A panic is a bug and must be seen.
            (ExitStatus::from_raw(SIGABRT), may_fail),
            (
                killed,
                Requests {
                    stop: true,
                    ..asked
                },
            ),
            (
                exited(1),
                Requests {
                    stop: true,
                    ..may_fail
                },
            ),
        ] {
            assert!(judge(status, asked).is_err(), "{status:?} {asked:?}");
        }
    }

    #[test]
    fn a_node_that_stops_as_asked_has_stopped() {
        let stop = Requests {
            stop: true,
            ..Requests::default()
        };
        assert!(matches!(judge(exited(0), stop), Ok(End::Stopped)));
        assert!(matches!(
            judge(ExitStatus::from_raw(SIGTERM), stop),
            Ok(End::Stopped)
        ));
        assert!(matches!(
            judge(exited(0), Requests::default()),
            Ok(End::Stopped)
        ));
    }
}
