//! The writer of a run's history, which all clients and the nemesis share.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use parking_lot::Mutex;

use crate::{Action, Header, Key, Recorder, Stage};

/// Different troubles that are kept.
const TROUBLES_MAX: usize = 100;

/// A handle to the history. All clones append to the same history.
#[derive(Clone)]
pub struct Book {
    /// The time since the run began.
    clock: Arc<dyn Fn() -> Duration + Send + Sync>,
    pages: Arc<Mutex<Pages>>,
}

/// Written to in place.
struct Pages {
    /// Gone when the history is finished.
    recorder: Option<Recorder<Box<dyn Write + Send>>>,
    next_process: u64,
    /// The first write error. Nothing after it was recorded.
    failure: Option<io::Error>,
    /// The violations that no operation can express, each with its count.
    troubles: Vec<(String, u64)>,
}

/// An operation that has begun.
#[must_use = "an operation ends as ok, fail or info"]
pub struct OpenOperation {
    process: u64,
}

impl Book {
    /// An empty history in `file`.
    pub fn open(file: &Path, header: &Header, env: &Env) -> io::Result<Self> {
        let (clock, begun) = (Arc::clone(&env.clock), env.clock.now());
        let elapsed = move || clock.now().saturating_sub(begun);
        Self::write_to(BufWriter::new(File::create(file)?), header, elapsed)
    }

    /// Creates an empty history that is written to `out`. `elapsed` returns the time since the start of the
    /// run.
    pub fn write_to(
        out: impl Write + Send + 'static,
        header: &Header,
        elapsed: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let out: Box<dyn Write + Send> = Box::new(out);
        let pages = Pages {
            recorder: Some(Recorder::start(out, header)?),
            next_process: 1,
            failure: None,
            troubles: Vec::new(),
        };
        Ok(Self {
            clock: Arc::new(elapsed),
            pages: Arc::new(Mutex::new(pages)),
        })
    }

    /// A handle to the same history that stamps its events with the fixed time `elapsed`.
    #[must_use]
    pub fn at(&self, elapsed: Duration) -> Self {
        Self {
            clock: Arc::new(move || elapsed),
            pages: Arc::clone(&self.pages),
        }
    }

    /// Time since the run began.
    pub fn elapsed(&self) -> Duration {
        (self.clock)()
    }

    /// A process that nobody was before.
    pub fn new_process(&self) -> u64 {
        let mut pages = self.pages.lock();
        pages.next_process += 1;
        pages.next_process - 1
    }

    /// Begins an operation, now.
    pub fn begin(&self, process: u64, action: Action) -> OpenOperation {
        self.write(process, Stage::Invoke, action, None, Vec::new());
        OpenOperation { process }
    }

    /// Ends an operation, now.
    pub fn end(&self, open: OpenOperation, stage: Stage, action: Action, error: Option<String>) {
        self.end_moved(open, stage, action, error, Vec::new());
    }

    /// Ends an operation during which a rebalance moved keys.
    #[expect(clippy::needless_pass_by_value, reason = "an operation ends once")]
    pub fn end_moved(
        &self,
        open: OpenOperation,
        stage: Stage,
        action: Action,
        error: Option<String>,
        moved: Vec<Key>,
    ) {
        self.write(open.process, stage, action, error, moved);
    }

    /// Writes down what takes no time.
    pub fn note(&self, process: u64, action: Action) {
        let open = self.begin(process, action.clone());
        self.end(open, Stage::Ok, action, None);
    }

    /// Records a violation that no operation can express. Repetitions appear in the history only once.
    pub fn trouble(&self, what: impl Into<String>) {
        let what = what.into();
        tracing::debug!(what, "trouble");
        let process = self.new_process();
        let mut pages = self.pages.lock();
        let Pages {
            recorder,
            failure,
            troubles,
            ..
        } = &mut *pages;
        if let Some((_, count)) = troubles.iter_mut().find(|(known, _)| *known == what) {
            *count += 1;
        } else if troubles.len() < TROUBLES_MAX {
            if let Some(recorder) = recorder
                && let Err(error) = recorder.record_trouble(self.elapsed_ns(), process, &what)
            {
                failure.get_or_insert(error);
            }
            troubles.push((what, 1));
        }
    }

    /// Troubles so far.
    pub fn troubles(&self) -> Vec<String> {
        let pages = self.pages.lock();
        let line = |(what, count): &(String, u64)| match count {
            1 => what.clone(),
            count => format!("{what} ({count} times)"),
        };
        pages.troubles.iter().map(line).collect()
    }

    /// Flushes and closes the history. Later events are ignored.
    pub fn finish(&self) -> io::Result<()> {
        let mut pages = self.pages.lock();
        match (pages.failure.take(), pages.recorder.take()) {
            (Some(error), _) => Err(error),
            (None, Some(recorder)) => recorder.finish().map(drop),
            (None, None) => Ok(()),
        }
    }

    fn write(
        &self,
        process: u64,
        stage: Stage,
        action: Action,
        error: Option<String>,
        moved: Vec<Key>,
    ) {
        let mut pages = self.pages.lock();
        let time_ns = self.elapsed_ns();
        let Some(recorder) = &mut pages.recorder else {
            return;
        };
        if let Err(error) = recorder.record(time_ns, process, stage, action, error, moved) {
            pages.failure.get_or_insert(error);
        }
    }

    fn elapsed_ns(&self) -> u64 {
        u64::try_from(self.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}
