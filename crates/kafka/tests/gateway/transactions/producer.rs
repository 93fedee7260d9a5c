//! A transactional producer whose requests the tests send one by one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_kafka_codec::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction, DescribeTransactionsRequest,
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, InitProducerIdResponse,
    ProduceRequest, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError, Request};
use floe_model::{ProducerEpoch, ProducerId, Sequence};
use floe_record::{BatchBuilder, Compression, Record};

use super::{GROUP, NONE};
use crate::server::{Client, PATIENCE, produce_request, produced};

/// The request versions that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Protocol {
    pub(super) produce: i16,
    pub(super) offset_commit: i16,
    pub(super) end: i16,
}

pub(super) const TV1: Protocol = Protocol {
    produce: 11,
    offset_commit: 4,
    end: 4,
};
pub(super) const TV2: Protocol = Protocol {
    produce: 12,
    offset_commit: 5,
    end: 5,
};

#[derive(Clone, Debug)]
pub(crate) struct Producer {
    pub(super) id: String,
    pub(super) protocol: Protocol,
    pub(super) producer_id: i64,
    pub(super) epoch: i16,
    /// The next sequence number for partition 0 of each topic.
    sequences: BTreeMap<String, i32>,
}

/// Sends a request again while its coordinator is not ready, as every client does.
pub(super) async fn call<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    error_of: impl Fn(&R::Response) -> KafkaError,
) -> R::Response {
    let retrying = async {
        loop {
            let response = client.call(version, request).await;
            match error_of(&response) {
                KafkaError::COORDINATOR_LOAD_IN_PROGRESS
                | KafkaError::COORDINATOR_NOT_AVAILABLE
                | KafkaError::NOT_COORDINATOR
                | KafkaError::CONCURRENT_TRANSACTIONS
                | KafkaError::NOT_ENOUGH_REPLICAS => {
                    tokio::time::sleep(Duration::from_millis(5)).await
                }
                _ => return response,
            }
        }
    };
    tokio::time::timeout(PATIENCE, retrying).await.unwrap()
}

/// Like [`call`], but returns only the error.
async fn error<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    error_of: impl Fn(&R::Response) -> KafkaError,
) -> KafkaError {
    let response = call(client, version, request, &error_of).await;
    error_of(&response)
}

impl Producer {
    /// A producer that no coordinator knows.
    pub(crate) fn made_up(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            protocol: TV1,
            producer_id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
        }
    }

    /// Starts a new instance, which fences all earlier ones.
    pub(super) async fn start(client: &mut Client, id: &str, protocol: Protocol) -> Self {
        Self::with_timeout(client, id, protocol, 60_000).await
    }

    pub(super) async fn with_timeout(
        client: &mut Client,
        id: &str,
        protocol: Protocol,
        timeout_ms: i32,
    ) -> Self {
        let new = Self::made_up(id);
        let assigned = new.init(client, 5, timeout_ms).await;
        assert_eq!(assigned.error_code, NONE);
        Self {
            protocol,
            producer_id: assigned.producer_id,
            epoch: assigned.producer_epoch,
            ..new
        }
    }

    pub(super) async fn init(
        &self,
        client: &mut Client,
        version: i16,
        timeout_ms: i32,
    ) -> InitProducerIdResponse {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: timeout_ms,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
        };
        call(client, version, &request, |response| response.error_code).await
    }

    /// Adds partition 0 of each topic, and returns the error of each.
    pub(super) async fn add(
        &self,
        client: &mut Client,
        version: i16,
        topics: &[&str],
    ) -> Vec<KafkaError> {
        let topics = topics.iter().map(|&name| AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions: vec![0],
        });
        let mut request = AddPartitionsToTxnRequest::default();
        if version < 4 {
            request.v3_and_below_transactional_id.clone_from(&self.id);
            request.v3_and_below_producer_id = self.producer_id;
            request.v3_and_below_producer_epoch = self.epoch;
            request.v3_and_below_topics = topics.collect();
        } else {
            request.transactions.push(AddPartitionsToTxnTransaction {
                transactional_id: self.id.clone(),
                producer_id: self.producer_id,
                producer_epoch: self.epoch,
                verify_only: false,
                topics: topics.collect(),
            });
        }
        let errors = |response: &AddPartitionsToTxnResponse| -> Vec<KafkaError> {
            let batched = response
                .results_by_transaction
                .iter()
                .flat_map(|one| &one.topic_results);
            batched
                .chain(&response.results_by_topic_v3_and_below)
                .map(|topic| topic.results_by_partition[0].partition_error_code)
                .collect()
        };
        errors(&call(client, version, &request, |response| errors(response)[0]).await)
    }

    /// The producer's next batch for a topic, with one record.
    pub(super) fn batch(&self, topic: &str, is_transactional: bool) -> Bytes {
        let sequence = Sequence(self.sequences.get(topic).copied().unwrap_or(0));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer(
            ProducerId(self.producer_id),
            ProducerEpoch(self.epoch),
            sequence,
        );
        if is_transactional {
            builder.transactional();
        }
        builder.push(&Record {
            timestamp_ms: 1_000,
            value: Some(Bytes::from_static(b"v")),
            ..Record::default()
        });
        builder.build()
    }

    /// Sends one record, without adding its partition first. Returns the error and the offset.
    pub(super) async fn produce(
        &mut self,
        client: &mut Client,
        version: i16,
        topic: &str,
    ) -> (KafkaError, i64) {
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            ..produce_request(topic, -1, self.batch(topic, true))
        };
        let response = call(client, version, &request, |response| produced(response).0).await;
        let outcome = produced(&response);
        *self.sequences.entry(topic.to_owned()).or_default() += i32::from(outcome.0 == NONE);
        outcome
    }

    /// Writes one record as the producer's protocol requires, and returns its offset.
    pub(super) async fn send(&mut self, client: &mut Client, topic: &str) -> i64 {
        if self.protocol == TV1 {
            assert_eq!(self.add(client, 3, &[topic]).await, [NONE]);
        }
        let (error, offset) = self.produce(client, self.protocol.produce, topic).await;
        assert_eq!(error, NONE);
        offset
    }

    pub(super) async fn add_group(&self, client: &mut Client, version: i16) -> KafkaError {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            group_id: GROUP.to_owned(),
        };
        error(client, version, &request, |response| response.error_code).await
    }

    /// A request to commit an offset for partition 0 of `t`, without a member.
    pub(super) fn offset_request(&self, committed_offset: i64) -> TxnOffsetCommitRequest {
        TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: GROUP.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: "t".to_owned(),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    committed_offset,
                    ..TxnOffsetCommitRequestPartition::default()
                }],
            }],
            ..TxnOffsetCommitRequest::default()
        }
    }

    /// Stages an offset as the producer's protocol requires.
    pub(super) async fn stage(&self, client: &mut Client, offset: i64) {
        if self.protocol == TV1 {
            assert_eq!(self.add_group(client, 4).await, NONE);
        }
        let request = self.offset_request(offset);
        assert_eq!(
            commit_offset(client, self.protocol.offset_commit, &request).await,
            NONE
        );
    }

    /// Ends the transaction, and takes the new epoch if the response has one.
    pub(super) async fn end_with(
        &mut self,
        client: &mut Client,
        version: i16,
        committed: bool,
    ) -> KafkaError {
        let request = self.end_request(committed);
        let response = call(client, version, &request, |response| response.error_code).await;
        if response.producer_id >= 0 {
            (self.producer_id, self.epoch) = (response.producer_id, response.producer_epoch);
            self.sequences.clear();
        }
        response.error_code
    }

    /// Sends one commit, and does not retry it. The commit must fail, because the new epoch is not stored.
    pub(super) async fn refused_commit(&self, client: &mut Client) -> KafkaError {
        let request = self.end_request(true);
        client.call(self.protocol.end, &request).await.error_code
    }

    fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    pub(super) async fn end(&mut self, client: &mut Client, committed: bool) -> KafkaError {
        self.end_with(client, self.protocol.end, committed).await
    }

    /// Sends one request of an API that names a transactional id, and returns its error.
    pub(crate) async fn try_api(&self, client: &mut Client, api: ApiKey) -> KafkaError {
        let version = api.versions().max;
        match api {
            ApiKey::FindCoordinator => {
                let request = FindCoordinatorRequest {
                    key_type: 1,
                    coordinator_keys: vec![self.id.clone()],
                    ..FindCoordinatorRequest::default()
                };
                error(client, version, &request, |response| {
                    response.coordinators[0].error_code
                })
                .await
            }
            ApiKey::InitProducerId => self.init(client, version, 60_000).await.error_code,
            ApiKey::AddPartitionsToTxn => self.add(client, version, &["t"]).await[0],
            ApiKey::AddOffsetsToTxn => self.add_group(client, version).await,
            ApiKey::TxnOffsetCommit => {
                commit_offset(client, version, &self.offset_request(1)).await
            }
            ApiKey::Produce => self.clone().produce(client, version, "t").await.0,
            ApiKey::EndTxn => self.clone().end_with(client, version, true).await,
            ApiKey::DescribeTransactions => {
                let transactional_ids = vec![self.id.clone()];
                let request = DescribeTransactionsRequest { transactional_ids };
                error(client, version, &request, |response| {
                    response.transaction_states[0].error_code
                })
                .await
            }
            other => panic!("{other:?} has no transactional id"),
        }
    }
}

/// Sends a TxnOffsetCommit request, and returns the error of its first partition.
pub(super) async fn commit_offset(
    client: &mut Client,
    version: i16,
    request: &TxnOffsetCommitRequest,
) -> KafkaError {
    error(client, version, request, |response| {
        response.topics[0].partitions[0].error_code
    })
    .await
}

/// The APIs that write with a transactional id.
pub(super) const WRITING_APIS: [ApiKey; 6] = [
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::Produce,
    ApiKey::EndTxn,
];

#[tokio::test]
async fn a_batched_request_adds_partitions_unless_it_only_verifies() {
    let (server, mut client) = super::start().await;
    let mut producer = Producer::start(&mut client, super::ID, TV1).await;
    let transaction = |(name, verify_only): (&str, bool)| AddPartitionsToTxnTransaction {
        transactional_id: producer.id.clone(),
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch,
        verify_only,
        topics: vec![AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions: vec![0],
        }],
    };
    let request = AddPartitionsToTxnRequest {
        transactions: [("t", false), ("u", true)].map(transaction).into(),
        ..AddPartitionsToTxnRequest::default()
    };
    let results = client.call(5, &request).await.results_by_transaction;
    let errors = results
        .iter()
        .map(|one| one.topic_results[0].results_by_partition[0].partition_error_code);
    assert_eq!(
        errors.collect::<Vec<_>>(),
        [KafkaError::NONE, KafkaError::INVALID_REQUEST]
    );
    assert_eq!(producer.end(&mut client, true).await, KafkaError::NONE);
    super::until_stable(&mut client, "t", 1).await;
    assert_eq!(super::fetch(&mut client, "u", 0, 0).await.high_watermark, 0);
    server.stop().await;
}
