//! Decides which producers a partition may forget before they expire.
//!
//! A forgotten producer's retry would be appended again, so only long silence may count as idleness, and never a jump
//! of a wall clock. Each replica therefore notes by its monotonic clock when it had reached which point of the log. The
//! leader then replicates a command that names a point which is old enough.
//!
//! Invariants:
//! - A producer with an open transaction is never evicted.
//! - A new leader evicts nothing until producers that were cut off by the election have had time to retry.

use std::collections::VecDeque;
use std::time::Duration;

use floe_model::{NodeId, Offset};

use super::budget::Room;
use super::control::{Control, LogPoint};
use super::missing::RETRY_WAIT;
use super::producer::IDLE_STEP_MAX_MS;
use super::{Partition, PartitionState};

/// A producer that has been idle for this much log time is evicted even if the node has only just started. One jump of
/// the clock adds at most half as much.
const LONG_IDLE_MS: i64 = 2 * IDLE_STEP_MAX_MS;

/// When a replica had reached which points of its log.
#[derive(Default)]
pub(crate) struct LogHistory {
    /// Ascending. Only the first point can be older than the idle time.
    points: VecDeque<(Duration, LogPoint)>,
}

impl LogHistory {
    fn note(&mut self, state: &PartitionState, now: Duration, idle: Duration) {
        let point = LogPoint {
            log_time_ms: state.log_time_ms,
            next_offset: state.next_offset,
        };
        if self.points.back().is_none_or(|(_, last)| *last != point) {
            self.points.push_back((now, point));
        }
        while self.points.get(1).is_some_and(|(at, _)| *at + idle <= now) {
            self.points.pop_front();
        }
    }

    /// The point for a command that would have an effect on `state`.
    fn eviction(&self, state: &PartitionState, now: Duration, idle: Duration) -> Option<LogPoint> {
        let mut points = self.points.iter().rev();
        let observed = points.find(|(at, _)| *at + idle <= now).map(|(_, at)| *at);
        let long_ago_ms = state.log_time_ms.saturating_sub(LONG_IDLE_MS);
        let long_ago = LogPoint {
            // Rounded to a minute, so that a busy partition needs at most one such command per minute.
            log_time_ms: long_ago_ms - long_ago_ms.rem_euclid(60_000),
            next_offset: Offset(-1),
        };
        let has_effect = |point: &LogPoint| {
            // If log time stands still, the command's effect is to advance it, so that a later one can evict.
            let is_stuck = state.log_time_ms == point.log_time_ms;
            let mut idle = state.idle_producers(match is_stuck {
                true => i64::MAX,
                false => state.idle_before_ms(*point),
            });
            idle.next().is_some()
        };
        observed.into_iter().chain([long_ago]).find(has_effect)
    }
}

impl Partition {
    /// Notes the replica's progress in `history`, and returns whether the replica has producers.
    pub(crate) fn note_progress(&self, history: &mut LogHistory, idle: Duration) -> bool {
        let state = self.state.lock();
        history.note(&state, self.env.clock.now(), idle);
        state.producers.len() > 0
    }

    /// The command that evicts the producers which have been silent for `idle`, if this replica leads and one of the
    /// replicas' nodes needs the memory.
    pub(crate) fn eviction(&self, history: &LogHistory, idle: Duration) -> Option<Control> {
        let (epoch, now) = (self.serving_epoch().ok()?, self.env.clock.now());
        let served = self.sequencer.lock().leader_term.served(epoch, now);
        if served < RETRY_WAIT.min(idle) || !self.room().wants_eviction {
            return None;
        }
        let point = history.eviction(&self.state.lock(), now, idle);
        point.map(Control::ForgetProducers)
    }

    /// How far the budgets of the replicas' nodes let the partition's state grow.
    pub(super) fn room(&self) -> Room {
        self.account.room(|| -> Vec<NodeId> {
            let members = self.raft.members().into_iter();
            members.map(|member| member.replica.node_id).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use floe_model::TransactionOutcome::Commit;
    use floe_record::{EntryBody, marker_batch};

    use super::*;
    use crate::partition::transactions::tests::{apply, batch, marker};

    const MINUTE: Duration = Duration::from_secs(60);
    const IDLE: Duration = Duration::from_secs(15 * 60);

    /// A leader that notes its progress and evicts once a minute.
    #[derive(Default)]
    struct Leader {
        state: PartitionState,
        history: LogHistory,
        now: Duration,
        clock_offset_ms: i64,
        commands: usize,
    }

    impl Leader {
        fn apply(&mut self, body: EntryBody) {
            let wall_ms = 1_800_000_000_000 + self.now.as_millis() as i64 + self.clock_offset_ms;
            apply(&mut self.state, wall_ms, body);
        }

        fn write(&mut self, id: i64, is_transactional: bool) {
            self.apply(EntryBody::Data(vec![batch(id, 0, 0, is_transactional)]));
        }

        /// Lets minutes pass, in each of which the producers in `active` write.
        fn pass(&mut self, minutes: u32, active: &[i64]) {
            for _ in 0..minutes {
                self.history.note(&self.state, self.now, IDLE);
                self.now += MINUTE;
                active.iter().for_each(|id| self.write(*id, false));
                if let Some(point) = self.history.eviction(&self.state, self.now, IDLE) {
                    self.apply(EntryBody::Control(Control::ForgetProducers(point).encode()));
                    self.commands += 1;
                }
            }
            assert!(self.history.points.len() <= 16);
        }

        fn known(&self) -> Vec<i64> {
            self.state.producers.iter().map(|(id, _)| id.0).collect()
        }
    }

    #[test]
    fn only_producers_that_were_silent_for_the_idle_time_are_evicted() {
        let mut leader = Leader::default();
        leader.write(1, false);
        leader.write(2, true);
        leader.write(3, true);
        leader.pass(14, &[4]);
        leader.apply(EntryBody::Data(vec![marker_batch(
            &marker(3, 0, 1, Commit),
            0,
        )]));
        assert_eq!(leader.known(), [1, 2, 3, 4]);
        leader.pass(2, &[4]);
        assert_eq!(leader.known(), [2, 3, 4]);
        leader.pass(60, &[4]);
        assert_eq!(leader.known(), [2, 4], "2 has an open transaction");
        let ended = leader
            .state
            .transactions
            .coordinator_epoch(floe_model::ProducerId(3));
        assert_eq!((ended, leader.commands), (None, 2));
    }

    #[test]
    fn an_idle_partition_releases_all_producers_with_one_command() {
        let mut leader = Leader::default();
        leader.write(1, false);
        leader.pass(14, &[]);
        assert_eq!(leader.known(), [1]);
        leader.pass(7 * 24 * 60, &[]);
        assert_eq!((leader.known().len(), leader.commands), (0, 1));
    }

    #[test]
    fn a_write_between_the_decision_and_the_command_keeps_its_producer() {
        let mut leader = Leader::default();
        leader.write(1, false);
        leader.pass(1, &[]);
        let point = leader.history.eviction(&leader.state, IDLE, IDLE).unwrap();
        leader.write(1, false);
        leader.apply(EntryBody::Control(Control::ForgetProducers(point).encode()));
        assert_eq!(leader.known(), [1]);
    }

    #[test]
    fn a_clock_that_jumps_ahead_and_back_neither_hastens_nor_prevents_eviction() {
        let mut leader = Leader::default();
        leader.write(1, false);
        leader.clock_offset_ms = 30 * 86_400_000;
        leader.pass(14, &[2]);
        assert_eq!(leader.known(), [1, 2]);
        // Log time now stands still for a month.
        leader.clock_offset_ms = 0;
        leader.write(3, false);
        leader.pass(14, &[2]);
        assert!(leader.known().contains(&3));
        leader.pass(20, &[2]);
        assert_eq!(leader.known(), [2]);
    }

    #[test]
    fn a_node_that_has_just_started_evicts_the_producers_of_hours_ago() {
        let mut leader = Leader::default();
        for id in 0..5 {
            leader.write(id, false);
            leader.now += 50 * MINUTE;
        }
        leader.pass(1, &[]);
        assert_eq!(leader.known(), [2, 3, 4]);
    }
}
