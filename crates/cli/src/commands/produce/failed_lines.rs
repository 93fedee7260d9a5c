//! Maps a failed delivery back to input lines, so that the user knows what to correct and where to resume.

use floe_client::{Error, ErrorKind, FailureDetail};

/// The first failed delivery of a `floe produce` run, and the input lines that it affects. The cluster refuses whole
/// batches, so valid lines can fail because an invalid line was in the same batch.
pub(super) struct FailedLines {
    /// The first line that was not acknowledged.
    first_line: u64,
    /// How many records the lines before `first_line` held. Skipped lines hold none.
    acked_before: u64,
    /// The number of the input line that caused the failure. If the cluster did not identify the invalid record, this
    /// is `first_line`.
    pub(super) refused_line: u64,
    pub(super) error: Error,
    /// How many records have failed so far in the partition that `error` refers to.
    failed_in_partition: u32,
    /// Whether any of those records may have been written despite its error.
    is_outcome_unknown: bool,
}

impl FailedLines {
    pub(super) fn new(first_line: u64, acked_before: u64, error: Error) -> Self {
        Self {
            first_line,
            acked_before,
            refused_line: first_line,
            error,
            failed_in_partition: 0,
            is_outcome_unknown: false,
        }
    }

    /// Records that an input line failed. The caller must add every failed line in input order, including the line of
    /// the first failure.
    pub(super) fn add(&mut self, line: u64, error: &Error) {
        if error.partition() != self.error.partition() {
            return;
        }
        self.is_outcome_unknown |= error.is_outcome_unknown() || may_have_written(error.kind());
        if let Some(FailureDetail::Records { places, .. }) = self.error.detail()
            && places.as_slice().first() == Some(&self.failed_in_partition)
        {
            self.refused_line = line;
        }
        self.failed_in_partition = self.failed_in_partition.saturating_add(1);
    }

    /// Describes which lines were written, given that `acked` of the records up to `last_line` were acknowledged.
    pub(super) fn written(&self, acked: u64, last_line: u64) -> String {
        let line = self.first_line;
        let stopped = format!("stopped at line {line}; every earlier line was written");
        let rest = match self.is_outcome_unknown {
            true => "that line and later ones of its partition may or may not have been written",
            false => "its partition received nothing from that line on",
        };
        match acked - self.acked_before {
            0 => format!("{stopped}; {rest}"),
            later => format!(
                "{stopped}; {rest}; other partitions received {later} of the later lines, up to line {last_line}"
            ),
        }
    }
}

/// Whether an error of this kind gives no proof that the cluster refused the record.
fn may_have_written(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::TimedOut | ErrorKind::Internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_proves_that_nothing_was_written() {
        assert!(may_have_written(ErrorKind::TimedOut));
        assert!(may_have_written(ErrorKind::Internal));
        assert!(!may_have_written(ErrorKind::TooLarge));
    }
}
