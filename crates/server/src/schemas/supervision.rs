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

const LOG_TARGET: &str = "floe::schemas::supervision";

const JOB_LIMIT: Duration = Duration::from_secs(5);
/// How long a job may take together with its wait for other jobs.
const WAIT_LIMIT: Duration = Duration::from_secs(12);
const IDLE_LIMIT: Duration = Duration::from_secs(60);
/// The memory of the child, unless a quarter of the node's bound is less.
const MEMORY_BYTES_MAX: usize = 512 << 20;
const MEMORY_POLL: Duration = Duration::from_millis(5);
const QUEUE_JOBS: usize = 64;

type Outcome = Result<JobOutput, JobError>;

struct QueuedJob {
    job: SchemaJob,
    reply: oneshot::Sender<Outcome>,
}

/// The handle of the task that owns the child.
#[derive(Debug)]
pub struct ParserProcess {
    jobs: mpsc::Sender<QueuedJob>,
    fault: watch::Receiver<Option<String>>,
    _task: AbortOnDropHandle<()>,
}

impl ParserProcess {
    /// Starts the task. The child is started for the first job.
    pub fn start(env: &Env, memory: MemoryBound) -> Arc<dyn SchemaParsers> {
        let (jobs, waiting) = mpsc::channel(QUEUE_JOBS);
        let (report, fault) = watch::channel(None);

        let supervisor = Supervisor {
            child: None,
            memory_bytes_max: memory.share_bytes(4, MEMORY_BYTES_MAX),
            fault: report,
        };
        let _task = AbortOnDropHandle::new(env.spawn.task(supervisor.run(waiting)));

        Arc::new(Self { jobs, fault, _task })
    }
}

impl SchemaParsers for ParserProcess {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            let (reply, outcome) = oneshot::channel();
            let running = async {
                self.jobs.send(QueuedJob { job, reply }).await.ok()?;
                outcome.await.ok()
            };

            match tokio::time::timeout(WAIT_LIMIT, running).await {
                Ok(Some(outcome)) => outcome,
                Ok(None) | Err(_) => Err(busy()),
            }
        })
    }

    fn fault(&self) -> Option<String> {
        self.fault.borrow().clone()
    }
}

fn busy() -> JobError {
    JobError::Unavailable("the schema parser is busy; try again".to_owned())
}

struct Supervisor {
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

impl Supervisor {
    async fn run(mut self, mut waiting: mpsc::Receiver<QueuedJob>) {
        loop {
            tokio::select! {
                next = waiting.recv() => match next {
                    Some(queued) if queued.reply.is_closed() => {}
                    Some(queued) => {
                        let outcome = self.execute(&queued.job).await;
                        drop(queued.reply.send(outcome));
                    }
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

    /// Runs a job within the limits. If the child dies or runs out of memory, a new child gets one more try.
    async fn execute(&mut self, job: &SchemaJob) -> Outcome {
        let job = versioned::encode(job);
        if job.len() > FRAME_BYTES_MAX {
            return Err(JobError::Aborted(format!(
                "the input has more than {FRAME_BYTES_MAX} bytes"
            )));
        }

        let frame = framed(&job);
        let bytes_max = self.memory_bytes_max;
        let mut is_retry = false;

        loop {
            let child = match &mut self.child {
                Some(child) => child,
                none => none.insert(start_child(&self.fault)?),
            };
            let pid = child.id().unwrap_or_default();

            let mut cpu_before = None;
            let ending = tokio::select! {
                biased;
                outcome = exchange(child, &frame) => match outcome {
                    Ok(outcome) => return outcome,
                    Err(_) => Ending::Died,
                },
                () = until_larger(pid, bytes_max, &mut cpu_before) => Ending::OutOfMemory,
                () = tokio::time::sleep(JOB_LIMIT) => Ending::OutOfTime,
            };

            let cpu = ProcessUsage::of(pid)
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
                Ending::Died | Ending::OutOfMemory if !is_retry => {
                    is_retry = true;
                    continue;
                }
                Ending::OutOfMemory => {
                    format!("the parser needs more than {} MiB for it", bytes_max >> 20)
                }
                Ending::Died => "it crashes the parser".to_owned(),
            };
            tracing::warn!(target: LOG_TARGET, why, "a schema or a record was refused");
            return Err(JobError::Aborted(why));
        }
    }
}

/// Starts the child. `fault` receives the reason of a failure, and is cleared by a success.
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

/// Sends one job to the child, and reads its result.
async fn exchange(child: &mut Child, frame: &[u8]) -> io::Result<Outcome> {
    let stdin = child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
    let stdout = child.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;

    stdin.write_all(frame).await?;

    let result_bytes = stdout.read_u32().await? as usize;
    let mut result = vec![0; result_bytes.min(FRAME_BYTES_MAX)];
    stdout.read_exact(&mut result).await?;
    versioned::decode::<Outcome, FRAME_BYTES_MAX>(&result).map_err(io::Error::other)
}

/// Completes when a process has more than `bytes_max` of its own memory. Most jobs end before the first look, which also
/// notes the CPU time.
async fn until_larger(pid: u32, bytes_max: usize, cpu_before: &mut Option<Duration>) {
    loop {
        tokio::time::sleep(MEMORY_POLL).await;
        let Some(usage) = ProcessUsage::of(pid) else {
            continue;
        };

        cpu_before.get_or_insert(usage.cpu_time);
        if usage.private_bytes > bytes_max as u64 {
            return;
        }
    }
}
