//! The threads on which a cluster benchmark runs its producers, consumers or readers.
//!
//! On a shared runtime, a saturated task moves between the threads, so that none of them looks busy. Each thread therefore
//! has its own runtime and its own client. The time for which it is not parked then shows whether it limits the benchmark.
//!
//! Invariants:
//! - There is at most one thread per core.
//! - Work with the same number always runs on the same thread, and so do the tasks and connections that it starts.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use floe_client::Client;
use floe_env::{Clock, Env};
use floe_process::failure::CommandError;
use floe_process::real_env;
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::unless_stopped;
use crate::arguments::ConnectArgs;
use crate::connect::connection::Connection;
use crate::connect::errors::not_connected;

/// A benchmark's access to the cluster.
pub(super) struct Clients {
    pub(super) env: Env,
    /// For the requests that are not measured.
    pub(super) connection: Connection,
    threads: Vec<ClientThread>,
}

struct ClientThread {
    client: Client,
    thread: TimedThread,
}

impl Clients {
    /// Connects, and starts the threads for `count` producers, consumers or readers.
    pub(super) async fn connect(
        args: &ConnectArgs,
        count: u32,
        stop: &CancellationToken,
    ) -> Result<Self, CommandError> {
        let env = real_env()?;
        let unconnected = Connection::prepare(args)?;
        let connecting = Connection::connect(args, unconnected.clone(), Duration::MAX);
        let connection = unless_stopped(stop, connecting).await?;

        let server = &unconnected.server;
        let mut threads = Vec::new();
        for _ in 0..env.spawn.cores().min(count.max(1) as usize) {
            let client = unconnected.client.clone().connect_lazily(server);
            threads.push(ClientThread {
                client: client.map_err(|error| not_connected(&error, server))?,
                thread: TimedThread::start(&env.clock)?,
            });
        }

        Ok(Self {
            env,
            connection,
            threads,
        })
    }

    pub(super) fn threads(&self) -> usize {
        self.threads.len()
    }

    /// Runs the work with the numbers below `count` concurrently, and returns the results in that order. Dropping the future
    /// aborts the work, so that an interrupted run stops writing before its topic is deleted.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        count: usize,
        mut work: impl FnMut(usize, Client) -> BoxFuture<'static, T>,
    ) -> Result<Vec<T>, CommandError> {
        let mut tasks = Vec::new();
        for (number, own) in (0..count).zip(self.threads.iter().cycle()) {
            let task = own.thread.handle.spawn(work(number, own.client.clone()));
            tasks.push(AbortOnDropHandle::new(task));
        }

        let mut results = Vec::new();
        for task in tasks {
            let result = task.await;
            results.push(result.map_err(|error| CommandError::failed(error.to_string()))?);
        }
        Ok(results)
    }

    /// Like [`Self::run`], for work that can fail with an error of the client.
    pub(super) async fn try_run<T: Send + 'static>(
        &self,
        count: usize,
        work: impl FnMut(usize, Client) -> BoxFuture<'static, Result<T, floe_client::Error>>,
    ) -> Result<Vec<T>, CommandError> {
        let results = self.run(count, work).await?;
        let all: Result<Vec<T>, _> = results.into_iter().collect();
        all.map_err(|error| self.connection.explain(&error))
    }

    /// For each thread, the time since its start in which it had work, including any wait for a free core.
    pub(super) fn busy_times(&self) -> Vec<Duration> {
        let times = self.threads.iter().map(|own| own.thread.activity.busy());
        times.collect()
    }
}

/// A runtime with one thread.
struct TimedThread {
    /// The option lets `drop` take it.
    runtime: Option<Runtime>,
    handle: Handle,
    activity: Arc<Activity>,
}

impl TimedThread {
    fn start(clock: &Arc<dyn Clock>) -> Result<Self, CommandError> {
        let activity = Arc::new(Activity {
            clock: clock.clone(),
            periods: Mutex::default(),
        });
        activity.begin();

        let on_park = activity.clone();
        let on_unpark = activity.clone();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("floe-bench")
            .on_thread_park(move || on_park.end())
            .on_thread_unpark(move || on_unpark.begin())
            .enable_all()
            .build()
            .map_err(|error| CommandError::failed(format!("cannot start a thread: {error}")))?;

        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            activity,
        })
    }
}

impl Drop for TimedThread {
    fn drop(&mut self) {
        // Dropping a runtime waits for its thread, which is not allowed in async code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Adds up the periods in which a thread is not parked.
struct Activity {
    clock: Arc<dyn Clock>,
    periods: Mutex<Periods>,
}

#[derive(Default)]
struct Periods {
    completed: Duration,
    busy_since: Option<Duration>,
}

impl Periods {
    fn total(&self, now: Duration) -> Duration {
        self.completed + now.saturating_sub(self.busy_since.unwrap_or(now))
    }
}

impl Activity {
    fn periods(&self) -> MutexGuard<'_, Periods> {
        self.periods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self) {
        self.periods().busy_since = Some(self.clock.now());
    }

    fn end(&self) {
        let mut periods = self.periods();
        periods.completed = periods.total(self.clock.now());
        periods.busy_since = None;
    }

    fn busy(&self) -> Duration {
        self.periods().total(self.clock.now())
    }
}
