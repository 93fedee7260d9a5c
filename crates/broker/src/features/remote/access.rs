//! Notices that this node cannot use the bucket although another node can, so that it stops leading.
//!
//! Such a leader could neither upload nor serve remote records. While a topic is tiered, every node reads the bucket's
//! marker regularly, and tells its peers when that last succeeded.
//!
//! Invariant: an outage of the whole bucket moves no leadership. A node gives up only after a peer has succeeded between
//! two of its own failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::BucketError;
use floe_metadata::State;
use floe_remote::marker_name;
use parking_lot::Mutex;

use super::Remote;
use super::uploads::UploadError;
use crate::core::Core;

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// A bucket that fails some of its requests must not move leaderships.
const FAILURES_MIN: u32 = 3;
/// How many probes in a row must succeed before the node leads again.
const SUCCESSES_MIN: u32 = 3;

/// The recent probes. Times are those of the monotonic clock.
#[derive(Default)]
struct History {
    /// When the latest successful probe began.
    worked_at: Option<Duration>,
    successes: u32,
    failures: Option<Failures>,
    /// Why the node avoids leading.
    cause: Option<String>,
}

/// Probes that have failed in a row.
struct Failures {
    /// When the first one ended.
    since: Duration,
    count: u32,
}

impl History {
    fn note_success(&mut self, began_at: Duration) {
        self.worked_at = Some(began_at);
        self.failures = None;
        self.successes = self.successes.saturating_add(1);

        if self.successes >= SUCCESSES_MIN {
            self.cause = None;
        }
    }

    /// `peer_worked_at` is the latest success of a peer that was known before the probe began.
    fn note_failure(&mut self, cause: String, peer_worked_at: Option<Duration>, now: Duration) {
        let failures = self.failures.get_or_insert(Failures {
            since: now,
            count: 0,
        });
        failures.count = failures.count.saturating_add(1);
        self.successes = 0;

        let is_local_fault =
            failures.count >= FAILURES_MIN && peer_worked_at > Some(failures.since);
        if self.cause.is_some() || is_local_fault {
            self.cause = Some(cause);
        }
    }
}

/// Whether this node can use the bucket.
#[derive(Default)]
pub(super) struct Access {
    history: Mutex<History>,
}

impl Access {
    /// How long ago this node last reached the cluster's bucket.
    pub(super) fn worked_ago(&self, now: Duration) -> Option<Duration> {
        let worked_at = self.history.lock().worked_at?;
        Some(now.saturating_sub(worked_at))
    }

    /// Why the node cannot use the bucket, if another node can.
    pub(super) fn failure(&self) -> Option<String> {
        self.history.lock().cause.clone()
    }
}

/// Probes the bucket regularly. Runs until the future is dropped.
pub(super) async fn run(remote: Arc<Remote>) {
    let core = &*remote.core;

    loop {
        tokio::time::sleep(PROBE_INTERVAL.min(core.config.retention_check * 5)).await;

        record_probe(core, &remote.access.history).await;
        publish_failure(core, remote.access.failure());
    }
}

/// Adds one probe to `history`, or clears it if no topic depends on the bucket.
async fn record_probe(core: &Core, history: &Mutex<History>) {
    let began_at = core.env.clock.now();
    let peer_worked_at = peer_worked_at(core);
    let Some(marker) = needed_marker(&core.metadata.state()) else {
        *history.lock() = History::default();
        return;
    };

    let outcome = probe(core, marker).await;

    let mut history = history.lock();
    match outcome {
        Ok(()) => history.note_success(began_at),
        Err(cause) => history.note_failure(cause.to_string(), peer_worked_at, core.env.clock.now()),
    }
}

/// Sets the flag by which this node avoids leading, and logs when it changes.
fn publish_failure(core: &Core, cause: Option<String>) {
    let lacks_bucket = &core.cluster.lacks_bucket;
    let was_failing = lacks_bucket.swap(cause.is_some(), Ordering::Relaxed);

    match cause {
        Some(cause) if !was_failing => {
            tracing::warn!(%cause, "only other nodes can use the bucket, so this node stops leading");
        }
        None if was_failing => tracing::info!("this node can use the bucket again"),
        Some(_) | None => {}
    }
}

/// The name of the marker, if any topic depends on the bucket.
fn needed_marker(state: &State) -> Option<String> {
    let cluster = state.formation()?.cluster_id;
    let marker = state.bucket_marker()?;
    if !state.topics().any(|topic| topic.config.is_tiered()) {
        return None;
    }

    Some(marker_name(cluster, marker))
}

/// When any peer last reached the bucket, by this node's clock.
fn peer_worked_at(core: &Core) -> Option<Duration> {
    let reports = core.cluster.peer_facts.all().into_values();
    reports
        .filter_map(|report| report.heard_at.checked_sub(report.facts.bucket_worked_ago?))
        .max()
}

/// Why this node cannot use the bucket.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("remote.url is not set")]
    NoBucket,
    #[error(transparent)]
    Unusable(#[from] UploadError),
}

async fn probe(core: &Core, name: String) -> Result<(), ProbeError> {
    let Some(bucket) = &core.config.remote.bucket else {
        return Err(ProbeError::NoBucket);
    };

    let found = tokio::time::timeout(PROBE_TIMEOUT, bucket.get(&name, None)).await;
    match found.unwrap_or(Err(BucketError::TimedOut)) {
        Ok(_) | Err(BucketError::Unreadable(_)) => Ok(()),
        Err(BucketError::NotFound) => Err(UploadError::WithoutMarker(name).into()),
        Err(error) => Err(UploadError::Bucket(error).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(history: &mut History, peer_worked_s: u64, now_s: u64) -> bool {
        let [worked_at, now] = [peer_worked_s, now_s].map(Duration::from_secs);
        history.note_failure("down".to_owned(), Some(worked_at), now);
        history.cause.is_some()
    }

    #[test]
    fn an_outage_that_all_nodes_share_changes_nothing() {
        let mut history = History::default();
        assert!((10..1000).all(|now_s| !fail(&mut history, 9, now_s)));
    }

    #[test]
    fn a_node_gives_up_after_three_failures_and_returns_after_three_successes() {
        let mut history = History::default();
        for _ in 0..2 {
            let lacks = [10, 11].map(|now_s| fail(&mut history, now_s, now_s));
            assert_eq!(lacks, [false, false]);
            history.note_success(Duration::ZERO);
        }
        let lacks = [20, 21, 22].map(|now_s| fail(&mut history, now_s, now_s));
        assert_eq!(lacks, [false, false, true]);
        let succeed = |_| {
            history.note_success(Duration::ZERO);
            history.cause.is_some()
        };
        assert_eq!([(); 3].map(succeed), [true, true, false]);
    }
}
