//! The Kafka clients that are idle for days: a transactional producer of each protocol version, and a group member.
//!
//! The producer of version 1 keeps its sequence numbers across transactions, as an idempotent producer does.

use std::time::Duration;

use floe_env::Env;
use floe_jepsen::Stage;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ConsumerGroupHeartbeatRequest, DescribeProducersRequest, DescribeProducersResponse,
    DescribeProducersTopic,
};

use super::router::{Router, Target};
use super::session::{Instance, Session};
use super::{Place, TransactionVersion};
use crate::workload::Workload;
use crate::workload::days::{Checked, DAY, KEPT, OFFSETS_GROUP, TOPIC, expect, promptly};

const PLACE: Place = (TOPIC, 0);
const GROUP: &str = "days-kafka";
const NO_RESPONSE: &str = "no definite response";

/// The clients with their state from the last burst.
pub struct IdleClients<'a> {
    producers: Vec<(Session<'a>, Instance)>,
    router: Router<'a>,
    member_epoch: i32,
}

impl<'a> IdleClients<'a> {
    /// Initializes the producers.
    pub async fn start(workload: &'a Workload, env: &'a Env) -> Checked<Self> {
        let mut producers = Vec::new();
        for (id, version) in [
            ("days-1", TransactionVersion::One),
            ("days-2", TransactionVersion::Two),
        ] {
            let (router, group) = (Router::new(env, workload), OFFSETS_GROUP);
            let mut session = Session {
                router,
                id,
                group,
                version,
            };
            let instance = session.start().await.ok_or("InitProducerId failed")?;
            producers.push((session, instance));
        }
        Ok(Self {
            producers,
            router: Router::new(env, workload),
            member_epoch: 0,
        })
    }

    /// Uses every client after a pause of `idle`, which is zero at first.
    pub async fn burst(&mut self, idle: Duration) -> Checked {
        if !idle.is_zero() {
            let count = promptly("DescribeProducers", self.count_producers()).await?;
            expect(
                "only the hourly producer is left",
                &(count == 1),
                &(idle > DAY),
            )?;
            let error = promptly("a late heartbeat", self.heartbeat(self.member_epoch)).await?;
            expect("a late heartbeat", &error, &KafkaError::UNKNOWN_MEMBER_ID)?;
        }
        let error = promptly("joining", self.heartbeat(0)).await?;
        expect("joining", &error, &KafkaError::NONE)?;
        for (session, instance) in &mut self.producers {
            if idle > KEPT {
                promptly(session.id, register_again(session, instance)).await?;
            }
            promptly(session.id, transact(session, instance)).await?;
        }
        Ok(())
    }

    async fn count_producers(&mut self) -> Checked<usize> {
        let request = DescribeProducersRequest {
            topics: vec![DescribeProducersTopic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![0],
            }],
        };
        let outcome = |response: &DescribeProducersResponse| {
            let partition = response.topics.first()?.partitions.first()?;
            Some((partition.error_code, partition.active_producers.len()))
        };
        let response = self.router.call(Target::Leader(PLACE), 0, &request, |it| {
            Some(outcome(it)?.0)
        });
        Ok(response
            .await
            .as_ref()
            .and_then(outcome)
            .ok_or(NO_RESPONSE)?
            .1)
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Checked<KafkaError> {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: "idle".to_owned(),
            member_epoch,
            rebalance_timeout_ms: 3_000,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let response = self
            .router
            .call(Target::Group(GROUP), 1, &request, |it| Some(it.error_code));
        let response = response.await.ok_or(NO_RESPONSE)?;
        self.member_epoch = response.member_epoch;
        Ok(response.error_code)
    }
}

/// Expects Kafka's error for an expired transactional id, and recovers from it as a client does (KIP-360).
async fn register_again(session: &mut Session<'_>, instance: &mut Instance) -> Checked {
    let abort = session.end_request(instance, false);
    let error = session
        .send_end(&abort)
        .await
        .ok_or(NO_RESPONSE)?
        .error_code;
    expect(
        "an expired id",
        &error,
        &KafkaError::INVALID_PRODUCER_ID_MAPPING,
    )?;
    *instance = session.bump(instance).await.ok_or("InitProducerId")?;
    Ok(())
}

async fn transact(session: &mut Session<'_>, instance: &mut Instance) -> Checked {
    let offset = session.send(instance, PLACE, &[0]).await.ok_or("Produce")?;
    session
        .stage(instance, PLACE, offset)
        .await
        .ok_or("TxnOffsetCommit")?;
    let commit = session.end_request(instance, true);
    expect("EndTxn", &session.end(instance, &commit).await, &Stage::Ok)
}
