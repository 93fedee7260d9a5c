//! Handles `POST topics/T/records`, which writes a new record or a copy of an existing one.
//!
//! Invariants:
//! - The partition's leader authorizes each record as the user who sent it.
//! - A key or value is encoded only if the request names a subject. Its JSON stays text, so no number is rounded.

use bytes::Bytes;
use floe_client::schema::Subject;
use floe_client::{Header, Message, Record};
use floe_model::schema::JobError;
use floe_registry::Encoder;
use floe_web::StatusCode;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::Api;
use crate::changes::WORK_TIMEOUT;
use crate::decoding::registry_of;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRecord {
    partition: Option<u32>,
    key: Option<String>,
    /// The outer `None` is a missing field, and the inner one is `null`.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    key_schema: Option<SchemaChoice>,
    value_schema: Option<SchemaChoice>,
    copy_of: Option<RecordAddress>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    key: String,
    value: Option<String>,
}

/// The schema with which a key or value is encoded.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaChoice {
    subject: String,
    version: Option<u32>,
    /// The name of a Protobuf message.
    message: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordAddress {
    /// The topic of the original record, if the copy goes to another topic.
    topic: Option<String>,
    partition: u32,
    offset: i64,
}

/// Deserializes a field that is present, so that `null` differs from a missing field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

impl NewRecord {
    /// Without a schema, a missing value is a tombstone, because the JSON libraries of some clients omit nulls.
    fn check(&self) -> Result<(), ApiError> {
        if self.key_schema.is_none() && self.value_schema.is_none() {
            return Ok(());
        }

        if self.copy_of.is_some() {
            return Err(ApiError::invalid(
                "a copy keeps its bytes, so it takes no schema",
            ));
        }
        if self.value.is_none() {
            return Err(ApiError::invalid(
                "the value is missing; for a tombstone, send null",
            ));
        }
        Ok(())
    }
}

impl Api {
    pub(crate) async fn produce(&self, topic: &str, new: NewRecord) -> Result<Value, ApiError> {
        new.check()?;

        let mut record = match &new.copy_of {
            Some(place) => {
                let source = place.topic.as_deref().unwrap_or(topic);
                let original = self.read_one(source, place.partition, place.offset).await?;
                // A producer could create the destination automatically, which would hide a misspelled name.
                self.admin().await?.describe_topic(topic).await?;
                copy(original, topic)
            }
            None => Record {
                key: self.encode("key", new.key, new.key_schema).await?,
                value: self
                    .encode("value", new.value.flatten(), new.value_schema)
                    .await?,
                headers: new.headers.into_iter().map(header).collect(),
                ..Record::default()
            },
        };
        if let Some(partition) = new.partition {
            record = record.partition(partition);
        }

        let client = self.poller.client().await?;
        let writer = self
            .writer
            .get_or_init(|| self.shared.producers.writer(client));
        let ack = writer.send(topic, record, WORK_TIMEOUT).await?;
        Ok(json!({ "topic": topic, "partition": ack.partition.0, "offset": ack.offset.0 }))
    }

    /// Returns the bytes of a key or value. Null stays null, as it does in a serializer.
    async fn encode(
        &self,
        part: &str,
        text: Option<String>,
        schema: Option<SchemaChoice>,
    ) -> Result<Option<Bytes>, ApiError> {
        let Some(text) = text else {
            return Ok(None);
        };
        let Some(schema) = schema else {
            return Ok(Some(text.into()));
        };

        let unavailable =
            |why: &str| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", why);
        let parsers = self.poller.broker.config().schema_parsers.clone();
        let parsers = parsers.ok_or_else(|| unavailable("this node has no schema parser"))?;

        let subject: Subject = schema.subject.parse().map_err(ApiError::invalid)?;
        let registry = registry_of(&self.poller).await?;
        let encoder = Encoder::find(&registry, &subject, schema.version).await?;
        let encoder = encoder.with_message(schema.message);

        let encoded = encoder.encode(&*parsers, vec![text]).await;
        match encoded.map(|mut results| results.pop()) {
            Ok(Some(Ok(bytes))) => Ok(Some(bytes.into())),
            Ok(Some(Err(why))) | Err(JobError::Invalid(why) | JobError::Aborted(why)) => {
                Err(ApiError::invalid(format!(
                    "the {part} cannot be encoded with '{subject}': {why}"
                )))
            }
            Ok(None) => Err(unavailable("the schema parser returned no result")),
            Err(JobError::Unavailable(why)) => Err(unavailable(&why)),
        }
    }
}

fn header(header: NewHeader) -> Header {
    Header {
        key: header.key.into(),
        value: header.value.map(Into::into),
    }
}

/// Copies a consumed record so that it can be produced to `topic`. The copy is partitioned by its key. Within the same
/// topic, a copy without a key goes to the original record's partition.
fn copy(message: Message, topic: &str) -> Record {
    let keeps_partition = message.key.is_none() && message.topic.as_str() == topic;
    let partition = if keeps_partition {
        Some(message.partition)
    } else {
        None
    };

    Record {
        key: message.key,
        value: message.value,
        headers: message.headers,
        timestamp_ms: None,
        partition,
    }
}
