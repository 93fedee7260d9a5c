//! What the exporter knows about its tables, for the readiness probe and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::TopicName;
use parking_lot::Mutex;

use super::round::Progress;
use crate::LakeError;

/// The state of an exporter. Clones share it.
#[derive(Clone, Default)]
pub struct Health(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_started: bool,
    /// Whether the exporter knows and serves all selected topics.
    has_all_topics: bool,
    tables: BTreeMap<TopicName, TableHealth>,
}

#[derive(Default)]
struct TableHealth {
    rows: u64,
    commits: u64,
    failures: u64,
    is_failing: bool,
    is_stopped: bool,
    lag_offsets: u64,
    undecoded_rows: u64,
    skipped_offsets: u64,
    success_at_seconds: u64,
}

struct Metric {
    /// The name after `floe_lake_`. That of a counter ends with `_total`.
    name: &'static str,
    help: &'static str,
    value: fn(&TableHealth) -> u64,
}

const METRICS: [Metric; 8] = [
    Metric {
        name: "rows_total",
        help: "Rows that this process has committed.",
        value: |table| table.rows,
    },
    Metric {
        name: "commits_total",
        help: "Commits of this process that have moved the position.",
        value: |table| table.commits,
    },
    Metric {
        name: "failures_total",
        help: "Attempts to advance or maintain the table that have failed.",
        value: |table| table.failures,
    },
    Metric {
        name: "stopped",
        help: "1 if the table needs an operator.",
        value: |table| table.is_stopped.into(),
    },
    Metric {
        name: "lag_offsets",
        help: "Offsets that the last successful attempt has left to copy.",
        value: |table| table.lag_offsets,
    },
    Metric {
        name: "undecoded_rows",
        help: "Rows that were ever written with floe_error.",
        value: |table| table.undecoded_rows,
    },
    Metric {
        name: "skipped_offsets",
        help: "Offsets that retention has ever removed before they were copied.",
        value: |table| table.skipped_offsets,
    },
    Metric {
        name: "last_success_timestamp_seconds",
        help: "When the table was last advanced, or found to be current.",
        value: |table| table.success_at_seconds,
    },
];

impl Health {
    /// The reasons why the exporter is not ready. They name no path and no cause, because anyone may ask.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let state = self.0.lock();
        if !state.is_started {
            return vec!["the exporter is starting".to_owned()];
        }

        let mut reasons = Vec::new();
        if !state.has_all_topics {
            reasons.push("some topics may not be copied; see the log".to_owned());
        }
        for (topic, table) in &state.tables {
            if table.is_stopped {
                reasons.push(format!("the table of '{topic}' has stopped"));
            } else if table.is_failing {
                reasons.push(format!("the table of '{topic}' is failing"));
            }
        }
        reasons
    }

    /// The metrics in Prometheus's text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        let state = self.0.lock();
        let mut lines = Vec::new();

        for Metric { name, help, value } in METRICS {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            lines.push(format!("# HELP floe_lake_{name} {help}\n"));
            lines.push(format!("# TYPE floe_lake_{name} {kind}\n"));

            // The name of a topic has no character that needs an escape.
            for (topic, table) in &state.tables {
                lines.push(format!(
                    "floe_lake_{name}{{topic=\"{topic}\"}} {}\n",
                    value(table)
                ));
            }
        }
        lines.concat()
    }

    pub(super) fn note_search(&self, has_all_topics: bool) {
        let mut state = self.0.lock();
        state.is_started = true;
        state.has_all_topics = has_all_topics;
    }

    pub(super) fn set_topics<'a>(&self, topics: impl Iterator<Item = &'a TopicName>) {
        let mut state = self.0.lock();
        let mut known = std::mem::take(&mut state.tables);

        for topic in topics {
            let table = known.remove(topic).unwrap_or_default();
            state.tables.insert(topic.clone(), table);
        }
    }

    pub(super) fn note_failure(&self, topic: &TopicName, error: &LakeError) {
        let mut state = self.0.lock();
        let table = state.tables.entry(topic.clone()).or_default();

        table.failures += 1;
        table.is_failing = true;
        table.is_stopped |= matches!(error, LakeError::Stopped { .. });
    }

    pub(super) fn note_progress(&self, topic: &TopicName, progress: &Progress, now_ms: i64) {
        let mut state = self.0.lock();
        let table = state.tables.entry(topic.clone()).or_default();
        let position = &progress.table.position;

        *table = TableHealth {
            rows: table.rows + progress.committed_rows.unwrap_or(0),
            commits: table.commits + u64::from(progress.committed_rows.is_some()),
            failures: table.failures,
            is_failing: false,
            is_stopped: false,
            lag_offsets: position.lag(&progress.state),
            undecoded_rows: position.undecoded_rows,
            skipped_offsets: position.skipped_offsets,
            success_at_seconds: now_ms.unsigned_abs() / 1000,
        };
    }
}
