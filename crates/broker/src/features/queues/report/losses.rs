//! Remembers which queues have recently lost records, so that `floe doctor` can name them.
//!
//! Invariant: at most [`NAMED_MAX`] pairs of queue and topic are kept. The metrics count the losses of all others too.

use floe_metadata::State;
use floe_model::{GroupName, TopicName};
use floe_queue::Now;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::NAMED_MAX;

const SHOWN_MS: i64 = 3_600_000;

/// What one queue has lost in one topic, without an hour's pause.
#[derive(Clone)]
pub(super) struct Loss {
    pub(super) group: GroupName,
    pub(super) topic: TopicName,
    pub(super) count: u64,
    /// By the monotonic clock.
    shown_until_ms: i64,
}

/// The losses that have one cause.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) total: Counter,
    /// The newest is first.
    recent: Mutex<Vec<Loss>>,
}

impl Losses {
    /// Counts lost records. The sum of a queue and a topic grows until they have lost nothing for `SHOWN_MS`.
    pub(super) fn note(&self, group: &GroupName, topic: &TopicName, count: u64, now: Now) {
        self.total.inc_by(count);

        let mut recent = self.recent.lock();
        recent.retain(|loss| now.monotonic_ms < loss.shown_until_ms);
        let known = recent
            .iter()
            .position(|loss| loss.group == *group && loss.topic == *topic);
        let earlier = known.map_or(0, |index| recent.remove(index).count);

        let loss = Loss {
            group: group.clone(),
            topic: topic.clone(),
            count: earlier.saturating_add(count),
            shown_until_ms: now.monotonic_ms + SHOWN_MS,
        };
        recent.insert(0, loss);
        recent.truncate(NAMED_MAX);
    }

    /// The recent losses of the queues that still exist.
    pub(super) fn recent(&self, state: &State, now: Now) -> Vec<Loss> {
        let mut recent = self.recent.lock().clone();
        recent.retain(|loss| {
            now.monotonic_ms < loss.shown_until_ms && state.is_share_group(&loss.group)
        });
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_add_up_within_an_hour_and_only_the_newest_are_named() {
        let losses = Losses::default();
        let topic = TopicName::new("emails").unwrap();
        let note = |queue: usize, monotonic_ms| {
            let group = GroupName::new(format!("queue-{queue}")).unwrap();
            losses.note(
                &group,
                &topic,
                2,
                Now {
                    monotonic_ms,
                    wall_ms: 0,
                },
            );
            Vec::from_iter(losses.recent.lock().iter().map(|it| it.count))
        };

        assert_eq!(note(0, 0), [2]);
        assert_eq!(note(1, 0), [2, 2]);
        assert_eq!(note(0, 0), [4, 2]);
        assert_eq!(note(0, SHOWN_MS), [2]);

        for queue in 1..=96 {
            assert!(note(queue, SHOWN_MS).len() <= NAMED_MAX);
        }
        assert_eq!(losses.total.get(), 200);
    }
}
