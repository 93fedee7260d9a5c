//! Tasks, blocking calls, long computations and I/O threads.
//!
//! Tokio compiles its task machinery again for each type of future or closure, so work is boxed before it reaches
//! Tokio (docs/contributing/build-time.md). The `unboxed` methods save that allocation on the produce and fetch paths.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::io;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use crate::net::BoxFuture;
use crate::task_guard::guarded;
use crate::{Gate, IoMachine, IoWake, Rng, SimVfs, Step, platform};

/// Lets the tasks that are ready now run first. Under load, a task that calls this before a disk write or a message
/// finds more work for it. Without load, the call costs neither a timer nor a system call.
pub fn yield_to_ready_tasks() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        // Tokio puts a task that wakes itself at the back of the run queue.
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Starts concurrent work. In the simulator blocking work runs inline in virtual time.
#[derive(Clone, Debug)]
pub struct Spawn {
    mode: Mode,
    /// The threads for blocking work, unless it runs on those of the current runtime.
    pool: Option<Arc<BlockingPool>>,
    /// The threads for long computations, which all clones share.
    compute_pool: Arc<OnceLock<BlockingPool>>,
}

/// A runtime of which only the blocking threads are used. The option lets `drop` take it.
#[derive(Debug)]
struct BlockingPool(Option<Runtime>);

impl Drop for BlockingPool {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which is not allowed in a task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[derive(Clone, Debug)]
enum Mode {
    Real,
    Sim {
        rng: Rng,
        io_latency: Duration,
        disk: Option<SimVfs>,
        gate: Gate,
        /// The threads for blocking work, if their number is limited.
        threads: Option<Arc<Semaphore>>,
    },
}

/// The result of blocking work of any type.
struct AnyOutput(Box<dyn Any + Send>);

/// A handle to a running [`IoMachine`]. Join it after telling the machine to stop.
#[derive(Debug)]
pub struct IoThread {
    finished: JoinHandle<()>,
}

impl IoThread {
    /// Waits until the machine is done and dropped.
    pub async fn join(self) {
        // A join error also means that the machine has stopped, so it can be ignored.
        drop(self.finished.await);
    }
}

impl Spawn {
    /// Real threads and tasks.
    #[must_use]
    pub fn real() -> Self {
        Self {
            mode: Mode::Real,
            pool: None,
            compute_pool: Arc::default(),
        }
    }

    /// Every I/O step takes a random virtual time of up to twice `io_latency`.
    #[must_use]
    pub fn sim(rng: Rng, io_latency: Duration) -> Self {
        Self {
            mode: Mode::Sim {
                rng,
                io_latency,
                disk: None,
                gate: Gate::default(),
                threads: None,
            },
            pool: None,
            compute_pool: Arc::default(),
        }
    }

    /// How many threads can run at the same time. In the simulator, that is one.
    #[must_use]
    pub fn cores(&self) -> usize {
        match self.mode {
            Mode::Real => std::thread::available_parallelism().map_or(1, usize::from),
            Mode::Sim { .. } => 1,
        }
    }

    /// The CPU time and memory of this process. The simulator has none, because they differ from run to run.
    #[cfg(all(unix, feature = "node"))]
    #[must_use]
    pub fn process_usage(&self) -> Option<crate::ProcessUsage> {
        match self.mode {
            Mode::Real => crate::ProcessUsage::of(std::process::id()),
            Mode::Sim { .. } => None,
        }
    }

    /// Runs blocking work on at most `threads` threads of its own, which start on demand and end when they are idle.
    /// In the simulator, work occupies a thread only for the [latency of its reads](SimVfs::set_read_latency).
    #[must_use]
    pub fn with_blocking_threads(mut self, name: &str, threads: usize) -> Self {
        if let Mode::Sim { threads: limit, .. } = &mut self.mode {
            *limit = Some(Arc::new(Semaphore::new(threads)));
        } else {
            let mut builder = Builder::new_current_thread();
            builder.thread_name(name).max_blocking_threads(threads);
            // Only the I/O driver can fail to start, and this runtime has none.
            let runtime = builder.build().ok();
            self.pool = Some(Arc::new(BlockingPool(runtime)));
        }
        self
    }

    /// Gives [`Self::compute`] of this value and all its clones at most `threads` threads of low priority, which start on
    /// demand and end when they are idle. Only the first call has an effect, and none has in the simulator.
    pub fn use_compute_threads(&self, threads: usize) {
        if !matches!(self.mode, Mode::Real) {
            return;
        }

        self.compute_pool.get_or_init(|| {
            let mut builder = Builder::new_current_thread();
            builder
                .thread_name("floe-compute")
                .max_blocking_threads(threads);
            builder.on_thread_start(|| platform::current().lower_thread_priority());
            BlockingPool(builder.build().ok())
        });
    }

    /// Attaches the simulated disk, so that each step of an [`IoMachine`] first completes the writes of the earlier
    /// steps. Has no effect on real threads.
    #[must_use]
    pub fn with_disk(mut self, written: SimVfs) -> Self {
        if let Mode::Sim { disk, .. } = &mut self.mode {
            *disk = Some(written);
        }
        self
    }

    /// Makes all work started from now on stop while `held_by` pauses the simulated process. Has no effect on real
    /// threads.
    #[must_use]
    pub fn with_gate(mut self, held_by: Gate) -> Self {
        if let Mode::Sim { gate, .. } = &mut self.mode {
            *gate = held_by;
        }
        self
    }

    /// Starts a task on the current runtime.
    pub fn task<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.boxed_task(Box::pin(future))
    }

    /// Like [`Self::task`], with one allocation less and much more generated code.
    pub fn unboxed_task<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        match &self.mode {
            Mode::Real if !cfg!(debug_assertions) => tokio::spawn(future),
            Mode::Real | Mode::Sim { .. } => self.task(future),
        }
    }

    fn boxed_task<T: Send + 'static>(&self, future: BoxFuture<'static, T>) -> JoinHandle<T> {
        let future: BoxFuture<'static, T> = match &self.mode {
            Mode::Real if cfg!(debug_assertions) => guarded(future),
            Mode::Real => future,
            Mode::Sim { gate, .. } => Box::pin(gate.clone().hold(future)),
        };
        tokio::spawn(future)
    }

    /// Runs blocking file work off the async threads.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn blocking<T, F>(&self, work: F) -> io::Result<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let running = self.boxed_blocking(Box::new(move || AnyOutput(Box::new(work()))));
        let AnyOutput(output) = running.await?;
        Ok(*output.downcast().expect("`work` returns this type"))
    }

    /// Runs a long computation on the [compute threads](Self::use_compute_threads), in order of arrival, or else like
    /// [`Self::blocking`]. Because of their low priority, `work` must hold no lock that tasks need. They skip work whose
    /// future was dropped before it began.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn compute<T, F>(&self, work: F) -> io::Result<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let running = self.boxed_compute(Box::new(move || AnyOutput(Box::new(work()))));
        let AnyOutput(output) = running.await?;
        Ok(*output.downcast().expect("`work` returns this type"))
    }

    fn boxed_compute(
        &self,
        work: Box<dyn FnOnce() -> AnyOutput + Send>,
    ) -> BoxFuture<'_, io::Result<AnyOutput>> {
        let Some(BlockingPool(Some(runtime))) = self.compute_pool.get() else {
            return self.boxed_blocking(work);
        };

        let task = AbortOnDropHandle::new(runtime.spawn_blocking(work));
        Box::pin(async { task.await.map_err(io::Error::other) })
    }

    fn boxed_blocking(
        &self,
        work: Box<dyn FnOnce() -> AnyOutput + Send>,
    ) -> BoxFuture<'_, io::Result<AnyOutput>> {
        Box::pin(self.unboxed_blocking(work))
    }

    /// Like [`Self::blocking`], with fewer allocations and much more generated code.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn unboxed_blocking<T, F>(&self, work: F) -> io::Result<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        match &self.mode {
            Mode::Real => {
                let task = match self.pool.as_ref().and_then(|pool| pool.0.as_ref()) {
                    Some(runtime) => runtime.spawn_blocking(work),
                    None => tokio::task::spawn_blocking(work),
                };
                task.await.map_err(io::Error::other)
            }
            Mode::Sim {
                rng,
                io_latency,
                disk,
                gate,
                threads,
            } => {
                let stall = disk.as_ref().map_or(Duration::ZERO, SimVfs::stall);
                let io_latency = *io_latency + stall;
                tokio::time::sleep(rng.jitter(Duration::ZERO, io_latency * 2)).await;
                let _thread = match threads {
                    Some(threads) => Some(Box::pin(threads.acquire()).await),
                    None => None,
                };
                gate.pass().await;

                let take_read_time =
                    || disk.as_ref().map_or(Duration::ZERO, SimVfs::take_read_time);
                // Discard the time of the reads that other kinds of work have made.
                take_read_time();
                let outcome = work();
                disk.iter().for_each(SimVfs::settle);

                let read_time = take_read_time();
                if !read_time.is_zero() {
                    tokio::time::sleep(read_time).await;
                }
                Ok(outcome)
            }
        }
    }

    /// Calls `work` for all `items` at the same time, and returns them in any order. The calling thread takes one item
    /// and blocks until all are done. Without [threads of its own](Self::with_blocking_threads), it takes them all.
    pub fn for_each_blocking<T: Send + 'static>(
        &self,
        mut items: Vec<T>,
        work: impl Fn(&mut T) + Clone + Send + 'static,
    ) -> Vec<T> {
        let count = items.len();
        let (done, finished) = std::sync::mpsc::sync_channel(count);
        if let Some(runtime) = self.pool.as_ref().and_then(|pool| pool.0.as_ref()) {
            for mut item in items.drain(items.len().min(1)..) {
                let (work, done) = (work.clone(), done.clone());
                // The channel joins the call, and its receiver outlives it.
                drop(runtime.spawn_blocking(move || {
                    work(&mut item);
                    drop(done.send(item));
                }));
            }
        }
        drop(done);
        match &self.mode {
            Mode::Sim {
                disk: Some(disk), ..
            } => disk.as_threads(items.iter_mut(), work),
            Mode::Real | Mode::Sim { .. } => items.iter_mut().for_each(work),
        }
        items.extend(finished);
        assert_eq!(items.len(), count, "a call has panicked");
        items
    }

    /// Drives `machine` until it is done: on a thread called `name`, or in virtual time.
    ///
    /// # Errors
    /// No thread could be started.
    pub fn io_thread(
        &self,
        name: &str,
        wake: IoWake,
        mut machine: impl IoMachine,
    ) -> io::Result<IoThread> {
        let finished = match &self.mode {
            Mode::Real => {
                let (done, finished) = tokio::sync::oneshot::channel();
                let relay = wake.clone();
                std::thread::Builder::new()
                    .name(name.to_owned())
                    .spawn(move || {
                        drive_blocking(&wake, &mut machine);
                        drop(machine);
                        // Ignore a dropped receiver, because the thread is exiting anyway.
                        let _unwatched: Result<(), ()> = done.send(());
                    })?;
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = finished => {}
                        () = relay.relay() => {}
                    }
                })
            }
            Mode::Sim {
                rng,
                io_latency,
                disk,
                gate,
                ..
            } => {
                let (rng, io_latency, disk) = (rng.fork(), *io_latency, disk.clone());
                let gate = gate.clone();
                tokio::spawn(async move {
                    loop {
                        let stall = disk.as_ref().map_or(Duration::ZERO, SimVfs::stall);
                        let io_latency = io_latency + stall;
                        tokio::time::sleep(rng.jitter(Duration::ZERO, io_latency * 2)).await;
                        gate.pass().await;
                        disk.iter().for_each(SimVfs::settle);
                        let step = machine.step();
                        if let Some(disk) = &disk {
                            disk.complete_operations().await;
                        }
                        match step {
                            Step::Again => {}
                            Step::Idle => wake.wait(None).await,
                            Step::IdleFor(limit) => wake.wait(Some(limit)).await,
                            Step::Done => break,
                        }
                    }
                })
            }
        };
        Ok(IoThread { finished })
    }
}

fn drive_blocking(wake: &IoWake, machine: &mut impl IoMachine) {
    loop {
        match machine.step() {
            Step::Again => {}
            Step::Idle => wake.wait_blocking(None),
            Step::IdleFor(limit) => wake.wait_blocking(Some(limit)),
            Step::Done => break,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Countdown(u32);

    impl IoMachine for Countdown {
        fn step(&mut self) -> Step {
            self.0 -= 1;
            if self.0 == 0 {
                Step::Done
            } else {
                Step::IdleFor(Duration::from_millis(1))
            }
        }
    }

    #[tokio::test]
    async fn a_machine_runs_to_its_end_in_both_modes() {
        let sim = Spawn::sim(Rng::from_seed(1), Duration::from_micros(10));
        for spawn in [Spawn::real(), sim] {
            let thread = spawn.io_thread("count", IoWake::default(), Countdown(5));
            thread.expect("threads can be started").join().await;
        }
    }

    #[tokio::test]
    async fn clones_share_the_compute_threads_and_abandoned_work_is_skipped() {
        let spawn = Spawn::real();
        let clone = spawn.clone();
        spawn.use_compute_threads(1);

        let (release, released) = std::sync::mpsc::sync_channel(1);
        let mut first = Box::pin(spawn.compute(move || released.recv()));
        assert!(futures::poll!(&mut first).is_pending());

        let (report, reported) = tokio::sync::oneshot::channel();
        let mut abandoned = Box::pin(clone.compute(move || report.send(())));
        assert!(futures::poll!(&mut abandoned).is_pending());
        drop(abandoned);

        release.send(()).unwrap();
        first.await.unwrap().unwrap();
        assert!(reported.await.is_err());

        let thread = clone.compute(std::thread::current).await.unwrap();
        assert_eq!(thread.name(), Some("floe-compute"));
    }

    #[tokio::test]
    async fn blocking_work_stays_on_the_threads_of_its_own_pool() {
        let spawn = Spawn::real().with_blocking_threads("own", 1);
        let run = || spawn.blocking(std::thread::current);
        let (first, second) = tokio::join!(run(), run());
        let (first, second) = (first.unwrap(), second.unwrap());
        assert_eq!(first.name(), Some("own"));
        assert_eq!(first.id(), second.id());
    }
}
