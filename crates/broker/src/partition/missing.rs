//! Tracks idempotent producers that have an earlier batch outstanding, so that later batches do not overtake
//! it.
//!
//! A batch can arrive before its predecessor if the predecessor was refused with a retriable error or was sent
//! to a failed leader. A leader that knows the producer would report a sequence gap, which producers treat as
//! data loss. A leader that does not know the producer could accept the batches out of order.
//!
//! The leader therefore tells the producer to retry until the missing batch arrives or a time limit passes.
//! After that, a leader that does not know the producer accepts the earliest batch it has seen, as it does for
//! an expired producer. It need not wait for a client that resends only its oldest outstanding batch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{LeaderEpoch, ProducerId};

use super::budget::Charge;
use super::producer::{BatchIdentity, IDLE_STEP_MAX_MS};

/// The maximum number of producers for which the leader tracks a missing batch. Further producers are told to retry,
/// and are tracked once the table has space again.
const PRODUCERS_MAX: usize = 8192;
/// A partition may track this many producers even if the tables of all partitions have used up the node's budget.
const PRODUCERS_MIN: usize = 16;
/// How long the leader waits for an idempotent producer to resend a missing batch. The time exceeds the longest request
/// timeout of common clients (one minute), after which those clients resend.
pub(super) const RETRY_WAIT: Duration = Duration::from_secs(65);
/// How long the leader waits for the earlier batches of an unknown producer if no former leader can still have them.
/// They then arrive within the client's retry interval. Transactional batches always wait this long, because a
/// transaction would time out before [`RETRY_WAIT`]. If an earlier batch does arrive later, its sequence error aborts
/// the transaction.
const SHORT_RETRY_WAIT: Duration = Duration::from_secs(2);
/// The epoch of a partition's first leader, if the first election had a winner and the topic's name is new.
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch(1);
/// A producer that has not been seen for this long is dropped from the table.
const EVICT_AFTER: Duration = RETRY_WAIT.saturating_mul(3);

/// How long this replica has served as the leader.
#[derive(Default)]
pub(crate) struct LeaderTerm {
    epoch: LeaderEpoch,
    since: Duration,
    /// The append time of the first batch that was committed in the epoch.
    first_commit_ms: Option<i64>,
    /// Whether it is known without the monotonic clock that no client still waits for a former leader.
    is_settled: bool,
}

impl LeaderTerm {
    /// `has_no_predecessor` says that the leader is the partition's first one, or its only replica.
    pub(super) fn begun(epoch: LeaderEpoch, now: Duration, has_no_predecessor: bool) -> Self {
        Self {
            epoch,
            since: now,
            first_commit_ms: None,
            is_settled: has_no_predecessor,
        }
    }

    /// Notes a committed entry. Its time also covers a suspended machine, whose monotonic clock stands still.
    pub(super) fn committed(&mut self, epoch: LeaderEpoch, appended_at_ms: i64) {
        if epoch == self.epoch && !self.is_settled {
            let first_ms = *self.first_commit_ms.get_or_insert(appended_at_ms);
            self.is_settled = appended_at_ms.saturating_sub(first_ms) > 2 * IDLE_STEP_MAX_MS;
        }
    }

    /// How long the replica has served in `epoch` without interruption.
    pub(super) fn served(&self, epoch: LeaderEpoch, now: Duration) -> Duration {
        match epoch == self.epoch {
            true => now.saturating_sub(self.since),
            false => Duration::ZERO,
        }
    }

    /// Whether every request that was sent to a former leader has been answered or has timed out.
    pub(super) fn is_settled(&self, epoch: LeaderEpoch, now: Duration) -> bool {
        epoch <= FIRST_EPOCH
            || (epoch == self.epoch && self.is_settled)
            || self.served(epoch, now) > RETRY_WAIT
    }
}

struct MissingBatch {
    /// The producer's earliest batch that was refused with a retriable error. Later batches wait for it.
    batch: BatchIdentity,
    /// When the producer was first told to retry.
    first_seen: Duration,
    /// When this batch last arrived.
    last_seen: Duration,
}

/// The earliest missing batch of each tracked producer.
#[derive(Default)]
pub(crate) struct MissingBatches {
    by_producer: BTreeMap<ProducerId, MissingBatch>,
    /// The tracked producers, ordered by the time when each was last seen.
    by_time: BTreeSet<(Duration, ProducerId)>,
    /// When a refused batch last found no room in the table. Any producer may then have a missing batch.
    overflowed_at: Option<Duration>,
    charge: Charge,
}

impl MissingBatches {
    pub(super) fn charged_to(charge: Charge) -> Self {
        Self {
            charge,
            ..Self::default()
        }
    }

    /// Whether the producer is tracked.
    pub(super) fn has(&self, id: ProducerId) -> bool {
        self.by_producer.contains_key(&id)
    }

    /// Records that a batch was refused with a retriable error.
    pub(crate) fn refused(&mut self, batch: BatchIdentity, now: Duration) {
        let known = self.of_same_epoch(&batch);
        if known.is_some_and(|one| is_before(&one.batch, &batch)) {
            return;
        }
        let first_seen = known.map_or(now, |one| one.first_seen);
        if !self.has(batch.producer_id) && !self.has_capacity(now) {
            self.overflowed_at = Some(now);
            return;
        }
        self.forget(&batch);
        self.by_time.insert((now, batch.producer_id));
        let missing = MissingBatch {
            batch,
            first_seen,
            last_seen: now,
        };
        self.by_producer.insert(batch.producer_id, missing);
        self.charge.set(self.by_producer.len());
    }

    fn has_capacity(&mut self, now: Duration) -> bool {
        self.forget_stale(now);
        let count = self.by_producer.len();
        count < PRODUCERS_MIN || (count < PRODUCERS_MAX && self.charge.has_room())
    }

    /// Stops tracking the producers that have given up.
    pub(super) fn forget_stale(&mut self, now: Duration) {
        while let Some(&(last_seen, id)) = self.by_time.first()
            && now.saturating_sub(last_seen) > EVICT_AFTER
        {
            self.forget_producer(id);
        }
    }

    /// Stops tracking the producer of `batch`, because none of its earlier batches is missing any more.
    pub(crate) fn forget(&mut self, batch: &BatchIdentity) {
        self.forget_producer(batch.producer_id);
    }

    pub(crate) fn forget_producer(&mut self, id: ProducerId) {
        if let Some(forgotten) = self.by_producer.remove(&id) {
            self.by_time.remove(&(forgotten.last_seen, id));
            self.charge.set(self.by_producer.len());
        }
    }

    /// Records that `batch` is in the log or has been queued for appending. The leader then stops waiting for this
    /// batch and for the producer's earlier batches.
    pub(crate) fn appended(&mut self, batch: &BatchIdentity) {
        let known = self.of_same_epoch(batch);
        if known.is_some_and(|one| {
            one.batch.base_sequence == batch.base_sequence || is_before(&one.batch, batch)
        }) {
            self.forget(batch);
        }
    }

    /// Whether an earlier batch of the same producer may have been refused, and is expected to be retried.
    pub(crate) fn is_missing_before(&self, batch: &BatchIdentity, now: Duration) -> bool {
        let is_recent = |at: Duration| now.saturating_sub(at) <= RETRY_WAIT;
        let known = self.of_same_epoch(batch);
        known.is_some_and(|one| is_before(&one.batch, batch) && is_recent(one.last_seen))
            || self.overflowed_at.is_some_and(is_recent)
    }

    /// Whether to accept `batch` although the leader does not know its producer. Returns true once the leader has
    /// waited long enough for any earlier batch of that producer. See [`LeaderTerm::is_settled`].
    pub(crate) fn may_be_next(
        &self,
        batch: &BatchIdentity,
        is_settled: bool,
        now: Duration,
    ) -> bool {
        let wait = match is_settled || batch.is_transactional {
            true => SHORT_RETRY_WAIT,
            false => RETRY_WAIT,
        };
        let known = self.of_same_epoch(batch);
        known.is_some_and(|one| match is_before(&one.batch, batch) {
            true => now.saturating_sub(one.last_seen) > RETRY_WAIT,
            false => now.saturating_sub(one.first_seen) > wait,
        })
    }

    /// Whether `batch` was refused before, and is the earliest such batch of its producer.
    pub(super) fn is_resent(&self, batch: &BatchIdentity) -> bool {
        let known = self.of_same_epoch(batch);
        known.is_some_and(|one| one.batch.base_sequence == batch.base_sequence)
    }

    fn of_same_epoch(&self, batch: &BatchIdentity) -> Option<&MissingBatch> {
        let known = self.by_producer.get(&batch.producer_id);
        known.filter(|one| one.batch.producer_epoch == batch.producer_epoch)
    }
}

/// Whether batch `one` precedes batch `other` in their producer's sequence. Sequence numbers wrap around, so `one`
/// counts as earlier if it is behind `other` by less than half of the range of sequence numbers.
fn is_before(one: &BatchIdentity, other: &BatchIdentity) -> bool {
    let distance = other.base_sequence.0.wrapping_sub(one.base_sequence.0) & i32::MAX;
    distance > 0 && distance < i32::MAX / 2
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::{ProducerEpoch, Sequence};

    use super::*;

    const START: Duration = Duration::from_secs(1000);
    const SECOND: Duration = Duration::from_secs(1);
    const LATER: LeaderEpoch = LeaderEpoch(2);

    fn batch(id: i64, epoch: i16, base: i32) -> BatchIdentity {
        BatchIdentity {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(base),
            last_sequence: Sequence(base),
            is_transactional: false,
        }
    }

    #[test]
    fn only_later_batches_of_the_same_producer_and_epoch_wait() {
        let mut missing = MissingBatches::default();
        missing.refused(batch(1, 0, 5), START);
        assert!(missing.is_missing_before(&batch(1, 0, 6), START));
        for other in [
            batch(1, 0, 5),
            batch(1, 0, 4),
            batch(1, 1, 6),
            batch(2, 0, 6),
        ] {
            assert!(!missing.is_missing_before(&other, START));
        }
        missing.forget(&batch(1, 0, 5));
        assert!(!missing.is_missing_before(&batch(1, 0, 6), START));
    }

    #[test]
    fn a_batch_that_has_its_place_is_not_missing_any_more() {
        let mut missing = MissingBatches::default();
        missing.refused(batch(1, 0, 5), START);
        missing.appended(&batch(1, 0, 4));
        assert!(missing.is_missing_before(&batch(1, 0, 9), START));
        missing.appended(&batch(1, 0, 5));
        assert!(!missing.is_missing_before(&batch(1, 0, 9), START));
    }

    #[test]
    fn the_first_missing_batch_counts_also_across_the_wrap() {
        let mut missing = MissingBatches::default();
        missing.refused(batch(1, 0, i32::MAX), START);
        missing.refused(batch(1, 0, 0), START);
        assert!(missing.is_missing_before(&batch(1, 0, 0), START));
        assert!(!missing.is_missing_before(&batch(1, 0, i32::MAX), START));
    }

    #[test]
    fn patience_with_a_refused_batch_lasts_while_it_comes_again() {
        let mut missing = MissingBatches::default();
        missing.refused(batch(1, 0, 5), START);
        let later = START + RETRY_WAIT;
        missing.refused(batch(1, 0, 5), later);
        assert!(missing.is_missing_before(&batch(1, 0, 6), later + RETRY_WAIT));
        assert!(!missing.is_missing_before(&batch(1, 0, 6), later + RETRY_WAIT + SECOND));
    }

    #[test]
    fn patience_with_an_unknown_producer_counts_from_its_first_batch() {
        let mut missing = MissingBatches::default();
        assert!(!missing.may_be_next(&batch(1, 0, 9), false, START));
        missing.refused(batch(1, 0, 9), START);
        let late = START + RETRY_WAIT;
        missing.refused(batch(1, 0, 9), late);
        assert!(!missing.may_be_next(&batch(1, 0, 9), false, late));
        assert!(missing.may_be_next(&batch(1, 0, 9), false, late + SECOND));
        assert!(
            !missing.may_be_next(&batch(1, 0, 10), false, late + SECOND),
            "it would overtake the one that was seen before it"
        );
    }

    /// A producer keeps its sequence numbers when its topic is deleted and recreated.
    #[test]
    fn a_settled_leader_has_nobody_to_wait_long_for() {
        let mut missing = MissingBatches::default();
        missing.refused(batch(1, 0, 9), START);
        let soon = START + SHORT_RETRY_WAIT + SECOND;
        assert!(missing.may_be_next(&batch(1, 0, 9), true, soon));
        assert!(!missing.may_be_next(&batch(1, 0, 9), false, soon));
        assert!(!missing.may_be_next(&batch(1, 0, 10), true, soon));
    }

    #[test]
    fn the_long_wait_counts_from_the_election() {
        assert!(LeaderTerm::default().is_settled(FIRST_EPOCH, START));
        assert!(LeaderTerm::begun(LATER, START, true).is_settled(LATER, START));
        let mut leader_term = LeaderTerm::begun(LATER, START, false);
        assert!(!leader_term.is_settled(LATER, START + RETRY_WAIT));
        assert!(leader_term.is_settled(LATER, START + RETRY_WAIT + SECOND));
        assert!(!leader_term.is_settled(LeaderEpoch(3), START + RETRY_WAIT + SECOND));
        leader_term.committed(LATER, 86_400_000);
        assert!(!leader_term.is_settled(LATER, START));
        leader_term.committed(LATER, 2 * 86_400_000);
        assert!(leader_term.is_settled(LATER, START));
    }

    #[test]
    fn the_tables_of_a_node_share_a_budget_and_an_untracked_gap_is_retriable() {
        let account = crate::partition::budget::StateBudgets::new(100 << 10, 0).account();
        let mut tables = [(); 2].map(|()| MissingBatches::charged_to(account.refused_batches()));
        for table in &mut tables {
            (0..500).for_each(|id| table.refused(batch(id, 0, 5), START));
        }
        let counts = tables.each_ref().map(|table| table.by_producer.len());
        assert_eq!(counts, [100, PRODUCERS_MIN]);
        assert!(tables[1].is_missing_before(&batch(499, 0, 6), START));
        let later = START + EVICT_AFTER + SECOND;
        assert!(!tables[1].is_missing_before(&batch(499, 0, 6), later));
        tables[0].forget_stale(later);
        assert!(tables[0].by_producer.is_empty() && tables[1].charge.has_room());
    }

    #[test]
    fn a_crowd_of_producers_gets_its_turns() {
        let mut missing = MissingBatches::default();
        let crowd = i64::try_from(PRODUCERS_MAX).unwrap() + 1000;
        let ask = |missing: &mut MissingBatches, id, now| {
            let batch = batch(id, 0, 9);
            let may = missing.may_be_next(&batch, false, now);
            match may {
                true => missing.forget(&batch),
                false => missing.refused(batch, now),
            }
            may
        };
        for id in 0..crowd {
            assert!(!ask(&mut missing, id, START));
        }
        assert_eq!(missing.by_producer.len(), PRODUCERS_MAX);
        let later = START + RETRY_WAIT + SECOND;
        for id in 0..1000 {
            assert!(ask(&mut missing, id, later), "{id} has waited");
        }
        // The producers that arrived last can now be tracked.
        assert!(!ask(&mut missing, crowd - 1, later));
        assert!(ask(&mut missing, crowd - 1, later + RETRY_WAIT * 2));
        // A producer that never retried is eventually evicted.
        for id in crowd..crowd + 1000 {
            ask(&mut missing, id, START + EVICT_AFTER + RETRY_WAIT);
        }
        assert!(missing.by_producer.contains_key(&ProducerId(crowd + 999)));
        assert_eq!(missing.by_producer.len(), missing.by_time.len());
    }
}
