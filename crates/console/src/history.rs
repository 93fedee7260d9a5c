//! Keeps an hour of history from past snapshots, to compute rates, lag trends and stalled groups.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_client::{GroupName, Offset, PartitionKey, TopicId};

use crate::lag::{Point, STALLED_AFTER};
use crate::snapshot::GroupSnapshot;

/// The longest period that a chart covers.
pub(crate) const HISTORY: Duration = Duration::from_secs(60 * 60);
/// The points of a chart are `STEP` apart for this period, and `COARSE_STEP` apart before it.
pub(crate) const FINE: Duration = Duration::from_secs(15 * 60);
pub(crate) const STEP: Duration = Duration::from_secs(10);
pub(crate) const COARSE_STEP: Duration = Duration::from_secs(60);
/// Samples younger than this are all kept, to compute rates and trends. Older samples are thinned out to one per
/// `STEP`.
const RECENT: Duration = Duration::from_secs(35);
/// The shortest period over which a rate is computed.
const RATE_MIN: Duration = Duration::from_secs(4);
/// The period for which a topic's rate is estimated if it was not measured.
pub(crate) const ESTIMATED: Duration = Duration::from_secs(5 * 60);

/// Pairs of epoch milliseconds and a value.
pub(crate) type ChartPoints = Vec<(i64, f64)>;

/// What the console remembers between polls.
#[derive(Default)]
pub(crate) struct History {
    topics: Timeline<TopicEnds>,
    /// The estimated rates of recently viewed topics, each with the time of the estimate.
    pub(crate) estimates: HashMap<TopicId, (Duration, ChartPoints)>,
    pub(crate) groups: HashMap<GroupName, GroupHistory>,
    /// The lag of the queues that requests have described.
    queues: HashMap<String, Timeline<u64>>,
    /// The timestamps of the groups' oldest unread records, by partition and committed offset.
    pub(crate) times: HashMap<(PartitionKey, Offset), OldestUnreadTimestamp>,
}

/// The sum of each topic's end offsets at one poll. An hour has about 150 of these, so they share the ids.
#[derive(Clone)]
struct TopicEnds {
    /// In ascending order.
    ids: Arc<[TopicId]>,
    sums: Arc<[i64]>,
}

impl TopicEnds {
    fn new(ends: HashMap<TopicId, i64>, previous: Option<&Self>) -> Self {
        let ends = BTreeMap::from_iter(ends);
        let ids = match previous {
            Some(previous) if previous.ids.iter().eq(ends.keys()) => Arc::clone(&previous.ids),
            Some(_) | None => ends.keys().copied().collect(),
        };

        Self {
            ids,
            sums: ends.into_values().collect(),
        }
    }

    fn get(&self, topic: &TopicId) -> Option<&i64> {
        self.sums.get(self.ids.binary_search(topic).ok()?)
    }
}

/// The cached timestamp of the first record at or after a committed offset. It can change only when the partition's
/// end offset does: a record may arrive, or a marker may abort the record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldestUnreadTimestamp {
    /// `None` if there were only markers and aborted records up to `end_offset`.
    pub(crate) timestamp_ms: Option<i64>,
    /// The partition's end offset before the lookup.
    pub(crate) end_offset: i64,
    pub(crate) asked_at: Duration,
}

impl OldestUnreadTimestamp {
    /// Whether there is no record to read in a partition that now ends at `end_offset`.
    pub(crate) fn is_caught_up(&self, end_offset: i64) -> bool {
        self.timestamp_ms.is_none() && end_offset <= self.end_offset
    }
}

/// The history of one consumer group.
#[derive(Default)]
pub(crate) struct GroupHistory {
    pub(crate) points: Timeline<Point>,
    pub(crate) last: Option<GroupSnapshot>,
    pub(crate) seen_at: Duration,
    marks: BTreeMap<PartitionKey, Mark>,
}

/// A group's last seen committed offset in one partition.
#[derive(Clone, Copy, Debug)]
struct Mark {
    offset: Offset,
    /// When the group reached this offset.
    since: Duration,
    /// The time since which the group has had unread records in the partition while its committed offset stayed at
    /// `offset`.
    waits_since: Option<Duration>,
}

impl GroupHistory {
    /// Records a committed offset, and returns whether the group is stalled in this partition. `committed_at`
    /// is the time of the group's last commit to any partition. `oldest_unread` is the age of the next
    /// record, if known.
    pub(crate) fn is_stalled(
        &mut self,
        key: PartitionKey,
        offset: Offset,
        lag: i64,
        now: Duration,
        committed_at: Option<Duration>,
        oldest_unread: Option<Duration>,
    ) -> bool {
        let mark = self.marks.entry(key).or_insert(Mark {
            offset,
            since: committed_at.unwrap_or(now),
            waits_since: None,
        });
        if mark.offset != offset {
            *mark = Mark {
                offset,
                since: now,
                waits_since: None,
            };
        }
        if lag == 0 {
            mark.waits_since = None;
            return false;
        }
        let waits_since = *mark.waits_since.get_or_insert(now);
        let waits = oldest_unread.unwrap_or(now.saturating_sub(waits_since));
        now.saturating_sub(mark.since).min(waits) >= STALLED_AFTER
    }

    pub(crate) fn keep_marks(&mut self, is_kept: impl Fn(&PartitionKey) -> bool) {
        self.marks.retain(|key, _| is_kept(key));
    }
}

impl History {
    /// Records the sum of each topic's end offsets. Also removes the history of consumer groups that have not been
    /// seen for a long time.
    pub(crate) fn note_ends(&mut self, now: Duration, ends: HashMap<TopicId, i64>) {
        let previous = self.topics.recent.back().map(|(_, previous)| previous);
        let ends = TopicEnds::new(ends, previous);
        self.topics.push(now, ends);

        self.estimates
            .retain(|_, (at, _)| now.saturating_sub(*at) < ESTIMATED);
        self.groups
            .retain(|_, past| now.saturating_sub(past.seen_at) < FINE);
    }

    /// Records a queue's lag, and forgets the queues that have not been described for a long time.
    pub(crate) fn note_queue_lag(&mut self, now: Duration, queue: &str, lag: u64) {
        let is_recent = |(at, _): &(Duration, u64)| now.saturating_sub(*at) < FINE;
        self.queues
            .retain(|_, lags| lags.recent.back().is_some_and(is_recent));

        self.queues
            .entry(queue.to_owned())
            .or_default()
            .push(now, lag);
    }

    /// A queue's lag for each chart interval, oldest first.
    pub(crate) fn queue_lags(&self, queue: &str) -> Vec<(Duration, f64)> {
        let lags = self
            .queues
            .get(queue)
            .into_iter()
            .flat_map(|it| &it.history);
        lags.map(|&(at, lag)| (at, lag as f64)).collect()
    }

    /// Records a second, now.
    pub(crate) fn rate(&self, topic: &TopicId) -> Option<f64> {
        let (now, ends) = self.topics.recent.back()?;
        let is_before = |(at, _): &&(Duration, _)| now.saturating_sub(*at) >= RATE_MIN;
        let (then, before) = self.topics.recent.iter().rev().find(is_before)?;
        rate_between((*then, *before.get(topic)?), (*now, *ends.get(topic)?))
    }

    /// A topic's records per second for each chart interval, oldest first.
    pub(crate) fn rates(&self, topic: &TopicId) -> Vec<(Duration, f64)> {
        let ends = self.topics.history.iter();
        let ends: Vec<_> = ends
            .filter_map(|(at, ends)| Some((*at, *ends.get(topic)?)))
            .collect();
        let steps = ends.windows(2);
        steps
            .filter_map(|pair| Some((pair[1].0, rate_between(pair[0], pair[1])?)))
            .collect()
    }
}

/// Makes a chart's line end at the current value, if that value is known. Points of the last half interval are
/// replaced, because they would make the line jump vertically.
pub(crate) fn ending_with(
    mut points: Vec<(Duration, f64)>,
    now: Duration,
    current: Option<f64>,
) -> Vec<(Duration, f64)> {
    if let Some(current) = current {
        points.retain(|(at, _)| now.saturating_sub(*at) >= STEP / 2);
        points.push((now, current));
    }
    points
}

fn rate_between(then: (Duration, i64), now: (Duration, i64)) -> Option<f64> {
    let seconds = now.0.saturating_sub(then.0).as_secs_f64();
    // After a leader change, the reported end offset can briefly be lower than before.
    let records = (now.1 - then.1).max(0);
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    let rate = records as f64 / seconds;
    rate.is_finite().then_some(rate)
}

/// A time series that keeps all recent samples, and one sample per chart interval for the longer history.
pub(crate) struct Timeline<T> {
    pub(crate) recent: VecDeque<(Duration, T)>,
    pub(crate) history: VecDeque<(Duration, T)>,
}

impl<T> Default for Timeline<T> {
    fn default() -> Self {
        Self {
            recent: VecDeque::new(),
            history: VecDeque::new(),
        }
    }
}

impl<T: Clone> Timeline<T> {
    pub(crate) fn push(&mut self, now: Duration, seen: T) {
        let is_step = |last: &(Duration, T)| now.saturating_sub(last.0) >= STEP;
        if self.history.back().is_none_or(is_step) {
            self.history.push_back((now, seen.clone()));
            self.thin_out(now);
        }
        self.recent.push_back((now, seen));
        drop_older(&mut self.recent, now, RECENT);
        drop_older(&mut self.history, now, HISTORY);
    }

    /// Of the samples older than `FINE`, keeps one per `COARSE_STEP`.
    fn thin_out(&mut self, now: Duration) {
        let mut next = Duration::ZERO;
        self.history.retain(|&(at, _)| {
            let is_kept = at >= next || now.saturating_sub(at) <= FINE;
            if is_kept {
                next = at + COARSE_STEP;
            }
            is_kept
        });
    }
}

fn drop_older<T>(kept: &mut VecDeque<(Duration, T)>, now: Duration, age: Duration) {
    while kept
        .front()
        .is_some_and(|(at, _)| now.saturating_sub(*at) > age)
    {
        kept.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use floe_client::PartitionIndex;

    use super::*;

    #[test]
    fn a_queue_keeps_its_chart_only_while_it_is_described() {
        let mut history = History::default();
        history.note_queue_lag(STEP, "mailer", 5);
        history.note_queue_lag(2 * STEP, "mailer", 3);
        assert_eq!(history.queue_lags("mailer"), [(STEP, 5.0), (2 * STEP, 3.0)]);

        history.note_queue_lag(HISTORY, "other", 1);
        assert!(history.queue_lags("mailer").is_empty());
    }

    const TOPIC: TopicId = TopicId([1; 16]);
    const KEY: PartitionKey = PartitionKey {
        topic_id: TOPIC,
        partition: PartitionIndex(0),
    };

    fn second(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    #[test]
    fn an_estimate_is_dropped_when_it_has_left_the_chart() {
        let mut memory = History::default();
        memory.estimates.insert(TOPIC, (second(1), Vec::new()));
        memory.note_ends(ESTIMATED, HashMap::new());
        assert_eq!(memory.estimates.len(), 1);
        memory.note_ends(ESTIMATED + second(1), HashMap::new());
        assert!(memory.estimates.is_empty());
    }

    #[test]
    fn samples_share_their_topic_ids_until_the_topics_change() {
        let other = TopicId([0; 16]);
        let first = TopicEnds::new(HashMap::from([(TOPIC, 1), (other, 2)]), None);
        let same = TopicEnds::new(HashMap::from([(other, 4), (TOPIC, 3)]), Some(&first));
        assert!(Arc::ptr_eq(&first.ids, &same.ids));
        assert_eq!(same.get(&TOPIC), Some(&3));

        let fewer = TopicEnds::new(HashMap::from([(TOPIC, 5)]), Some(&same));
        assert_eq!(fewer.get(&TOPIC), Some(&5));
        assert_eq!(fewer.get(&other), None);
    }

    #[test]
    fn a_rate_needs_two_samples() {
        let mut memory = History::default();
        memory.note_ends(second(0), HashMap::from([(TOPIC, 100)]));
        assert_eq!(memory.rate(&TOPIC), None, "unknown is not 0");
        memory.note_ends(second(10), HashMap::from([(TOPIC, 600)]));
        assert_eq!(memory.rate(&TOPIC), Some(50.0));
        assert_eq!(memory.rates(&TOPIC), [(second(10), 50.0)]);
        memory.note_ends(second(20), HashMap::new());
        assert_eq!(memory.rate(&TOPIC), None);
    }

    #[test]
    fn the_history_covers_an_hour_with_fewer_samples_for_its_older_part() {
        let mut timeline = Timeline::default();
        for at in (0..=7200).step_by(2) {
            timeline.push(second(at), ());
        }
        assert_eq!(timeline.history[0].0, second(3600));
        assert_eq!(timeline.history.len(), 45 + 91);
    }

    #[test]
    fn a_chart_ends_at_the_value_that_is_shown_beside_it() {
        let points = vec![(second(0), 10.0), (second(10), 9.0)];
        let later = ending_with(points.clone(), second(18), Some(75.0));
        assert_eq!(later[1..], [(second(10), 9.0), (second(18), 75.0)]);
        let soon = ending_with(points.clone(), second(11), Some(0.0));
        assert_eq!(soon, [(second(0), 10.0), (second(11), 0.0)]);
        assert_eq!(ending_with(points.clone(), second(11), None), points);
    }

    #[test]
    fn an_offset_is_stalled_only_while_records_wait_for_a_minute() {
        let mut past = GroupHistory::default();
        let mut still = |at, offset, lag, age: Option<u64>| {
            past.is_stalled(KEY, Offset(offset), lag, second(at), None, age.map(second))
        };
        assert!(!still(0, 5, 0, None));
        assert!(!still(500, 5, 1, Some(2)), "the record came just now");
        assert!(!still(510, 5, 1, None));
        assert!(still(560, 5, 1, None));
        assert!(!still(562, 6, 1, None), "it moved");
    }

    #[test]
    fn a_group_that_last_committed_an_hour_ago_is_stalled_in_the_first_sample() {
        let mut past = GroupHistory::default();
        let hour_ago = Some(second(0));
        let age = Some(second(3600));
        assert!(past.is_stalled(KEY, Offset(5), 9, second(3600), hour_ago, age));
    }
}
