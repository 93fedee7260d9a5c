//! Checks the sequencer's invariants after each change, in debug builds only.
//!
//! Invariant: a check looks at a bounded number of batches and producers, so that a long queue does not slow a test down.

use floe_model::{ProducerId, Sequence};
use floe_rpc::Pace;

use super::{BatchId, Sequencer};
use crate::partition::producer::{BatchIdentity, advance};

/// How many items of a collection one check looks at.
const SAMPLE: usize = 8;

impl Sequencer {
    /// Panics in a debug build if the sequencer's state is inconsistent.
    #[inline]
    pub(super) fn check_invariants(&self) {
        if cfg!(debug_assertions) {
            self.check_flow_control();
            self.check_queue();
            self.check_producers();
        }
    }

    fn check_flow_control(&self) {
        assert!(
            self.entries_in_flight <= Pace::DEPTH_MAX,
            "{} entries are in flight",
            self.entries_in_flight
        );
        assert!(
            self.queue.is_empty() || !(self.closed || self.paused),
            "{} batches could overtake a failed one in {:?}",
            self.queue.len(),
            self.epoch
        );
    }

    fn check_queue(&self) {
        let mut previous_id = None;
        let mut sampled_bytes = 0;
        for (id, batch) in self.queue.iter().take(SAMPLE) {
            assert!(
                previous_id < Some(*id),
                "batch {id} is queued behind batch {previous_id:?}"
            );
            assert!(
                self.accepted.contains_key(id),
                "batch {id} is queued, but already has an outcome"
            );
            previous_id = Some(*id);
            sampled_bytes += batch.size_bytes();
        }

        if self.queue.len() <= SAMPLE {
            assert_eq!(
                self.queued_bytes, sampled_bytes,
                "the size of the queue is miscounted"
            );
        }
    }

    fn check_producers(&self) {
        // Batches with an unknown outcome stay listed until the next epoch begins.
        if self.closed {
            return;
        }

        for (&producer, marker) in self.markers.iter().take(SAMPLE) {
            self.check_is_pending(producer, marker.id);
        }

        for (&producer, batches) in self.unapplied.iter().take(SAMPLE) {
            assert!(
                !batches.is_empty(),
                "producer {producer} is listed without a batch"
            );

            let mut successor = None;
            for batch in batches.iter().rev().take(SAMPLE) {
                self.check_is_pending(producer, batch.id);

                // A refusal leaves a gap until the entries after it have failed too.
                if let Some(successor) = successor
                    && !self.paused
                {
                    check_continues(&batch.identity, successor);
                }
                successor = Some(&batch.identity);
            }
        }
    }

    fn check_is_pending(&self, producer: ProducerId, id: BatchId) {
        let owner = self.accepted.get(&id).and_then(|batch| batch.producer);
        assert_eq!(
            owner,
            Some(producer),
            "batch {id} is not a pending batch of its producer"
        );
    }
}

/// Checks that `later` has the next sequence number, or begins a newer epoch of the producer.
fn check_continues(earlier: &BatchIdentity, later: &BatchIdentity) {
    let continues = if later.producer_epoch == earlier.producer_epoch {
        later.base_sequence == advance(earlier.last_sequence, 1)
    } else {
        later.producer_epoch > earlier.producer_epoch && later.base_sequence == Sequence(0)
    };

    assert!(continues, "{later:?} does not continue {earlier:?}");
}
