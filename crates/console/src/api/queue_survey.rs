//! Describes all queues of one user in the background, so that lists can rank them.
//!
//! Each queue costs several requests in the cluster, and a node cannot rank them by itself.
//!
//! Invariants:
//! - Only a request starts a round, and one round runs at a time.
//! - The pause between rounds grows with the number of queues, which bounds the load on the cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_admin::gaps::Gaps;
use floe_admin::queues::QueueDocument;
use floe_client::{Admin, Error, ErrorKind, GroupName};
use futures::{FutureExt as _, StreamExt as _};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::Api;
use super::queues::{DESCRIBED_AT_ONCE, gaps_of, row};

/// The pause after a round, for each queue in it. The survey so describes at most 50 queues per second on average.
const PAUSE_PER_QUEUE: Duration = Duration::from_millis(20);
/// Pages refresh every two seconds, so more frequent rounds would not be seen.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// If a round is overdue by this long, nobody was watching, and the old figures are dropped.
const OVERDUE_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a round, before it answers with the figures so far.
const ROUND_WAIT: Duration = Duration::from_secs(2);

/// Why a queue needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Trouble {
    /// Its coordinator, or the leader of one of its partitions, does not answer.
    Unavailable,
    NoConsumer,
    DeadLetters,
}

/// One queue, as a round has found it.
pub(super) struct SurveyedQueue {
    /// The queue as lists show it, with the field `attention`.
    pub(super) row: Value,
    pub(super) lag: Option<u64>,
    pub(super) topics: Vec<String>,
    pub(super) gaps: Gaps,
    troubles: Vec<Trouble>,
}

/// The latest figures of all queues, by name.
pub(super) type SurveyedQueues = BTreeMap<String, Arc<SurveyedQueue>>;

#[derive(Default)]
pub(super) struct QueueSurvey {
    queues: SurveyedQueues,
    is_running: bool,
    next_round_at: Duration,
}

impl SurveyedQueue {
    fn new(name: &str, described: Result<QueueDocument, Error>) -> Self {
        let lag = described.as_ref().ok().and_then(|it| it.counts.lag);
        let troubles = match &described {
            Ok(queue) => troubles(queue),
            Err(error) if error.access().is_some() => Vec::new(),
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(_) => vec![Trouble::Unavailable],
        };

        let topics = described
            .as_ref()
            .map(|it| it.topics.clone())
            .unwrap_or_default();
        let gaps = gaps_of(name, &described);
        let mut row = row(name, described);
        row["attention"] = json!(troubles);
        Self {
            row,
            lag,
            topics,
            gaps,
            troubles,
        }
    }

    /// Ranks unavailable queues first, and then by lag. With `by_attention`, all that need it precede the others.
    pub(super) fn rank(&self, by_attention: bool) -> Reverse<(bool, bool, Option<u64>)> {
        let is_unavailable = self.troubles.contains(&Trouble::Unavailable);
        let is_urgent = by_attention && !self.troubles.is_empty();
        Reverse((is_unavailable, is_urgent, self.lag))
    }
}

fn troubles(queue: &QueueDocument) -> Vec<Trouble> {
    let mut troubles = Vec::new();

    match queue.counts.lag {
        None => troubles.push(Trouble::Unavailable),
        // The jobs of a delayed queue may not be due yet.
        Some(1..) if queue.members == 0 && queue.delay_ms == Some(0) => {
            troubles.push(Trouble::NoConsumer);
        }
        Some(_) => {}
    }

    if queue.pending_dead_letters > Some(0) {
        troubles.push(Trouble::DeadLetters);
    }
    troubles
}

impl QueueSurvey {
    /// Returns whether a round is due, which the caller must then run.
    fn begin_round(&mut self, now: Duration, names: &[GroupName]) -> bool {
        if self.is_running || now < self.next_round_at {
            return false;
        }

        let mut previous = std::mem::take(&mut self.queues);
        if now < self.next_round_at + OVERDUE_MAX {
            let kept = names.iter().map(|it| previous.remove_entry(it.as_str()));
            self.queues.extend(kept.flatten());
        }

        self.is_running = true;
        true
    }

    fn end_round(&mut self, now: Duration, queues: usize) {
        let queues = u32::try_from(queues).unwrap_or(u32::MAX);
        self.next_round_at = now + (PAUSE_PER_QUEUE * queues).max(PAUSE_MIN);
        self.is_running = false;
    }
}

impl Api {
    /// Returns the latest figures, which lack the queues that no round has reached. `names` are all of the user's queues.
    pub(super) async fn survey_queues(&self, admin: &Admin, names: &[GroupName]) -> SurveyedQueues {
        let clock = Arc::clone(&self.poller.env.clock);
        let mut is_due = false;
        self.queue_survey
            .send_modify(|survey| is_due = survey.begin_round(clock.now(), names));

        if is_due {
            let survey = self.queue_survey.clone();
            let admin = admin.clone();
            let names = names.to_vec();
            self.spawn(async move {
                describe_all(&survey, &admin, &names).await;
                survey.send_modify(|it| it.end_round(clock.now(), names.len()));
            });
        }

        let mut survey = self.queue_survey.subscribe();
        let round = survey.wait_for(|it| !it.is_running).map(drop);
        let _is_complete = tokio::time::timeout(ROUND_WAIT, round).await;
        self.queue_survey.borrow().queues.clone()
    }
}

async fn describe_all(survey: &watch::Sender<QueueSurvey>, admin: &Admin, names: &[GroupName]) {
    let mut loads = Vec::new();
    for name in names {
        loads.push(describe(survey, admin, name.as_str()));
    }

    let loads = futures::stream::iter(loads).buffer_unordered(DESCRIBED_AT_ONCE);
    loads.count().boxed().await;
}

async fn describe(survey: &watch::Sender<QueueSurvey>, admin: &Admin, name: &str) {
    let described = QueueDocument::load(admin, name).boxed().await;
    let queue = Arc::new(SurveyedQueue::new(name, described));

    survey.send_modify(|it| {
        it.queues.insert(name.to_owned(), queue);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_never_overlap_and_pause_longer_with_more_queues() {
        let second = Duration::from_secs;
        let mut survey = QueueSurvey::default();
        assert!(survey.begin_round(second(1), &[]));
        assert!(!survey.begin_round(second(99), &[]));

        survey.end_round(second(100), 5000);
        assert!(!survey.begin_round(second(199), &[]));
        assert!(survey.begin_round(second(200), &[]));
    }
}
