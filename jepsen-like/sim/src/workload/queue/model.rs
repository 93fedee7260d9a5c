//! What the consumers of the queues have seen and done, and the rules that follow from it.
//!
//! | Rule | Violation |
//! |---|---|
//! | `delivered-after-finish` | a fetch that began after a confirmed accept or reject returns the record |
//! | `wrong-count` | the count does not increase after a confirmed release, or exceeds the limit |
//! | `two-holders` | an acknowledgement succeeds, although another consumer has received the record since, and it is not finished |
//! | `early-retry` | a record is delivered during its backoff |
//! | `early-delivery` | a record is delivered during its queue's delay |
//! | `aborted-delivered` | an aborted or undecided record is delivered |
//! | `never-finished` | a committed record was neither accepted, dead-lettered nor removed, or a redrive had no effect |
//! | `redriven-twice` | a leader does not recognize the repetition of a confirmed redrive |
//! | `false-dead-letter` | the record was neither rejected nor at its limit |
//! | `out-of-order` | an ordered queue delivers a record before an earlier one with its key is accepted, rejected or at its limit |
//! | `delivered-after-successor` | a fetch that began after the delivery of a later record with the same key returns the record |
//!
//! A redrive excuses the first four and the last for its record, and a reset with an unknown outcome for its partition. After a confirmed
//! reset, the partition's records must be finished again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const DELIVERIES_MAX: u16 = 3;

/// A partition and an offset.
pub type Place = (u32, i64);
/// A record of a group.
pub type Item = (&'static str, Place);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Accept,
    Reject,
    /// With the least backoff that follows.
    Release(Duration),
}

#[derive(Default)]
struct Row {
    deliveries: u32,
    /// The start of the latest fetch that has returned the record.
    fetched_at: Duration,
    first_delivered_at: Option<Duration>,
    /// The native consumer has it, and may claim it after a redrive without another delivery.
    is_running: bool,
    /// A former holder's acknowledgement has succeeded, which only the delivery limit can explain.
    must_be_exhausted: bool,
    was_accepted: bool,
    was_rejected: bool,
    /// When a consumer first sent an accept or a reject.
    first_decided_at: Option<Duration>,
    /// A dead letter shows that it has reached the delivery limit.
    is_exhausted: bool,
    has_dead_letter: bool,
    finished_at: Option<Duration>,
    /// When a release was confirmed, its delivery, and the earliest end of its backoff.
    released: Option<(Duration, u16, Duration)>,
    is_redriven: bool,
    /// The deliveries that a confirmed redrive requires.
    deliveries_min: u32,
}

#[derive(Default)]
pub struct Model {
    rows: BTreeMap<Item, Row>,
    /// The acknowledged records that compaction does not remove.
    pub committed: BTreeSet<Place>,
    /// When the producer began to send each record.
    pub sent_at: BTreeMap<Place, Duration>,
    /// The keys of the acknowledged records of an ordered queue.
    pub keys: BTreeMap<Place, u64>,
    hidden: BTreeSet<Place>,
    /// The groups and partitions in which a reset may take effect at any time.
    doubtful: BTreeSet<(&'static str, u32)>,
    /// In each partition, records below this offset may be gone.
    pub trimmed: BTreeMap<u32, i64>,
    pub violations: Vec<String>,
}

impl Model {
    pub fn violate(&mut self, rule: &str, (group, (partition, offset)): Item) {
        self.violations.push(format!(
            "{rule}: record {partition}@{offset} of the queue {group}"
        ));
    }

    fn is_kept(&self, (partition, offset): Place) -> bool {
        self.trimmed
            .get(&partition)
            .is_none_or(|start| offset >= *start)
    }

    /// Notes that the record belongs to an open transaction.
    pub fn hide(&mut self, place: Place) {
        if let Some(&item) = self.rows.keys().find(|item| item.1 == place) {
            self.violate("aborted-delivered", item);
        }
        self.hidden.insert(place);
    }

    pub fn unhide(&mut self, place: Place) {
        self.hidden.remove(&place);
    }

    /// `fetched_at` is the start of the fetch, if that is known.
    pub fn delivered(
        &mut self,
        item: Item,
        count: u16,
        fetched_at: Option<Duration>,
        now: Duration,
    ) {
        let row = self.rows.entry(item).or_default();
        row.deliveries += 1;
        row.first_delivered_at.get_or_insert(now);
        row.is_redriven |= self.doubtful.contains(&(item.0, item.1.0));
        row.fetched_at = row.fetched_at.max(fetched_at.unwrap_or_default());
        let is_after = |at: Duration| !row.is_redriven && Some(at) < fetched_at;
        let rule = match row.released.filter(|it| is_after(it.0)) {
            _ if self.hidden.contains(&item.1) => "aborted-delivered",
            _ if row.finished_at.is_some_and(is_after) => "delivered-after-finish",
            _ if count > DELIVERIES_MAX => "wrong-count",
            Some((_, released, _)) if count <= released => "wrong-count",
            Some((_, _, due_at)) if now < due_at => "early-retry",
            Some(_) | None => return,
        };
        self.violate(rule, item);
    }

    /// Notes a decision before it is sent. Returns whether another consumer has fetched the record since `received_at`.
    pub fn decided(
        &mut self,
        item: Item,
        decision: Decision,
        received_at: Duration,
        now: Duration,
    ) -> bool {
        let row = self.rows.entry(item).or_default();
        let was_taken = row.fetched_at > received_at;
        if matches!(decision, Decision::Accept | Decision::Reject) {
            row.first_decided_at.get_or_insert(now);
        }

        if !was_taken || row.is_redriven {
            row.was_accepted |= decision == Decision::Accept;
            row.was_rejected |= decision == Decision::Reject;
        }
        was_taken
    }

    pub fn set_running(&mut self, item: Item, is_running: bool) {
        self.rows.entry(item).or_default().is_running = is_running;
    }

    pub fn confirmed(
        &mut self,
        item: Item,
        (decision, count): (Decision, u16),
        was_taken: bool,
        sent_at: Duration,
        now: Duration,
    ) {
        // The leader ignores the acknowledgement of a record that is gone.
        if !self.is_kept(item.1) {
            return;
        }
        let row = self.rows.entry(item).or_default();
        match decision {
            Decision::Accept | Decision::Reject => row.finished_at = row.finished_at.or(Some(now)),
            Decision::Release(backoff) => row.released = Some((now, count, sent_at + backoff)),
        }

        // As in Kafka, the leader may ignore the acknowledgement of a finished record.
        if was_taken && !row.is_redriven {
            row.finished_at.get_or_insert(now);
            row.must_be_exhausted |= !row.was_accepted && !row.was_rejected;
        }
    }

    /// Chooses a finished record for a redrive, and returns it with its deliveries so far.
    pub fn begin_redrive(&mut self) -> Option<(Item, u32)> {
        let is_suitable = |(item, row): &(&Item, &mut Row)| {
            row.finished_at.is_some()
                && !row.is_redriven
                && !row.is_running
                && self.committed.contains(&item.1)
        };
        let (item, row) = self.rows.iter_mut().rfind(is_suitable)?;
        row.is_redriven = true;
        Some((*item, row.deliveries))
    }

    pub fn redriven(&mut self, item: Item, deliveries_before: u32) {
        self.rows.entry(item).or_default().deliveries_min = deliveries_before + 1;
    }

    pub fn may_be_reset(&mut self, group: &'static str, partition: u32) {
        self.doubtful.insert((group, partition));
    }

    pub fn reset(&mut self, group: &'static str, partition: u32) {
        let items = (group, (partition, 0))..=(group, (partition, i64::MAX));
        for (_, row) in self.rows.range_mut(items) {
            (row.was_accepted, row.finished_at, row.released) = (false, None, None);
        }
    }

    pub fn dead_letter(&mut self, item: Item, count: u16) {
        let row = self.rows.entry(item).or_default();
        row.has_dead_letter = true;
        row.is_exhausted |= count >= DELIVERIES_MAX;
        row.must_be_exhausted &= count < DELIVERIES_MAX;
        if !row.was_rejected && count < DELIVERIES_MAX {
            self.violate("false-dead-letter", item);
        }
    }

    pub fn check_delay(&mut self, group: &'static str, delay: Duration) {
        let early = self.sent_at.iter().find(|(place, sent_at)| {
            let row = self.rows.get(&(group, **place));
            row.and_then(|it| it.first_delivered_at)
                .is_some_and(|at| at < **sent_at + delay)
        });

        if let Some((&place, _)) = early {
            self.violate("early-delivery", (group, place));
        }
    }

    /// Compares each delivered record with the previous one of its key, after the dead letters have been read. Returns
    /// the number of such pairs.
    pub fn check_order(&mut self, group: &'static str) -> u64 {
        let unseen = Row::default();
        let row_of = |place: Place| self.rows.get(&(group, place)).unwrap_or(&unseen);
        let mut previous = BTreeMap::new();
        let mut pairs = 0;
        let mut violation = None;

        for (&place, &key) in &self.keys {
            let earlier_place = previous.insert((place.0, key), place);
            let Some((earlier_place, at)) = earlier_place.zip(row_of(place).first_delivered_at)
            else {
                continue;
            };

            let earlier = row_of(earlier_place);
            pairs += 1;
            if !earlier.is_exhausted && earlier.first_decided_at.is_none_or(|it| at < it) {
                violation.get_or_insert(("out-of-order", place));
            } else if !earlier.is_redriven && at < earlier.fetched_at {
                violation.get_or_insert(("delivered-after-successor", earlier_place));
            }
        }

        if let Some((rule, place)) = violation {
            self.violate(rule, (group, place));
        }
        pairs
    }

    /// Checks a group whose lag is zero, after its dead letters have been read.
    pub fn check_finished(&mut self, group: &'static str) {
        let unexplained = self.rows.iter().find(|((of, place), row)| {
            *of == group
                && row.must_be_exhausted
                && self.committed.contains(place)
                && self.is_kept(*place)
        });
        if let Some((&item, _)) = unexplained {
            self.violate("two-holders", item);
        }

        let is_finished = |row: &Row| {
            row.has_dead_letter || (row.was_accepted && row.deliveries >= row.deliveries_min)
        };
        let mut kept = self.committed.iter().filter(|place| self.is_kept(**place));
        if let Some(&place) =
            kept.find(|place| !self.rows.get(&(group, **place)).is_some_and(is_finished))
        {
            self.violate("never-finished", (group, place));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ITEM: Item = ("g", (0, 7));

    fn rules(history: impl FnOnce(&mut Model)) -> Vec<String> {
        let mut model = Model {
            committed: [ITEM.1].into(),
            ..Model::default()
        };
        history(&mut model);
        model
            .violations
            .iter()
            .filter_map(|it| Some(it.split_once(':')?.0.to_owned()))
            .collect()
    }

    #[test]
    fn a_successor_must_follow_the_last_delivery_and_the_outcome_of_its_predecessor() {
        const SUCCESSOR: Item = ("g", (0, 9));
        let at = Duration::from_secs;
        let order = |fetched_at, decided_at| {
            rules(|it| {
                it.keys = [(ITEM.1, 1), ((0, 8), 2), (SUCCESSOR.1, 1)].into();
                it.delivered(SUCCESSOR, 1, None, at(3));
                it.delivered(ITEM, 1, Some(at(fetched_at)), at(fetched_at));
                it.decided(ITEM, Decision::Accept, at(1), at(decided_at));
                assert_eq!(it.check_order("g"), 1);
            })
        };

        assert!(order(1, 2).is_empty());
        assert_eq!(order(1, 4), ["out-of-order"]);
        assert_eq!(order(4, 2), ["delivered-after-successor"]);
    }

    #[test]
    fn each_rule_has_a_history_that_violates_it() {
        let at = Duration::from_secs;
        let after = |decision, count, fetched_at| {
            rules(|it| {
                it.confirmed(ITEM, (decision, 1), false, at(1), at(2));
                it.delivered(ITEM, count, Some(at(fetched_at)), at(4));
            })
        };
        assert_eq!(after(Decision::Accept, 1, 3), ["delivered-after-finish"]);
        assert_eq!(after(Decision::Release(at(1)), 1, 3), ["wrong-count"]);
        assert_eq!(after(Decision::Release(at(9)), 2, 3), ["early-retry"]);
        assert!(
            after(Decision::Accept, 1, 1).is_empty()
                && after(Decision::Release(at(1)), 2, 3).is_empty()
        );
        let taken = |it: &mut Model| {
            it.confirmed(ITEM, (Decision::Accept, 1), true, at(1), at(2));
            it.decided(ITEM, Decision::Accept, at(3), at(3));
            it.check_finished("g");
        };
        assert_eq!(rules(taken), ["two-holders"]);
        let early = |it: &mut Model| {
            it.sent_at.insert(ITEM.1, at(1));
            it.delivered(ITEM, 1, None, at(3));
            it.check_delay("g", at(2));
            it.check_delay("g", at(3));
        };
        assert_eq!(rules(early), ["early-delivery"]);
        assert_eq!(rules(|it| it.dead_letter(ITEM, 1)), ["false-dead-letter"]);
        assert_eq!(rules(|it| it.check_finished("g")), ["never-finished"]);
        let reset = |it: &mut Model| {
            it.decided(ITEM, Decision::Accept, at(1), at(1));
            it.check_finished("g");
            it.reset("g", 0);
            it.check_finished("g");
        };
        assert_eq!(rules(reset), ["never-finished"]);
        let hidden = |it: &mut Model| {
            it.hide(ITEM.1);
            it.delivered(ITEM, 1, None, at(1));
        };
        assert_eq!(rules(hidden), ["aborted-delivered"]);
    }
}
