//! A transactional producer for one partition, and readers of that partition.

use std::time::Duration;

use bytes::Bytes;
use floe_broker::Broker;
use floe_broker::api::{
    Error, Fetch, Isolation, PartitionRead, Produce, ProducePart, ProduceTransaction,
    TransactionalProducer,
};
use floe_model::{Acks, Offset, ProducerIdentity, Sequence, TransactionOutcome, TransactionalId};
use floe_record::{BatchBuilder, Compression, Limits, Record, records};
use floe_rpc::PartitionKey;

use crate::harness::{Cluster, PATIENCE, eventually, fetch_request, send_produce};
use crate::retention::now_ms;

/// No transaction times out during a test.
const TIMEOUT_MS: i64 = 600_000;

/// A batch of `KEY=VALUE` records. The key ends at the first `=`, and the value is the whole text.
pub(super) fn keyed(texts: &[&str]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    for text in texts {
        builder.push(&Record {
            timestamp_ms: now_ms(),
            key: text
                .split('=')
                .next()
                .map(|key| Bytes::from(key.to_owned())),
            value: Some(Bytes::from((*text).to_owned())),
            headers: Vec::new(),
        });
    }
    builder
}

/// Asks the nodes in turn until one of them succeeds.
pub(super) async fn on_any<T>(
    cluster: &Cluster,
    ask: impl AsyncFn(Broker) -> Result<T, Error>,
) -> T {
    let mut last = None;
    let asking = async {
        loop {
            for broker in cluster.brokers() {
                match ask(broker).await {
                    Ok(answer) => return answer,
                    Err(error) => last = Some(error),
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let answer = tokio::time::timeout(PATIENCE, asking).await;
    answer.unwrap_or_else(|_| panic!("no node succeeded; the last error was {last:?}"))
}

/// A producer that gets a new epoch for each transaction.
#[derive(Clone)]
pub(super) struct Writer {
    producer: TransactionalProducer,
    key: PartitionKey,
    sequence: i32,
}

impl Writer {
    pub(super) async fn init(cluster: &Cluster, id: &str, key: PartitionKey) -> Self {
        Self::with_timeout(cluster, id, key, TIMEOUT_MS).await
    }

    pub(super) async fn with_timeout(
        cluster: &Cluster,
        id: &str,
        key: PartitionKey,
        timeout_ms: i64,
    ) -> Self {
        let transactional_id = TransactionalId::new(id).unwrap();
        let identity = on_any(cluster, async |broker: Broker| {
            broker
                .init_transactions(transactional_id.clone(), timeout_ms, None)
                .await
        })
        .await;
        let producer = TransactionalProducer {
            transactional_id,
            identity,
        };
        Self {
            producer,
            key,
            sequence: 0,
        }
    }

    pub(super) fn identity(&self) -> ProducerIdentity {
        self.producer.identity
    }

    pub(super) fn batch(&self, sequence: i32, texts: &[&str]) -> Bytes {
        let (mut builder, identity) = (keyed(texts), self.identity());
        builder.producer(
            identity.producer_id,
            identity.producer_epoch,
            Sequence(sequence),
        );
        builder.transactional();
        builder.build()
    }

    /// One attempt on one node.
    pub(super) async fn send(
        &self,
        broker: &Broker,
        sequence: i32,
        texts: &[&str],
        adds_partitions: bool,
    ) -> Result<Offset, Error> {
        let request = Produce {
            acks: Acks::Quorum,
            timeout_ms: 10_000,
            parts: vec![ProducePart {
                key: self.key,
                batches: vec![self.batch(sequence, texts)],
            }],
            transaction: Some(ProduceTransaction {
                transactional_id: self.producer.transactional_id.clone(),
                adds_partitions,
            }),
        };
        let mut replies = send_produce(broker, request).await?;
        Ok(replies.remove(0).outcome?.base_offsets[0])
    }

    pub(super) async fn write(&mut self, cluster: &Cluster, texts: &[&str]) -> Offset {
        let offset = on_any(cluster, async |broker: Broker| {
            self.send(&broker, self.sequence, texts, true).await
        })
        .await;
        self.sequence += i32::try_from(texts.len()).unwrap();
        offset
    }

    /// Like `end`, but returns the coordinator's refusal.
    pub(super) async fn try_end(
        &self,
        cluster: &Cluster,
        outcome: TransactionOutcome,
    ) -> Result<(), Error> {
        let ask = |broker: Broker| {
            let producer = self.producer.clone();
            async move { broker.end_transaction(producer, outcome, true).await }
        };
        crate::members::somewhere(cluster, ask).await.map(drop)
    }

    /// Returns once the outcome is decided. The marker may not be written yet.
    pub(super) async fn end(&mut self, cluster: &Cluster, outcome: TransactionOutcome) {
        let next = on_any(cluster, async |broker: Broker| {
            broker
                .end_transaction(self.producer.clone(), outcome, true)
                .await
        })
        .await;
        (self.producer.identity, self.sequence) = (next.unwrap(), 0);
    }
}

/// Waits until the partition's leader has no open transaction.
pub(super) async fn settled(cluster: &Cluster, key: PartitionKey) {
    eventually("all markers", || async {
        let known = cluster.leader(key).await.1.transactions_in(key);
        known.is_some_and(|known| known.open.is_empty())
    })
    .await;
    // The high watermark passes a marker just after the state has applied it. This read waits for both.
    cluster.leader(key).await;
}

fn request(key: PartitionKey, offset: i64, isolation: Isolation, wait_ms_max: u32) -> Fetch {
    Fetch {
        isolation,
        ..Fetch::from(fetch_request(key, Offset(offset), wait_ms_max))
    }
}

pub(super) async fn fetch_from(
    broker: &Broker,
    key: PartitionKey,
    offset: i64,
    isolation: Isolation,
    wait_ms_max: u32,
) -> PartitionRead {
    let replies = broker
        .fetch(request(key, offset, isolation, wait_ms_max))
        .await;
    replies.unwrap().remove(0)
}

/// The values of all records that the leader returns, from the log start on.
pub(super) async fn read(
    cluster: &Cluster,
    key: PartitionKey,
    isolation: Isolation,
) -> Vec<String> {
    let limits = Limits {
        batch_bytes_max: 8 << 20,
        decompressed_bytes_max: 8 << 20,
    };
    on_any(cluster, async |broker: Broker| {
        let ends = broker.log_ends(key).ok_or(Error::NotLeader(None))?;
        let (mut next, mut values) = (ends.log_start_offset, Vec::new());
        loop {
            let batches = fetch_from(&broker, key, next.0, isolation, 0)
                .await
                .outcome?;
            let Some(last) = batches.last() else {
                return Ok(values);
            };
            next = last.next_offset();
            for batch in batches.iter().filter(|batch| !batch.header().is_control()) {
                for (_, record) in records(batch, &limits).unwrap() {
                    values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
                }
            }
        }
    })
    .await
}

pub(super) async fn committed(cluster: &Cluster, key: PartitionKey) -> Vec<String> {
    read(cluster, key, Isolation::HideAborted).await
}
