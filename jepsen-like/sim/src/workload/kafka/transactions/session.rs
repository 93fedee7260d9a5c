//! The requests of a transactional producer, in either version of the protocol.

use std::collections::{BTreeMap, BTreeSet};

use floe_jepsen::{Action, Positions, Stage, Value};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponseTopic, ProducePartition,
    ProduceRequest, ProduceResponse, ProduceTopic, TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
};
use floe_model::{Offset, ProducerEpoch, ProducerId, Sequence};
use floe_record::{BatchBuilder, Compression, Record};

use super::router::{Router, Target};
use super::{INPUT, PARTITIONS, Place, TIMEOUT, TransactionVersion, index_of, key_of};
use crate::cluster::wall_now_ms;
use crate::workload::contents::Contents;
use crate::workload::kafka::wire::Line;

const INIT_VERSION: i16 = 5;
const ADD_VERSION: i16 = 3;
/// The last OffsetFetch version that names one group.
const OFFSET_FETCH_VERSION: i16 = 7;

/// One instance of a transactional producer, which is one process of the history.
#[derive(Clone)]
pub struct Instance {
    /// Its process.
    pub process: u64,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<Place, i32>,
    /// The partitions that it has added to the open transaction, in version 1.
    added: BTreeSet<Place>,
}

impl Instance {
    fn new(process: u64, producer_id: i64, epoch: i16) -> Self {
        Self {
            process,
            producer_id,
            epoch,
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
        }
    }
}

/// The client of one transactional id, which all instances of the id share.
pub struct Session<'a> {
    /// The connections.
    pub router: Router<'a>,
    /// The transactional id.
    pub id: &'static str,
    /// The group whose offsets the transactions commit.
    pub group: &'static str,
    /// The protocol.
    pub version: TransactionVersion,
}

impl Session<'_> {
    /// Starts a new instance, which fences all earlier ones.
    pub async fn start(&mut self) -> Option<Instance> {
        let book = self.router.book;
        let (process, action) = (book.new_process(), Action::Init(self.id.to_owned()));
        let open = book.begin(process, action.clone());
        let started = self.bump(&Instance::new(process, -1, -1)).await;
        let stage = if started.is_some() {
            Stage::Ok
        } else {
            Stage::Info
        };
        book.end(open, stage, action, None);
        started
    }

    /// Gets the next epoch for a running instance (KIP-360), which aborts its open transaction.
    pub async fn bump(&mut self, instance: &Instance) -> Option<Instance> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.to_owned()),
            transaction_timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX),
            producer_id: instance.producer_id,
            producer_epoch: instance.epoch,
        };
        let target = Target::Transaction(self.id);
        let response = self
            .router
            .call(target, INIT_VERSION, &request, |response| {
                Some(response.error_code)
            });
        let given = response
            .await
            .filter(|response| response.error_code == KafkaError::NONE)?;
        // The new epoch fences every write that is still under way.
        self.router.has_stray_write = false;
        Some(Instance::new(
            instance.process,
            given.producer_id,
            given.producer_epoch,
        ))
    }

    /// Writes one batch as part of the transaction, and returns its offset.
    pub async fn send(
        &mut self,
        instance: &mut Instance,
        place: Place,
        values: &[Value],
    ) -> Option<Offset> {
        if self.version == TransactionVersion::One && instance.added.insert(place) {
            self.add_partition(instance, place).await?;
        }
        self.produce(instance, place, values).await
    }

    /// Sends one batch without adding its partition first, and returns its offset.
    pub async fn produce(
        &mut self,
        instance: &mut Instance,
        place: Place,
        values: &[Value],
    ) -> Option<Offset> {
        let request = self.produce_request(instance, place, values);
        let outcome = |response: &ProduceResponse| {
            let answer = response.responses.first()?.partition_responses.first()?;
            Some((answer.error_code, Offset(answer.base_offset)))
        };
        let (target, version) = (Target::Leader(place), self.versioned(11, 12));
        let response = self.router.call(target, version, &request, |response| {
            Some(outcome(response)?.0)
        });
        let result = response.await.as_ref().and_then(outcome);
        // In these versions, the error means that a batch has opened a transaction after that transaction's marker.
        if let Some((KafkaError::INVALID_TXN_STATE, _)) = result {
            let (id, key) = (self.id, key_of(place));
            self.router.book.trouble(format!(
                "an ended transaction of {id} is still open in {key}"
            ));
        }
        let Some((KafkaError::NONE, offset)) = result else {
            // An earlier attempt may have used up the sequence numbers.
            self.router.has_stray_write = true;
            return None;
        };
        *instance.sequences.entry(place).or_default() += i32::try_from(values.len()).unwrap_or(0);
        Some(offset)
    }

    /// Sends one batch without adding its partition or waiting for the response, so that it races with the next request.
    pub async fn post(
        &mut self,
        instance: &Instance,
        place: Place,
        values: &[Value],
    ) -> Option<Line> {
        let (request, version) = (
            self.produce_request(instance, place, values),
            self.versioned(11, 12),
        );
        self.router
            .post(Target::Leader(place), version, &request)
            .await
    }

    /// Commits the group's offset for one partition as part of the transaction.
    pub async fn stage(&mut self, instance: &Instance, place: Place, offset: Offset) -> Option<()> {
        if self.version == TransactionVersion::One {
            self.add_group(instance).await?;
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.to_owned(),
            group_id: self.group.to_owned(),
            producer_id: instance.producer_id,
            producer_epoch: instance.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: place.0.to_owned(),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    partition_index: index_of(place),
                    committed_offset: offset.0,
                    ..TxnOffsetCommitRequestPartition::default()
                }],
            }],
            ..TxnOffsetCommitRequest::default()
        };
        let (target, version) = (Target::Group(self.group), self.versioned(4, 5));
        let error_of = |response: &TxnOffsetCommitResponse| {
            Some(response.topics.first()?.partitions.first()?.error_code)
        };
        let response = self
            .router
            .call(target, version, &request, error_of)
            .await?;
        (error_of(&response) == Some(KafkaError::NONE)).then_some(())
    }

    /// The request that ends the instance's open transaction.
    pub fn end_request(&self, instance: &Instance, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.id.to_owned(),
            producer_id: instance.producer_id,
            producer_epoch: instance.epoch,
            committed,
        }
    }

    /// Ends the transaction, and returns whether that happened. A refusal is definite even after a lost response,
    /// because the coordinator must recognize the retry of a request that it has applied.
    pub async fn end(&mut self, instance: &mut Instance, request: &EndTxnRequest) -> Stage {
        instance.added.clear();
        let Some(response) = self.send_end(request).await else {
            return Stage::Info;
        };
        if response.error_code != KafkaError::NONE {
            return Stage::Fail;
        }
        let next = (response.producer_id, response.producer_epoch);
        if next == (instance.producer_id, instance.epoch) {
            self.router
                .book
                .trouble(format!("{} kept its epoch after EndTxn version 5", self.id));
        } else if response.producer_id >= 0 {
            *instance = Instance::new(instance.process, next.0, next.1);
        }
        Stage::Ok
    }

    /// Sends an EndTxn request without acting on the response.
    pub async fn send_end(&mut self, request: &EndTxnRequest) -> Option<EndTxnResponse> {
        let (target, version) = (Target::Transaction(self.id), self.versioned(4, 5));
        self.router
            .call(target, version, request, |response| {
                Some(response.error_code)
            })
            .await
    }

    /// Adds a partition to the transaction, as version 1 of the protocol requires.
    pub async fn add_partition(&mut self, instance: &Instance, place: Place) -> Option<()> {
        let request = AddPartitionsToTxnRequest {
            transactions: Vec::new(),
            v3_and_below_transactional_id: self.id.to_owned(),
            v3_and_below_producer_id: instance.producer_id,
            v3_and_below_producer_epoch: instance.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: place.0.to_owned(),
                partitions: vec![index_of(place)],
            }],
        };
        let error_of = |response: &AddPartitionsToTxnResponse| {
            let topic = response.results_by_topic_v3_and_below.first()?;
            Some(topic.results_by_partition.first()?.partition_error_code)
        };
        let target = Target::Transaction(self.id);
        let response = self
            .router
            .call(target, ADD_VERSION, &request, error_of)
            .await?;
        (error_of(&response) == Some(KafkaError::NONE)).then_some(())
    }

    async fn add_group(&mut self, instance: &Instance) -> Option<()> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.to_owned(),
            producer_id: instance.producer_id,
            producer_epoch: instance.epoch,
            group_id: self.group.to_owned(),
        };
        let target = Target::Transaction(self.id);
        let response = self.router.call(target, ADD_VERSION, &request, |response| {
            Some(response.error_code)
        });
        (response.await?.error_code == KafkaError::NONE).then_some(())
    }

    fn produce_request(
        &self,
        instance: &Instance,
        place: Place,
        values: &[Value],
    ) -> ProduceRequest {
        let sequence = Sequence(instance.sequences.get(&place).copied().unwrap_or(0));
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer(
            ProducerId(instance.producer_id),
            ProducerEpoch(instance.epoch),
            sequence,
        );
        builder.transactional();
        for &value in values {
            let contents = Contents::of(value);
            builder.push(&Record {
                timestamp_ms: wall_now_ms(),
                key: contents.key,
                value: Some(contents.value),
                headers: contents.headers,
            });
        }
        ProduceRequest {
            transactional_id: Some(self.id.to_owned()),
            acks: -1,
            timeout_ms: 1_500,
            topic_data: vec![ProduceTopic {
                name: place.0.to_owned(),
                partition_data: vec![ProducePartition {
                    index: index_of(place),
                    records: Some(builder.build()),
                }],
            }],
        }
    }

    /// Chooses the request version of this session's protocol.
    fn versioned(&self, of_one: i16, of_two: i16) -> i16 {
        match self.version {
            TransactionVersion::One => of_one,
            TransactionVersion::Two => of_two,
        }
    }
}

/// Reads and records a group's offsets in the input topic. Returns `None` if that fails, or an offset is unstable.
pub async fn look_up(
    router: &mut Router<'_>,
    group: &'static str,
    require_stable: bool,
) -> Option<Positions> {
    let places: Vec<Place> = (0..PARTITIONS)
        .map(|partition| (INPUT, partition))
        .collect();
    let request = OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: INPUT.to_owned(),
            partition_indexes: places.iter().copied().map(index_of).collect(),
        }]),
        require_stable,
        ..OffsetFetchRequest::default()
    };
    let action = |offsets| Action::Committed {
        group: group.to_owned(),
        offsets,
    };
    let book = router.book;
    let open = book.begin(book.new_process(), action(Positions::new()));
    let response = router.call(
        Target::Group(group),
        OFFSET_FETCH_VERSION,
        &request,
        |response| Some(response.error_code),
    );
    let topic = response
        .await
        .and_then(|mut response| response.topics.pop());
    let is_answered = |topic: &OffsetFetchResponseTopic| {
        topic
            .partitions
            .iter()
            .all(|one| one.error_code == KafkaError::NONE)
    };
    let found: Option<Positions> = topic.filter(is_answered).map(|topic| {
        let offsets = places.into_iter().zip(topic.partitions);
        let offsets = offsets.map(|(place, one)| (key_of(place), Offset(one.committed_offset)));
        offsets
            .filter(|(_, offset)| *offset >= Offset::ZERO)
            .collect()
    });
    let stage = if found.is_some() {
        Stage::Ok
    } else {
        Stage::Fail
    };
    book.end(open, stage, action(found.clone().unwrap_or_default()), None);
    found
}
