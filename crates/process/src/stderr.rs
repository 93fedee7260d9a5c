//! Writes messages and log lines to stderr. Write errors are ignored, so they never change a command's result.
//!
//! Invariant: after [`write_in_background`], only one thread waits for stderr, and an exit waits for that thread no longer
//! than `FLUSH_LIMIT`.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use anstream::AutoStream;
use floe_env::DroppedLogLines;

pub use self::queue::LineKind;
use self::queue::{Gap, LineQueue};
use crate::program::typeable;

const LOG_TARGET: &str = "floe::ui::stderr";

const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// Set only in processes that run nodes. Other commands wait for stderr, and lose nothing.
static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// Prints a message on a line of its own.
pub fn say(text: impl Display) {
    draw(format_args!("{text}\n"));
}

/// Writes `text` to stderr without a newline. In commands that the text suggests, `floe` is replaced by the name or
/// path that runs this program. ANSI escapes are stripped unless stderr is a terminal.
pub fn draw(text: impl Display) {
    let mut adapted = AutoStream::new(Vec::new(), AutoStream::choice(&io::stderr()));
    drop(adapted.write_all(typeable(&text.to_string()).as_bytes()));

    // Use a single write, because other processes may share this stderr.
    write(LineKind::Message, &adapted.into_inner());
}

fn write(kind: LineKind, line: &[u8]) {
    match QUEUE.get() {
        Some(queue) => queue.push(kind, line),
        None => drop(io::stderr().write_all(line)),
    }
}

/// Hands all later output to a thread. It is never joined, because it may be blocked for good.
pub fn write_in_background() -> io::Result<()> {
    debug_assert!(QUEUE.get().is_none(), "two threads would reorder lines");
    thread::Builder::new()
        .name("floe-stderr".to_owned())
        .spawn(|| {
            loop {
                QUEUE.wait().write_next(&mut io::stderr(), report_gap);
            }
        })?;

    QUEUE.get_or_init(LineQueue::default);
    std::panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// Gives the queued lines a limited time to be written before the process ends.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_LIMIT);
    }
}

/// The counters for the node's metrics.
pub fn dropped_lines() -> Arc<DroppedLogLines> {
    QUEUE
        .get()
        .map_or_else(Arc::default, |queue| Arc::clone(&queue.dropped))
}

fn report_gap(gap: Gap) {
    tracing::warn!(
        target: LOG_TARGET,
        dropped = gap.lines,
        "dropped log lines, because stderr was not read in time"
    );

    if gap.audit_records > 0 {
        tracing::warn!(
            target: "audit",
            event = "gap",
            dropped = gap.audit_records,
            "dropped audit records, because stderr was not read in time"
        );
    }
}

/// The default hook would lose the queued lines, and a blocked stderr would keep it from ending the process.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    say(format_args!(
        "thread '{}' {panic}",
        thread.name().unwrap_or("<unnamed>")
    ));

    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        say(backtrace);
    }

    flush();
}

/// A writer for the logging library, which passes each line in one call, and would itself log a failed write.
pub struct Stderr(pub LineKind);

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write(self.0, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
