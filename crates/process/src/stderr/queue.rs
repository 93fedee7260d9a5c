//! The lines that wait for stderr, so that a stalled log collector blocks only the thread that writes them.
//!
//! Invariants:
//! - Adding a line never waits for the output. A line that does not fit is dropped and counted.
//! - Ordinary log lines cannot displace audit records, and neither can displace the reason for an exit.
//! - Lines are written whole and in order.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::DroppedLogLines;
use parking_lot::{Condvar, Mutex};

/// Decides how much of the queue a line may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
    /// An ordinary log line.
    Log,
    /// A record of the audit log.
    Audit,
    /// A message for the operator, such as a fatal error.
    Message,
}

impl LineKind {
    /// The size of the queue from which lines of this kind are dropped.
    fn dropped_from_bytes(self) -> usize {
        match self {
            Self::Log => 1 << 20,
            Self::Audit => 4 << 20,
            Self::Message => 5 << 20,
        }
    }
}

/// What was dropped since the queue was last empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gap {
    /// Includes the audit records.
    pub(super) lines: u64,
    pub(super) audit_records: u64,
}

#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    filled: Condvar,
    emptied: Condvar,
    pub(super) dropped: Arc<DroppedLogLines>,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    size_bytes: usize,
    gap: Gap,
}

impl LineQueue {
    pub(super) fn push(&self, kind: LineKind, line: &[u8]) {
        let mut state = self.state.lock();

        if state.size_bytes < kind.dropped_from_bytes() {
            state.size_bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.filled.notify_one();
            return;
        }

        state.gap.lines += 1;
        self.dropped.lines.fetch_add(1, Ordering::Relaxed);
        if kind == LineKind::Audit {
            state.gap.audit_records += 1;
            self.dropped.audit_records.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for a line and writes it. If it was the last one and others were dropped, calls `report`, which may add lines.
    pub(super) fn write_next(&self, out: &mut impl Write, report: impl FnOnce(Gap)) {
        let line = self.next_line();
        drop(out.write_all(&line));

        // The line still counts here, so that an exiting process also waits for the report.
        if let Some(gap) = self.take_gap() {
            report(gap);
        }

        let mut state = self.state.lock();
        state.size_bytes -= line.len();
        if state.size_bytes == 0 {
            self.emptied.notify_all();
        }
    }

    fn next_line(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        loop {
            match state.lines.pop_front() {
                Some(line) => return line,
                None => self.filled.wait(&mut state),
            }
        }
    }

    fn take_gap(&self) -> Option<Gap> {
        let mut state = self.state.lock();
        let is_due = state.lines.is_empty() && state.gap.lines > 0;
        is_due.then(|| std::mem::take(&mut state.gap))
    }

    /// Waits until all lines are written, but no longer than `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        let mut state = self.state.lock();
        self.emptied
            .wait_while_for(&mut state, |state| state.size_bytes > 0, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_log_lines_before_audit_records_and_reports_both_once() {
        let queue = LineQueue::default();
        for (kind, letter) in [(LineKind::Log, b'l'), (LineKind::Audit, b'a')] {
            for _ in 0..4000 {
                queue.push(kind, &[letter; 1024]);
            }
        }
        queue.push(LineKind::Message, b"fatal");

        let mut written = Vec::new();
        let mut gaps = Vec::new();
        while queue.state.lock().size_bytes > 0 {
            queue.write_next(&mut written, |gap| gaps.push(gap));
        }
        queue.push(LineKind::Log, b", later");
        queue.write_next(&mut written, |gap| gaps.push(gap));

        let expected = "l".repeat(1 << 20) + &"a".repeat(3 << 20) + "fatal, later";
        assert!(written == expected.as_bytes());
        let gap = Gap {
            lines: 8000 - 4096,
            audit_records: 4000 - 3072,
        };
        assert_eq!(gaps, [gap]);
        assert_eq!(queue.dropped.lines.load(Ordering::Relaxed), gap.lines);
        assert_eq!(
            queue.dropped.audit_records.load(Ordering::Relaxed),
            gap.audit_records
        );
    }
}
