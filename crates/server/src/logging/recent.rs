//! Keeps the newest log lines in memory, for `floe doctor --bundle`.
//!
//! Invariants:
//! - Only lines of the node's own modules are kept, which never log a record or a secret. A library might, and an audit
//!   record contains whatever a client has typed as its user name.
//! - Each section takes at most `SECTION_BYTES_MAX`, so a flood of debug lines evicts no warning.

use std::collections::VecDeque;

use floe_broker::api::{LogOverride, RecentLog};
use floe_model::ordering::OrderBy as _;
use parking_lot::Mutex;
use tracing::Level;

/// This is room for about 2,000 lines.
const SECTION_BYTES_MAX: usize = 512 << 10;
const LINE_BYTES_MAX: usize = 4 << 10;

/// The app server shares the process of `floe dev`, and its errors can quote the value of a record.
const APP_SERVER: &str = "floe_apps";

/// A part of the buffer, whose lines evict only each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    /// Errors, warnings and notable events.
    Ordinary,
    Debug,
}

impl Section {
    /// The section for a line, or `None` if the line must not be kept.
    pub(super) fn of(target: &str, level: Level) -> Option<Self> {
        if !target.starts_with(LogOverride::MODULE_PREFIX) || target.starts_with(APP_SERVER) {
            return None;
        }

        if level <= Level::INFO {
            Some(Self::Ordinary)
        } else {
            Some(Self::Debug)
        }
    }
}

/// The buffer.
#[derive(Debug, Default)]
pub(super) struct RecentLines {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    ordinary: Ring,
    debug: Ring,
    pushed_lines: u64,
}

#[derive(Debug, Default)]
struct Ring {
    lines: VecDeque<Line>,
    size_bytes: usize,
}

#[derive(Clone, Debug)]
struct Line {
    /// Orders the lines of both sections.
    number: u64,
    bytes: Box<[u8]>,
}

impl RecentLines {
    pub(super) fn push(&self, section: Section, line: &[u8]) {
        let bytes: Box<[u8]> = line[..line.len().min(LINE_BYTES_MAX)].into();

        let mut state = self.state.lock();
        let number = state.pushed_lines;
        state.pushed_lines += 1;

        let ring = match section {
            Section::Ordinary => &mut state.ordinary,
            Section::Debug => &mut state.debug,
        };
        ring.push(Line { number, bytes });
    }

    /// The lines of both sections, oldest first.
    pub(super) fn snapshot(&self) -> RecentLog {
        let state = self.state.lock();
        let kept = state.ordinary.lines.iter().chain(&state.debug.lines);
        let mut lines: Vec<Line> = kept.cloned().collect();
        let pushed_lines = state.pushed_lines;
        drop(state);

        lines.order_by_key(|line| line.number);

        let mut log = RecentLog::default();
        log.evicted_lines = pushed_lines - lines.len() as u64;
        log.lines = lines.iter().map(Line::text).collect();
        log
    }
}

impl Ring {
    fn push(&mut self, line: Line) {
        self.size_bytes += line.size_bytes();
        self.lines.push_back(line);

        while self.size_bytes > SECTION_BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.size_bytes -= oldest.size_bytes();
        }
    }
}

impl Line {
    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }

    /// The line without its newline, and without the colors that it has on a terminal.
    fn text(&self) -> String {
        let written = String::from_utf8_lossy(&self.bytes);
        anstream::adapter::strip_str(written.trim_end()).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_of_the_nodes_own_modules_are_kept() {
        for target in ["audit", "openraft::core", "log", "floe_apps::writing"] {
            assert_eq!(Section::of(target, Level::ERROR), None, "{target}");
        }

        for (level, section) in [
            (Level::ERROR, Section::Ordinary),
            (Level::INFO, Section::Ordinary),
            (Level::DEBUG, Section::Debug),
        ] {
            assert_eq!(Section::of("floe_raft::node", level), Some(section));
        }
    }

    #[test]
    fn a_flood_of_debug_lines_takes_bounded_memory_and_evicts_no_warning() {
        let recent = RecentLines::default();
        recent.push(Section::Ordinary, b"first warning\n");
        for number in 0..2_000 {
            recent.push(Section::Debug, format!("{number:0>1000}\n").as_bytes());
        }
        recent.push(Section::Ordinary, b"last warning\n");

        let log = recent.snapshot();
        let kept_bytes: usize = log.lines.iter().map(String::len).sum();
        assert!((SECTION_BYTES_MAX / 2..=SECTION_BYTES_MAX).contains(&kept_bytes));
        assert_eq!(log.evicted_lines + log.lines.len() as u64, 2_002);

        let [first, .., newest_debug, last] = log.lines.as_slice() else {
            panic!("too few lines are kept");
        };
        assert_eq!(first, "first warning");
        assert!(newest_debug.ends_with("01999"));
        assert_eq!(last, "last warning");
    }

    #[test]
    fn a_long_line_is_truncated_and_colors_are_removed() {
        let recent = RecentLines::default();
        recent.push(Section::Ordinary, "x".repeat(1 << 20).as_bytes());
        recent.push(Section::Ordinary, "\x1b[33mWARN\x1b[0m café\n".as_bytes());

        let expected = ["x".repeat(LINE_BYTES_MAX), "WARN café".to_owned()];
        assert_eq!(recent.snapshot().lines, expected);
    }
}
