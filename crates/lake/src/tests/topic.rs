//! A topic in memory, whose history a test can change, and a decoder for its records.

use std::sync::Arc;

use floe_client::{Header, LeaderEpoch, Message};
use floe_env::Env;
use floe_model::schema::{FieldType, ScalarType, SchemaId, ValueType};
use floe_model::{Offset, PartitionIndex, TopicName, TopicPartition};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{Row, TABLE};
use crate::{
    Chunk, DecodedParts, DecodedValue, LakeError, PartitionState, RecordDecoder, Source,
    TopicState, ValueSchema,
};

/// So few that most rounds need several reads.
const CHUNK_RECORDS: usize = 3;

#[derive(Clone, Default)]
pub(super) struct Log {
    /// Each record is at the index of its offset.
    pub(super) messages: Vec<Message>,
    pub(super) start_offset: i64,
    pub(super) history: i32,
}

#[derive(Default)]
pub(super) struct Content {
    pub(super) id: u32,
    pub(super) logs: Vec<Log>,
    produced_count: i64,
}

#[derive(Clone)]
pub(super) struct MemoryTopic {
    env: Env,
    pub(super) content: Arc<Mutex<Content>>,
}

impl MemoryTopic {
    pub(super) fn new(env: &Env, partition_count: usize) -> Self {
        let content = Content {
            logs: vec![Log::default(); partition_count],
            ..Content::default()
        };

        Self {
            env: env.clone(),
            content: Arc::new(Mutex::new(content)),
        }
    }

    /// Appends records to the partitions in turn. Each has a number of its own, which is also its key.
    pub(super) fn produce(&self, count: usize, schema: u8) {
        let mut content = self.content.lock();

        for _ in 0..count {
            let number = content.produced_count;
            content.produced_count += 1;
            let index = number as usize % content.logs.len();
            let messages = &mut content.logs[index].messages;

            let stops =
                [r#"[{"lat": 1.5}, null, {"lat": null}]"#, "[]", "null"][number as usize % 3];
            let value = match schema {
                1 => format!(r#"1{{"number": {number}}}"#),
                _ => {
                    format!(r#"2{{"number": {number}, "price": "-{number}.25", "stops": {stops}}}"#)
                }
            };
            let header = Header {
                key: "sender".into(),
                value: Some("phone".into()),
            };

            messages.push(Message {
                topic: Arc::new(TopicName::new(TABLE).unwrap()),
                partition: PartitionIndex(index as u32),
                offset: Offset(messages.len() as i64),
                leader_epoch: LeaderEpoch(1),
                timestamp_ms: self.env.clock.wall_ms(),
                key: Some(number.to_string().into()),
                value: Some(value.into()),
                headers: vec![header; number as usize % 3],
            });
        }
    }

    /// The rows of all records, including those below the log start offsets.
    pub(super) fn rows(&self, generation: i32) -> Vec<Row> {
        let content = self.content.lock();
        let messages = content.logs.iter().flat_map(|it| &it.messages);

        Vec::from_iter(messages.map(|message| {
            let key = str::from_utf8(message.key.as_ref().unwrap()).unwrap();
            Row {
                generation,
                partition: message.partition.0,
                offset: message.offset.0,
                number: key.parse().unwrap(),
            }
        }))
    }
}

fn ready<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, Result<T, LakeError>> {
    Box::pin(std::future::ready(Ok(value)))
}

impl Source for MemoryTopic {
    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicName>, LakeError>> {
        ready(vec![TopicName::new(TABLE).unwrap()])
    }

    fn publish<'a>(
        &'a self,
        _: &'a str,
        _: &'a TopicName,
        _: &'a [i64],
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        ready(())
    }

    fn describe<'a>(
        &'a self,
        _: &'a TopicName,
    ) -> BoxFuture<'a, Result<Option<TopicState>, LakeError>> {
        let content = self.content.lock();
        let partitions = content.logs.iter().map(|log| PartitionState {
            start_offset: log.start_offset,
            end_offset: log.messages.len() as i64,
            history: log.history,
        });

        ready(Some(TopicState {
            cluster_id: "cluster".to_owned(),
            topic_id: content.id.to_string(),
            partitions: partitions.collect(),
        }))
    }

    fn read<'a>(
        &'a self,
        place: &'a TopicPartition,
        offset: i64,
        _: usize,
    ) -> BoxFuture<'a, Result<Option<Chunk>, LakeError>> {
        let content = self.content.lock();
        let log = &content.logs[place.partition.0 as usize];
        let rest = log.messages.get(offset as usize..);

        ready(rest.filter(|_| offset >= log.start_offset).map(|rest| {
            let messages = Vec::from_iter(rest.iter().take(CHUNK_RECORDS).cloned());
            Chunk {
                next_offset: offset + messages.len() as i64,
                messages,
            }
        }))
    }

    fn end_after_compaction<'a>(
        &'a self,
        _: &'a TopicPartition,
        _: i64,
    ) -> BoxFuture<'a, Result<Option<i64>, LakeError>> {
        ready(None)
    }
}

/// Decodes values that consist of a schema's digit and JSON.
pub(super) struct PrefixDecoder;

pub(super) fn field(name: &str, value_type: ValueType) -> FieldType {
    let name = name.to_owned();
    FieldType { name, value_type }
}

impl RecordDecoder for PrefixDecoder {
    fn decode<'a>(
        &'a mut self,
        messages: &'a [Message],
    ) -> BoxFuture<'a, Result<Vec<DecodedParts>, LakeError>> {
        ready(Vec::from_iter(messages.iter().map(|message| {
            let text = str::from_utf8(message.value.as_ref().unwrap()).unwrap();
            let (digit, json) = text.split_at(1);
            let schema = ValueSchema {
                id: SchemaId(digit.parse().unwrap()),
                message_indexes: Vec::new(),
            };

            DecodedParts {
                key_json: None,
                value: Some(DecodedValue {
                    schema: Some(schema),
                    json: Ok(json.to_owned()),
                }),
            }
        })))
    }

    fn value_type<'a>(
        &'a mut self,
        schema: &'a ValueSchema,
    ) -> BoxFuture<'a, Result<Result<ValueType, String>, LakeError>> {
        let price = ScalarType::Decimal {
            precision: 30,
            scale: 2,
        };
        let stop = ValueType::Record(vec![field("lat", ValueType::Scalar(ScalarType::Double))]);

        let fields = match schema.id {
            SchemaId(1) => vec![field("number", ValueType::Scalar(ScalarType::Int))],
            _ => vec![
                field("number", ValueType::Scalar(ScalarType::Long)),
                field("price", ValueType::Scalar(price)),
                field("stops", ValueType::List(Box::new(stop))),
            ],
        };
        ready(Ok(ValueType::Record(fields)))
    }

    fn latest<'a>(&'a mut self, _: &'a str) -> BoxFuture<'a, Result<SchemaId, LakeError>> {
        ready(SchemaId(2))
    }
}
