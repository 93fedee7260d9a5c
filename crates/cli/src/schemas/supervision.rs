//! Runs schema jobs in a child process, one at a time, and enforces their limits.
//!
//! A panic aborts a process, and a client would carry the same schema to the next node. In a child, it fails one request.
//!
//! Invariants:
//! - One task owns the child. It starts the child on demand, and ends it when it is idle or has exceeded a limit.
//! - A job is blamed only if it fails in a new child, so an earlier job or a signal cannot make a valid schema invalid.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::MemoryBound;
use floe_broker::api::SchemaParsers;
use floe_env::{Env, ProcessUsage, running_program};
use floe_model::schema::{JobError, JobOutput, SchemaJob};
use floe_model::versioned;
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;

use super::parser::{FRAME_BYTES_MAX, framed};

const JOB_LIMIT: Duration = Duration::from_secs(5);
/// How long a job may take together with its wait for other jobs.
const WAIT_LIMIT: Duration = Duration::from_secs(12);
const IDLE_LIMIT: Duration = Duration::from_secs(60);
/// The memory of the child, unless a quarter of the node's bound is less.
const MEMORY_BYTES_MAX: usize = 512 << 20;
const MEMORY_POLL: Duration = Duration::from_millis(5);
const QUEUE_JOBS: usize = 64;

type Outcome = Result<JobOutput, JobError>;
type Waiting = (SchemaJob, oneshot::Sender<Outcome>);

/// The handle of the task that owns the child.
#[derive(Debug)]
pub(crate) struct ParserProcess {
    jobs: mpsc::Sender<Waiting>,
    fault: watch::Receiver<Option<String>>,
    _task: AbortOnDropHandle<()>,
}

impl ParserProcess {
    /// Starts the task. The child is started for the first job.
    pub(crate) fn start(env: &Env, memory: MemoryBound) -> Arc<dyn SchemaParsers> {
        let ((jobs, waiting), (report, fault)) = (mpsc::channel(QUEUE_JOBS), watch::channel(None));
        let owner = Owner {
            child: None,
            memory_bytes_max: memory.share_bytes(4, MEMORY_BYTES_MAX),
            fault: report,
        };
        let _task = AbortOnDropHandle::new(env.spawn.task(owner.run(waiting)));
        Arc::new(Self { jobs, fault, _task })
    }
}

impl SchemaParsers for ParserProcess {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let (reply, outcome) = oneshot::channel();
            let running = async {
                self.jobs.send((job, reply)).await.ok()?;
                outcome.await.ok()
            };
            let outcome = tokio::time::timeout(WAIT_LIMIT, running)
                .await
                .ok()
                .flatten();
            outcome.unwrap_or_else(|| Err(busy()))
        })
    }

    fn fault(&self) -> Option<String> {
        self.fault.borrow().clone()
    }
}

fn busy() -> JobError {
    JobError::Unavailable("the schema parser is busy; try again".to_owned())
}

struct Owner {
    child: Option<Child>,
    memory_bytes_max: usize,
    fault: watch::Sender<Option<String>>,
}

/// Why a child returned no result.
enum Ending {
    Died,
    OutOfMemory,
    OutOfTime,
}

impl Owner {
    async fn run(mut self, mut waiting: mpsc::Receiver<Waiting>) {
        loop {
            tokio::select! {
                next = waiting.recv() => match next {
                    Some((_, reply)) if reply.is_closed() => {}
                    Some((job, reply)) => drop(reply.send(self.execute(&job).await)),
                    None => return self.end_child().await,
                },
                () = tokio::time::sleep(IDLE_LIMIT), if self.child.is_some() => self.end_child().await,
            }
        }
    }

    async fn end_child(&mut self) {
        if let Some(mut child) = self.child.take() {
            // This fails only if the child has ended already.
            drop(tokio::time::timeout(JOB_LIMIT, child.kill()).await);
        }
    }

    async fn execute(&mut self, job: &SchemaJob) -> Outcome {
        let job = versioned::encode(job);
        if job.len() > FRAME_BYTES_MAX {
            return Err(JobError::Aborted(format!(
                "the input has more than {FRAME_BYTES_MAX} bytes"
            )));
        }
        let (frame, bytes_max, mut is_retry) = (framed(&job), self.memory_bytes_max, false);
        loop {
            let child = match &mut self.child {
                Some(child) => child,
                none => none.insert(start_child(&self.fault)?),
            };
            let (id, mut cpu_before) = (child.id().unwrap_or_default(), None);
            let ending = tokio::select! {
                biased;
                outcome = exchange(child, &frame) => match outcome {
                    Ok(outcome) => return outcome,
                    Err(_) => Ending::Died,
                },
                () = until_larger(id, bytes_max, &mut cpu_before) => Ending::OutOfMemory,
                () = tokio::time::sleep(JOB_LIMIT) => Ending::OutOfTime,
            };
            let cpu = ProcessUsage::of(id)
                .zip(cpu_before)
                .map(|(now, before)| now.cpu_time.saturating_sub(before));
            self.end_child().await;
            let why = match ending {
                // The machine was too busy to run the child.
                Ending::OutOfTime if cpu.is_some_and(|cpu| cpu < JOB_LIMIT / 5) => {
                    return Err(busy());
                }
                Ending::OutOfTime => format!(
                    "the parser needs more than {} s for it",
                    JOB_LIMIT.as_secs()
                ),
                Ending::Died | Ending::OutOfMemory if !std::mem::replace(&mut is_retry, true) => {
                    continue;
                }
                Ending::OutOfMemory => {
                    format!("the parser needs more than {} MiB for it", bytes_max >> 20)
                }
                Ending::Died => "it crashes the parser".to_owned(),
            };
            tracing::warn!(why, "a schema or a record was refused");
            return Err(JobError::Aborted(why));
        }
    }
}

fn start_child(fault: &watch::Sender<Option<String>>) -> Result<Child, JobError> {
    let started = running_program().and_then(|program| {
        let mut command = Command::new(program);
        // Its own process group keeps Ctrl-C from reaching the child.
        command
            .arg0("floe")
            .arg("schema-parser")
            .process_group(0)
            .kill_on_drop(true);
        // The environment can hold passwords.
        command
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
    });
    let started = started.map_err(|error| format!("the schema parser cannot be started: {error}"));
    fault.send_replace(started.as_ref().err().cloned());
    started.map_err(JobError::Unavailable)
}

async fn exchange(child: &mut Child, frame: &[u8]) -> io::Result<Outcome> {
    let (stdin, stdout) = child
        .stdin
        .as_mut()
        .zip(child.stdout.as_mut())
        .ok_or(io::ErrorKind::BrokenPipe)?;
    stdin.write_all(frame).await?;
    let mut result = vec![0; (stdout.read_u32().await? as usize).min(FRAME_BYTES_MAX)];
    stdout.read_exact(&mut result).await?;
    versioned::decode::<Outcome, FRAME_BYTES_MAX>(&result).map_err(io::Error::other)
}

/// Completes when a process has more than `bytes_max` of its own memory. Most jobs end before the first look, which also
/// notes the CPU time.
async fn until_larger(id: u32, bytes_max: usize, cpu_before: &mut Option<Duration>) {
    loop {
        tokio::time::sleep(MEMORY_POLL).await;
        let Some(usage) = ProcessUsage::of(id) else {
            continue;
        };

        cpu_before.get_or_insert(usage.cpu_time);
        if usage.private_bytes > bytes_max as u64 {
            return;
        }
    }
}
