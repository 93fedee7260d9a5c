//! Sets up logging to stderr, as text on a terminal and as JSON otherwise.
//!
//! Invariant: a process has one logger. The nodes of `floe dev` therefore share their log level and their recent lines.

mod filter;
mod logger;
mod recent;

use std::error::Error;
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use floe_process::failure::CommandError;
use floe_process::stderr::{self, LineKind, Stderr};
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

pub(crate) use self::logger::ProcessLogger;
use self::recent::{RecentLines, Section};

static HIDES_LOST_PEERS: AtomicBool = AtomicBool::new(false);
static LOGGER: OnceLock<Arc<ProcessLogger>> = OnceLock::new();

/// Starts logging with `filter`, which is a level or a list of directives. From then on, no task waits for stderr.
pub fn start(filter: &str) -> Result<(), CommandError> {
    let cannot = |error: &dyn Error| CommandError::failed(format!("cannot start logging: {error}"));
    stderr::write_in_background().map_err(|error| cannot(&error))?;

    let recent = Arc::new(RecentLines::default());
    let (logger, filter_layer) = ProcessLogger::new(filter, Arc::clone(&recent));
    let filtered = tracing_subscriber::registry().with(filter_layer);

    let lines = tracing_subscriber::fmt::layer()
        .log_internal_errors(true)
        .with_writer(LineWriters { recent }.with_filter(is_shown));
    let started = if io::stderr().is_terminal() {
        filtered.with(lines.with_target(false)).try_init()
    } else {
        let json = lines.json().flatten_event(true).with_ansi(false);
        filtered.with(json).try_init()
    };
    started.map_err(|error| cannot(&error))?;

    LOGGER.get_or_init(|| Arc::new(logger));
    Ok(())
}

/// The logger, if logging has been started.
pub(crate) fn of_process() -> Option<Arc<ProcessLogger>> {
    LOGGER.get().cloned()
}

/// Silences the failure detector. When a process stops a whole cluster, the last node is expected to lose its majority.
pub fn hide_lost_peers() {
    HIDES_LOST_PEERS.store(true, Ordering::Relaxed);
}

fn is_shown(line: &Metadata<'_>) -> bool {
    !(HIDES_LOST_PEERS.load(Ordering::Relaxed) && line.target().starts_with("floe_raft::liveness"))
}

/// Decides where each line goes.
struct LineWriters {
    recent: Arc<RecentLines>,
}

impl<'a> MakeWriter<'a> for LineWriters {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter {
            kind: LineKind::Log,
            recent: &self.recent,
            section: None,
        }
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> LineWriter<'a> {
        let kind = match line.target() {
            "audit" => LineKind::Audit,
            _ => LineKind::Log,
        };

        LineWriter {
            kind,
            recent: &self.recent,
            section: Section::of(line.target(), *line.level()),
        }
    }
}

/// Writes one line, which the logging library passes in one call.
struct LineWriter<'a> {
    kind: LineKind,
    recent: &'a RecentLines,
    /// `None` if the line goes only to stderr.
    section: Option<Section>,
}

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(section) = self.section {
            self.recent.push(section, line);
        }
        Stderr(self.kind).write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
