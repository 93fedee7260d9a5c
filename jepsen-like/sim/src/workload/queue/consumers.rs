//! The consumers of the queues, which accept, release, reject, stall and disappear.
//!
//! Only a Kafka consumer knows when its fetch began, and never fetches while it holds records.

use std::time::Duration;

use floe_client::{Client, TopicId};
use floe_env::{Env, Rng};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AcknowledgementBatch, ShareAcknowledgeRequest, ShareFetchRequest, SharePartition, ShareTopic,
};
use futures::future::join_all;

use super::model::Decision;
use super::{LOCK, PARTITIONS, QueueRun, shortest_backoff};
use crate::book::now;
use crate::signals::{Phase, Progress};
use crate::workload::RETRY;
use crate::workload::kafka::wire::{TIMEOUT, Wire};

const VERSION: i16 = 2;
/// Long enough to span a failover.
const LONG_DELAY: Duration = Duration::from_secs(3);

/// A share session with the leader of one partition.
pub(super) struct Session<'a> {
    wire: Wire<'a>,
    env: &'a Env,
    group: &'static str,
    key: (TopicId, u32),
    member: String,
    epoch: i32,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        run: &QueueRun<'_>,
        env: &'a Env,
        group: &'static str,
        partition: u32,
    ) -> Self {
        let member = format!("m{}", env.rng.below(u64::MAX));
        Self {
            wire: Wire::new(env, run.workload.nodes),
            env,
            group,
            key: (run.topic_id, partition),
            member,
            epoch: 0,
        }
    }

    /// Continues as another member. The old one's connection stays open unless it has failed.
    async fn restart(&mut self) {
        self.wire.is_not_leader(self.key.1, None);
        (self.member, self.epoch) = (format!("m{}", self.env.rng.below(u64::MAX)), 0);
        tokio::time::sleep(RETRY).await;
    }

    fn topics(&self, acknowledgement_batches: Vec<AcknowledgementBatch>) -> Vec<ShareTopic> {
        let partitions = vec![SharePartition {
            partition_index: self.key.1.cast_signed(),
            acknowledgement_batches,
        }];
        vec![ShareTopic {
            topic_id: self.key.0,
            partitions,
        }]
    }

    /// Returns the offsets that were locked, with their delivery counts, or `None` after an error.
    pub(super) async fn fetch(
        &mut self,
        run: &QueueRun<'_>,
        wait: Duration,
    ) -> Option<Vec<(i64, u16)>> {
        let request = ShareFetchRequest {
            group_id: Some(self.group.to_owned()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(0),
            max_records: 1 + i32::try_from(self.env.rng.below(4)).unwrap_or(0),
            share_acquire_mode: self.env.rng.chance(0.5).into(),
            topics: self.topics(Vec::new()),
            ..ShareFetchRequest::default()
        };
        let (began, mut locked) = (now(), None);
        if let Some(node) = self.wire.leader(run.topic, self.key.1).await
            && let Ok(response) = self
                .wire
                .call(node, VERSION, &request, wait + TIMEOUT)
                .await
            && let parts = response.responses.iter().flat_map(|it| &it.partitions)
            && parts
                .clone()
                .map(|it| it.error_code)
                .chain([response.error_code])
                .all(|it| it == KafkaError::NONE)
        {
            let ranges = parts.flat_map(|it| &it.acquired_records);
            locked = Some(Vec::from_iter(ranges.flat_map(|it| {
                (it.first_offset..=it.last_offset)
                    .map(|offset| (offset, it.delivery_count.cast_unsigned()))
            })));
        }
        for &(offset, count) in locked.iter().flatten() {
            run.delivered((self.group, (self.key.1, offset)), count, Some(began));
        }
        match locked {
            Some(_) => self.epoch += 1,
            None => self.restart().await,
        }
        locked
    }

    pub(super) async fn acknowledge(
        &mut self,
        run: &QueueRun<'_>,
        locked: &[(i64, u16)],
        received_at: Duration,
    ) {
        let (mut batches, mut sent, sent_at) = (Vec::new(), Vec::new(), now());
        for &(offset, count) in locked {
            let (item, decision) = (
                (self.group, (self.key.1, offset)),
                run.decide(&self.env.rng, shortest_backoff(self.group)),
            );
            let kind = match decision {
                Decision::Accept => 1,
                Decision::Release(_) => 2,
                Decision::Reject => 3,
            };
            batches.push(AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind],
            });
            sent.push((
                item,
                (decision, count),
                run.model
                    .borrow_mut()
                    .decided(item, decision, received_at, sent_at),
            ));
        }
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.to_owned()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            topics: self.topics(batches),
            ..ShareAcknowledgeRequest::default()
        };
        if let Some(node) = self.wire.leader(run.topic, self.key.1).await
            && let Ok(response) = self.wire.call(node, VERSION, &request, TIMEOUT).await
            && response
                .responses
                .iter()
                .flat_map(|it| &it.partitions)
                .map(|it| it.error_code)
                .eq([KafkaError::NONE])
        {
            self.epoch += 1;
            let progress = Progress::Acknowledgement(self.group, self.key.1);
            run.workload.signals.made(progress);
            for (item, decision, was_taken) in sent {
                run.model
                    .borrow_mut()
                    .confirmed(item, decision, was_taken, sent_at, now());
            }
        } else {
            self.restart().await;
        }
    }
}

impl QueueRun<'_> {
    fn is_calm(&self) -> bool {
        self.workload.signals.phase() >= Phase::Converge
    }

    fn decide(&self, rng: &Rng, backoff: Duration) -> Decision {
        match rng.below(10) {
            _ if self.is_calm() => Decision::Accept,
            0 => Decision::Reject,
            // A leader whose wall clock is ahead shortens a backoff that it takes over.
            1..=3 if self.workload.has_skew => Decision::Release(Duration::ZERO),
            1..=3 => Decision::Release(backoff.mul_f64(0.9)),
            _ => Decision::Accept,
        }
    }

    async fn work(&self, rng: &Rng) {
        if !self.is_calm() {
            let longest = if rng.chance(0.15) { LOCK * 2 } else { RETRY };
            tokio::time::sleep(rng.jitter(Duration::ZERO, longest)).await;
        }
    }

    /// Runs all consumers of a queue, until the future is dropped.
    pub(super) async fn consume(&self, client: &Client, env: &Env, group: &'static str) {
        let kafka = (0..=PARTITIONS).map(|nth| self.consume_as_kafka(env, group, nth % PARTITIONS));
        tokio::join!(
            join_all(kafka),
            self.consume_natively(client, &env.rng, group),
            self.hang(env, group)
        );
    }

    async fn consume_as_kafka(&self, env: &Env, group: &'static str, partition: u32) {
        let mut session = Session::new(self, env, group, partition);
        loop {
            let locked = session.fetch(self, LOCK / 2).await.unwrap_or_default();
            let received_at = now();
            if locked.is_empty() {
                continue;
            }
            self.work(&env.rng).await;
            match !self.is_calm() && env.rng.chance(0.05) {
                true => session = Session::new(self, env, group, partition),
                false => session.acknowledge(self, &locked, received_at).await,
            }
        }
    }

    /// Takes records, and then keeps its connection without ever acknowledging them.
    async fn hang(&self, env: &Env, group: &'static str) {
        self.workload.signals.until(Phase::Converge).await;
        let mut session = Session::new(self, env, group, PARTITIONS - 1);
        while session
            .fetch(self, LOCK)
            .await
            .is_none_or(|locked| locked.is_empty())
        {}
        std::future::pending().await
    }

    async fn consume_natively(&self, client: &Client, rng: &Rng, group: &'static str) {
        loop {
            tokio::time::sleep(RETRY).await;
            let Ok(mut jobs) = client
                .queue(group)
                .topics([self.topic])
                .in_flight(1)
                .build()
                .await
            else {
                continue;
            };
            while let Ok(Some(job)) = jobs.try_next().await {
                let (item, count) = (
                    (group, (job.message().partition.0, job.message().offset.0)),
                    job.deliveries(),
                );
                self.delivered(item, count, None);
                self.model.borrow_mut().set_running(item, true);
                self.work(rng).await;
                if !self.is_calm() && rng.chance(0.02) {
                    break;
                }
                let (decision, sent_at) = (self.decide(rng, LONG_DELAY), now());
                self.model
                    .borrow_mut()
                    .decided(item, decision, sent_at, sent_at);
                let outcome = match decision {
                    Decision::Accept => job.ack().await,
                    Decision::Reject => job.reject("bad").await,
                    Decision::Release(_) => job.retry_after(LONG_DELAY).await,
                };
                self.model.borrow_mut().set_running(item, false);
                if outcome.is_ok() {
                    self.model.borrow_mut().confirmed(
                        item,
                        (decision, count),
                        false,
                        sent_at,
                        now(),
                    );
                }
            }
        }
    }
}
