//! Runs unmodified Kafka clients beside the native ones, through a Python driver that uses librdkafka.
//!
//! The driver announces each operation and waits until the invocation is recorded, and later reports the
//! outcome. A late report only lengthens the operation's interval, which is safe for the checker.
//!
//! Invariant: the driver writes operations in the history's format, so this file translates nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use floe_client::PartitionIndex;
use floe_jepsen::live::{Follower, OpenOperation, Workload};
use floe_jepsen::{Action, Key, Stage};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio_util::sync::CancellationToken;

use crate::doctor::Ability;
use crate::failure::Failure;
use crate::tool;

/// The file of the driver that is run.
const PROGRAM: &str = "clients.py";
/// The names and contents of the driver's files.
const FILES: [(&str, &str); 3] = [
    (PROGRAM, include_str!("kafka/clients.py")),
    ("operations.py", include_str!("kafka/operations.py")),
    ("transactions.py", include_str!("kafka/transactions.py")),
];
/// The input topic and the output topic of the transactional clients.
pub(crate) const TRANSACTIONAL_TOPICS: [&str; 2] = ["txn-in", "txn-out"];
/// The event that the pipeline reports when it has committed its outputs together with its offsets.
const PIPELINE_EVENT: &str = "transaction-offsets";
/// The events that the transactional clients must report for a round to count.
pub(crate) const TRANSACTIONAL_EVENTS: [&str; 2] = ["transaction-commit", PIPELINE_EVENT];
/// Names the Python that has the clients.
const VARIABLE: &str = "FLOE_PYTHON";
/// Where `scripts/test-clients` puts one.
const INSTALLED: &str = "target/clients/python/bin/python";
/// Who consumes the topic of these clients.
pub(crate) const FOLLOWERS: [Follower; 2] = [Follower::Reader(0), Follower::Group];
/// The prefix of the names that the driver gives to successive instances of its reader.
const READER: &str = "reader ";
/// The time limit for the clients to finish their current operations, and for their transactions to end.
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// Finds a Python interpreter that has confluent-kafka installed.
pub(crate) async fn python(root: &Path) -> Option<PathBuf> {
    let named = std::env::var_os(VARIABLE).map(PathBuf::from);
    let candidates = [
        named,
        Some(root.join(INSTALLED)),
        Some(PathBuf::from("python3")),
    ];
    for candidate in candidates.into_iter().flatten() {
        let program = candidate.display().to_string();
        let words = [program.as_str(), "-c", "import confluent_kafka"];
        if tool::run_words(&words, "").await.is_ok() {
            return Some(candidate);
        }
    }
    None
}

/// Whether Kafka clients can take part.
pub(crate) async fn ability(root: &Path) -> Ability {
    let found = python(root).await;
    Ability {
        name: "kafka-clients".to_owned(),
        possible: found.is_some(),
        reason: match found {
            Some(_) => None,
            None => Some("no Python with confluent-kafka was found".to_owned()),
        },
        remedy: None,
    }
    .with_remedy("scripts/test-clients --install, or FLOE_PYTHON=PATH")
}

/// The clients while they run.
pub(crate) struct KafkaClients {
    process: Child,
    stdin: ChildStdin,
    stdout: ChildStdout,
    workload: Workload,
}

/// One line that the program says.
#[derive(Deserialize)]
struct DriverLine {
    id: u64,
    who: String,
    #[serde(rename = "type")]
    stage: Stage,
    #[serde(flatten)]
    action: Action,
    #[serde(rename = "err")]
    error: Option<String>,
    #[serde(default)]
    rb: Vec<Key>,
}

impl KafkaClients {
    /// Starts the clients in `home` on the topic of `workload`, and the transactional clients on the topics of
    /// `transactional`. Their error output goes to `logs`.
    pub(crate) fn start(
        python: &Path,
        home: &Path,
        logs: &Path,
        servers: &str,
        workload: Workload,
        transactional: &[Workload],
    ) -> Result<Self, Failure> {
        for (name, text) in FILES {
            let file = home.join(name);
            std::fs::write(&file, text).map_err(Failure::of_file(&file))?;
        }
        let log = logs.join("kafka-clients.log");
        let log = std::fs::File::create(&log).map_err(Failure::of_file(log))?;
        let no_tool = |source| Failure::NoTool {
            tool: python.display().to_string(),
            source,
        };
        let mut process = Command::new(python)
            .arg(home.join(PROGRAM))
            .args([servers, &workload.target.topic, &workload.run])
            .arg(workload.target.partitions().to_string())
            .args(
                transactional
                    .iter()
                    .flat_map(|one| [&one.target.topic, &one.run]),
            )
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(no_tool)?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        let (stdin, stdout) =
            pipes.ok_or_else(|| no_tool(std::io::ErrorKind::BrokenPipe.into()))?;
        Ok(Self {
            process,
            stdin,
            stdout,
            workload,
        })
    }

    /// Records the clients' operations until they have stopped after the end of the workload. Cancels `pipeline_runs`
    /// when the transactional pipeline has committed for the first time.
    pub(crate) async fn run(self, pipeline_runs: CancellationToken) {
        let Self {
            mut process,
            stdin,
            stdout,
            workload,
        } = self;
        let stop = workload.stop.clone();
        let mut recorder = DriverRecorder {
            workload: &workload,
            pipeline_runs,
            stdin: Some(stdin),
            processes: BTreeMap::new(),
            open: BTreeMap::new(),
        };
        let mut lines = BufReader::new(stdout).lines();
        loop {
            let line = tokio::select! {
                line = lines.next_line() => line,
                () = stop.cancelled() => break,
            };
            match line {
                Ok(Some(line)) => recorder.take_down(&line).await,
                Ok(None) | Err(_) => {
                    workload
                        .book
                        .trouble("the Kafka clients exited unexpectedly");
                    return;
                }
            }
        }
        // The clients stop when their stdin is closed.
        recorder.stdin = None;
        let rest = async {
            while let Ok(Some(line)) = lines.next_line().await {
                recorder.take_down(&line).await;
            }
        };
        drop(tokio::time::timeout(STOP_LIMIT, rest).await);
        drop(process.start_kill());
        drop(process.wait().await);
    }
}

/// Turns lines into operations.
struct DriverRecorder<'a> {
    workload: &'a Workload,
    pipeline_runs: CancellationToken,
    /// Dropped to tell the driver to start no more operations.
    stdin: Option<ChildStdin>,
    /// Processes of the history, by the names the program gives them.
    processes: BTreeMap<String, u64>,
    open: BTreeMap<u64, OpenOperation>,
}

impl DriverRecorder<'_> {
    async fn take_down(&mut self, line: &str) {
        let book = &self.workload.book;
        let said: DriverLine = match serde_json::from_str(line) {
            Ok(said) => said,
            Err(error) => {
                book.trouble(format!("unreadable output from the Kafka clients: {error}"));
                return;
            }
        };
        if said.stage == Stage::Invoke {
            let process = self.processes.entry(said.who);
            let process = *process.or_insert_with(|| book.new_process());
            self.open.insert(said.id, book.begin(process, said.action));
            if let Some(stdin) = &mut self.stdin {
                drop(stdin.write_all(format!("{}\n", said.id).as_bytes()).await);
            }
            return;
        }
        let Some(open) = self.open.remove(&said.id) else {
            book.trouble(format!(
                "operation {} of the Kafka clients never began",
                said.id
            ));
            return;
        };
        if said.stage != Stage::Fail {
            self.count(&said);
        }
        book.end_moved(open, said.stage, said.action, said.error, said.rb);
        self.workload.pulse.operation_ended();
    }

    /// Tracks the acknowledged offsets and the progress of the reader and the group.
    fn count(&self, said: &DriverLine) {
        let pulse = &self.workload.pulse;
        match &said.action {
            Action::Send(sent) => {
                let now = self.workload.book.elapsed();
                for sent in sent {
                    if let (Some(partition), Some(offset)) = (partition_of(&sent.key), sent.offset)
                    {
                        pulse.acked(partition, offset, now);
                    }
                }
            }
            Action::Poll(polled) if said.who.starts_with(READER) => {
                for (key, values) in polled {
                    if let (Some(partition), Some((last, _))) = (partition_of(key), values.last()) {
                        pulse.reached(Follower::Reader(0), partition, *last + 1);
                    }
                }
            }
            Action::Commit { offsets, .. } if said.stage == Stage::Ok => {
                for (key, next) in offsets {
                    if let Some(partition) = partition_of(key) {
                        pulse.reached(Follower::Group, partition, *next);
                    }
                }
            }
            Action::Seen { what, .. } if what == PIPELINE_EVENT => self.pipeline_runs.cancel(),
            _ => {}
        }
    }
}

fn partition_of(key: &Key) -> Option<PartitionIndex> {
    let (_, partition) = key.0.rsplit_once('/')?;
    partition.parse().ok().map(PartitionIndex)
}
