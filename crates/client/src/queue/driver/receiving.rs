//! Turns the response to a fetch into locks and into records that wait for the application.
//!
//! Invariant: only the records that the leader has locked are kept, although their batches may contain others.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, TopicId, TopicName};
use floe_rpc::{JobOutcome, PartitionKey, QueuePart};

use super::{Driver, TICK, UNSEEN_FOR_MAX};
use crate::consumer::records_of;
use crate::error::Cause;
use crate::queue::calls::Fetched;
use crate::queue::job::Unseen;
use crate::queue::locks::{Grant, RecordId};
use crate::{Error, Message};

impl Driver {
    pub(super) fn receive(&mut self, fetched: Fetched, now: Duration) {
        let Fetched { grant, records } = fetched;
        let records = match records {
            Ok(records) => records,
            Err(error) => {
                self.note_error(error);
                self.fetches.ended(&grant.addr, 0, now + TICK);
                return;
            }
        };

        let lock_duration = Duration::from_millis(records.lock_ms.into());
        self.locks.set_lock_duration(lock_duration);
        self.unseen_for = UNSEEN_FOR_MAX.min(lock_duration / 3);

        let count_before = self.locks.undecided();
        let mut pause = Duration::ZERO;
        for (key, part) in records.parts {
            match part {
                Ok(part) => self.receive_partition(key, part, &grant, now),
                Err(failure) => {
                    let layouts = &self.client.core.layouts;
                    let has_new_leader = failure
                        .leader
                        .as_ref()
                        .is_some_and(|hint| layouts.learn(key, hint));
                    if !has_new_leader {
                        self.note_error(Error::refused(&failure, None));
                        pause = TICK;
                    }
                }
            }
        }

        // One partition's error must not slow down a leader that has records in others.
        let count = self.locks.undecided() - count_before;
        let paused_until = if count == 0 { now + pause } else { now };
        self.fetches.ended(&grant.addr, count, paused_until);
    }

    fn receive_partition(
        &mut self,
        key: PartitionKey,
        part: QueuePart,
        grant: &Grant,
        now: Duration,
    ) {
        let Some(topic) = self.topic_name(key.topic_id) else {
            return;
        };

        for batch in part.batches {
            let decoded = batch
                .into_batch()
                .and_then(|batch| Ok((batch.leader_epoch(), records_of(&batch)?)));
            let (leader_epoch, records) = match decoded {
                Ok(decoded) => decoded,
                // The locks of these records expire, so they become dead letters in the end.
                Err(source) => {
                    let offset = part
                        .locked
                        .first()
                        .map_or(Offset::ZERO, |(offsets, _)| offsets.start);
                    let error = Error::from(Cause::Corrupt { offset, source });
                    self.failure = Some(error.in_partition(&topic, key.partition));
                    continue;
                }
            };

            for record in records.into_iter().flatten() {
                let offset = record.offset;
                let Some(deliveries) = delivery_count(&part.locked, offset) else {
                    continue;
                };
                let record_id = RecordId { key, offset };
                let Some((id, lost)) = self.locks.fetched(record_id, deliveries, grant, now) else {
                    // The record already has a job.
                    continue;
                };

                let message = Message {
                    topic: Arc::clone(&topic),
                    partition: key.partition,
                    offset,
                    leader_epoch,
                    timestamp_ms: record.timestamp_ms,
                    key: record.key,
                    value: record.value,
                    headers: Vec::new(),
                };
                self.enqueue(Unseen {
                    id,
                    message,
                    headers: record.headers,
                    deliveries,
                    fetched_at: now,
                    lost,
                });
            }
        }
    }

    /// Finds one of the consumer's topics in the cached metadata.
    fn topic_name(&self, topic_id: TopicId) -> Option<Arc<TopicName>> {
        let layout = self
            .topics
            .iter()
            .filter_map(|topic| self.client.core.layouts.topic(topic))
            .find(|layout| layout.topic_id == topic_id)?;
        Some(Arc::new(layout.topic.clone()))
    }

    fn enqueue(&mut self, record: Unseen) {
        if !self.isolation.applies_to(record.deliveries) {
            self.unseen.push_back(record);
        } else if self.is_isolating() {
            // Only one last delivery can run alone, so another consumer should take this one.
            self.locks
                .finish(record.id, JobOutcome::Return, None, record.fetched_at);
        } else {
            self.last_delivery = Some(record);
        }
    }
}

/// The number of a record's delivery, if it is in one of the ascending ranges that the leader has locked.
fn delivery_count(locked: &[(Range<Offset>, u16)], offset: Offset) -> Option<u16> {
    let index = locked.partition_point(|(offsets, _)| offsets.end <= offset);
    let (offsets, deliveries) = locked.get(index)?;

    if offsets.contains(&offset) {
        Some(*deliveries)
    } else {
        None
    }
}
