//! A transactional producer that speaks either version of the protocol, and a reader of committed records.

use bytes::Bytes;
use floe_broker::Broker;
use floe_broker::api::{
    Claim, Claimant, CommittedOffset, Error, Fetch, Isolation, Produce, ProducePart,
    ProduceTransaction, TransactionInfo, TransactionPhase, TransactionalProducer,
};
use floe_model::{
    Acks, NodeId, Offset, ProducerIdentity, Sequence, TransactionError, TransactionOutcome,
    TransactionalId,
};
use floe_record::{BatchBuilder, Compression, Limits, Record, records};
use floe_rpc::PartitionKey;

use crate::harness::{Cluster, eventually, fetch_request, send_produce};
use crate::members::{group, somewhere};

/// A timeout that no test reaches.
pub(super) const LONG_MS: i64 = 600_000;

/// The version of the transaction protocol (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    One,
    Two,
}

/// Every method asks the nodes in turn until one gives a final answer.
#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) sender: TransactionalProducer,
    version: Version,
    /// The partition of each batch that was written in the current epoch. A batch has one record.
    written: Vec<PartitionKey>,
}

pub(super) fn id(name: &str) -> TransactionalId {
    TransactionalId::new(name).unwrap()
}

pub(super) fn refused<T>(error: TransactionError) -> Result<T, Error> {
    Err(Error::Transaction(error))
}

pub(super) async fn init(
    cluster: &Cluster,
    name: &str,
    timeout_ms: i64,
    current: Option<ProducerIdentity>,
) -> Result<ProducerIdentity, Error> {
    let ask = |broker: Broker| async move {
        broker
            .init_transactions(id(name), timeout_ms, current)
            .await
    };
    somewhere(cluster, ask).await
}

pub(super) async fn describe(cluster: &Cluster, name: &str) -> Option<TransactionInfo> {
    let ask = |broker: Broker| async move { broker.describe_transaction(&id(name)).await };
    somewhere(cluster, ask).await.unwrap()
}

pub(super) async fn coordinator_of(cluster: &Cluster, name: &str) -> NodeId {
    describe(cluster, name).await.unwrap().coordinator
}

pub(super) async fn reaches(cluster: &Cluster, name: &str, phase: TransactionPhase) {
    eventually(&format!("'{name}' to reach {phase:?}"), async || {
        describe(cluster, name).await.unwrap().phase == phase
    })
    .await;
}

impl Producer {
    pub(super) async fn start(cluster: &Cluster, name: &str, version: Version) -> Self {
        Self::with_timeout(cluster, name, version, LONG_MS).await
    }

    pub(super) async fn with_timeout(
        cluster: &Cluster,
        name: &str,
        version: Version,
        timeout_ms: i64,
    ) -> Self {
        let sender = TransactionalProducer {
            transactional_id: id(name),
            identity: init(cluster, name, timeout_ms, None).await.unwrap(),
        };
        Self {
            sender,
            version,
            written: Vec::new(),
        }
    }

    pub(super) async fn add(&self, cluster: &Cluster, key: PartitionKey) -> Result<(), Error> {
        let ask = |broker: Broker| async move {
            let sender = self.sender.clone();
            broker
                .add_partitions_to_transaction(sender, vec![key])
                .await
        };
        somewhere(cluster, ask).await
    }

    /// Writes one record. In version 1, it adds the partition first.
    pub(super) async fn write(
        &mut self,
        cluster: &Cluster,
        key: PartitionKey,
        value: &str,
    ) -> Result<(), Error> {
        if self.version == Version::One {
            self.add(cluster, key).await?;
        }
        self.send(cluster, key, value).await
    }

    /// Sends one record, without the request that adds its partition.
    pub(super) async fn send(
        &mut self,
        cluster: &Cluster,
        key: PartitionKey,
        value: &str,
    ) -> Result<(), Error> {
        let batch = self.batch(key, value);
        let transaction = ProduceTransaction {
            transactional_id: self.sender.transactional_id.clone(),
            adds_partitions: self.version == Version::Two,
        };
        let ask = |broker: Broker| {
            let request = Produce {
                acks: Acks::Quorum,
                timeout_ms: 5_000,
                parts: vec![ProducePart {
                    key,
                    batches: vec![batch.clone()],
                }],
                transaction: Some(transaction.clone()),
            };
            async move { send_produce(&broker, request).await?.remove(0).outcome }
        };
        somewhere(cluster, ask).await?;
        self.written.push(key);
        Ok(())
    }

    /// Stages an offset of the tests' consumer group. In version 1, it adds the group first.
    pub(super) async fn stage(
        &self,
        cluster: &Cluster,
        member: Option<Claim>,
        (key, offset): (PartitionKey, i64),
    ) -> Result<(), Error> {
        if self.version == Version::One {
            let add = |broker: Broker| async move {
                let sender = self.sender.clone();
                broker.add_group_to_transaction(sender, &group()).await
            };
            somewhere(cluster, add).await?;
        }
        let ask = |broker: Broker| {
            let (sender, member) = (self.sender.clone(), member.clone().map(Claimant::Member));
            let (adds_group, offsets) = (self.version == Version::Two, offsets(key, offset));
            async move {
                broker
                    .stage_offsets(sender, adds_group, group(), member, offsets)
                    .await
            }
        };
        somewhere(cluster, ask).await
    }

    pub(super) async fn end(
        &mut self,
        cluster: &Cluster,
        outcome: TransactionOutcome,
    ) -> Result<(), Error> {
        let ask = |broker: Broker| {
            let (sender, bumps_epoch) = (self.sender.clone(), self.version == Version::Two);
            async move { broker.end_transaction(sender, outcome, bumps_epoch).await }
        };
        let next = somewhere(cluster, ask).await?;
        if let Some(next) = next.filter(|next| *next != self.sender.identity) {
            self.sender.identity = next;
            self.written.clear();
        }
        Ok(())
    }

    pub(super) fn batch(&self, key: PartitionKey, value: &str) -> Bytes {
        let sequence = self.written.iter().filter(|one| **one == key).count();
        let (identity, sequence) = (self.sender.identity, Sequence(sequence.try_into().unwrap()));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer(identity.producer_id, identity.producer_epoch, sequence);
        builder.transactional();
        builder.push(&Record {
            timestamp_ms: crate::retention::now_ms(),
            key: None,
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            headers: Vec::new(),
        });
        builder.build()
    }
}

pub(super) fn offsets(key: PartitionKey, offset: i64) -> Vec<(PartitionKey, CommittedOffset)> {
    let committed = CommittedOffset {
        offset: Offset(offset),
        leader_epoch: None,
        metadata: String::new(),
    };
    vec![(key, committed)]
}

/// Waits until a partition has no open transaction, and returns its committed values.
pub(super) async fn committed_values(cluster: &Cluster, key: PartitionKey) -> Vec<String> {
    let ask = |broker: Broker| async move {
        let (mut batches, mut next) = (Vec::new(), Offset(0));
        loop {
            let request = Fetch {
                isolation: Isolation::HideAborted,
                ..Fetch::from(fetch_request(key, next, 0))
            };
            let read = broker.fetch(request).await?.remove(0);
            let more = read.outcome?;
            match more.last() {
                Some(last) => next = last.next_offset(),
                None if next == read.high_watermark => return Ok(batches),
                None => return Err(Error::OffsetNotAvailable),
            }
            batches.extend(more);
        }
    };
    let limits = Limits {
        batch_bytes_max: 8 << 20,
        decompressed_bytes_max: 8 << 20,
    };
    let mut values = Vec::new();
    for batch in somewhere(cluster, ask).await.unwrap() {
        if !batch.header().is_control() {
            for (_, record) in records(&batch, &limits).unwrap() {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
        }
    }
    values
}
