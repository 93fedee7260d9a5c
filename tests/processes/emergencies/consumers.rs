//! The application's two consumers, which record what they have processed.
//!
//! Both can be paused, because a wrong position skips nothing unless there is a backlog.

use std::fs::{self, File};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use floe_client::Start;
use floe_testkit::eventually_blocking;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::application::Values;
use super::site::Site;
use crate::ledger::connect;
use crate::{launcher, signal};

/// While this file exists, the worker rejects its jobs.
pub(super) const BROKEN_FILE: &str = "broken";

/// A member of the group `billing`, which ends at its first error.
pub(super) struct Member {
    processed: Arc<Mutex<Values>>,
    is_paused: Arc<AtomicBool>,
    task: JoinHandle<()>,
    runtime: Runtime,
}

impl Member {
    pub(super) fn start(site: &Site) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let processed = Arc::default();
        let task = runtime.spawn(consume(site.cluster.servers(), Arc::clone(&processed)));

        Self {
            processed,
            is_paused: Arc::default(),
            task,
            runtime,
        }
    }

    /// Blocks the client's only thread, so that it neither fetches nor rejoins.
    pub(super) fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
        let is_paused = Arc::clone(&self.is_paused);
        let (sender, blocked) = mpsc::sync_channel(1);

        self.runtime.spawn(async move {
            sender.send(()).unwrap();
            while is_paused.load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(5));
            }
        });
        blocked.recv().unwrap();
    }

    pub(super) fn resume(&self) {
        self.is_paused.store(false, Ordering::SeqCst);
    }

    /// Counts the `values` as unprocessed until it receives them again.
    pub(super) fn forget(&self, values: &Values) {
        let mut processed = self.processed.lock().unwrap();
        processed.retain(|value| !values.contains(value));
    }

    /// Those of the `values` that it has not processed.
    pub(super) fn missing(&self, values: &Values) -> Values {
        assert!(!self.task.is_finished(), "the member has ended");
        values - &*self.processed.lock().unwrap()
    }

    pub(super) fn await_all(&self, values: &Values) {
        eventually_blocking("the group to process all records", || {
            self.missing(values).is_empty()
        });
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.resume();
    }
}

async fn consume(servers: String, processed: Arc<Mutex<Values>>) {
    let client = connect(&servers).await;
    // Like Kafka's consumers, this one skips to the end if its offsets are lost.
    let builder = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::End);
    let mut consumer = builder.build().await.unwrap();

    while let Some(message) = consumer.next().await {
        let value = String::from_utf8(message.unwrap().value.unwrap().to_vec());
        processed.lock().unwrap().insert(value.unwrap());
    }
}

/// `floe queue work` for the queue `mailer`. It appends each finished job to a file.
pub(super) struct Worker {
    child: Child,
    output: String,
}

impl Worker {
    pub(super) fn start(site: &Site) -> Self {
        let output = site.path("mailed");
        let append = |path: &str| {
            File::options()
                .create(true)
                .append(true)
                .open(path)
                .unwrap()
        };
        let script = r#"[ ! -e "$0" ] || exit 65; read -r job; echo "$job""#;

        let child = launcher::floe()
            .args(["queue", "work", "mailer", "--jobs", "2", "--"])
            .args(["sh", "-c", script, &site.path(BROKEN_FILE)])
            .env("FLOE_SERVER", site.cluster.servers())
            .stdin(Stdio::null())
            .stdout(append(&output))
            .stderr(append(&format!("{output}.log")))
            .spawn()
            .unwrap();
        Self { child, output }
    }

    pub(super) fn pause(&self) {
        self.signal("STOP");
    }

    pub(super) fn resume(&self) {
        self.signal("CONT");
    }

    pub(super) fn stop(&mut self) {
        self.signal("TERM");
        self.child.wait().unwrap();
    }

    fn signal(&self, name: &str) {
        signal::send(name, &self.child.id().to_string());
    }

    /// Those of the `values` that it has not finished.
    pub(super) fn missing(&self, values: &Values) -> Values {
        let text = fs::read_to_string(&self.output).unwrap();
        values - &text.lines().map(str::to_owned).collect()
    }

    pub(super) fn await_all(&mut self, values: &Values) {
        eventually_blocking("the worker to finish all jobs", || {
            assert_eq!(self.child.try_wait().unwrap(), None, "the worker has ended");
            self.missing(values).is_empty()
        });
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());

        if thread::panicking() {
            let log = fs::read_to_string(format!("{}.log", self.output));
            eprintln!("the worker's log:\n{}", log.unwrap_or_default());
        }
    }
}
