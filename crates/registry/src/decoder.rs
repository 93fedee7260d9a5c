//! Turns the keys and values that serializers wrote into JSON.
//!
//! Other binary data can look like a schema prefix, so a part counts as decoded only if its schema exists and consumes
//! all of it.
//!
//! Invariant: the cached schemas are bounded. So is the rate of lookups that find nothing, except with [`Effort::Strict`]
//! and [`Effort::Lasting`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::api::SchemaParsers;
use floe_client::Message;
use floe_client::schema::{RegistryErrorKind as Kind, SchemaGuid, SchemaId, SchemaKey};
use floe_env::Clock;
use floe_model::schema::{
    DecodedJson, JobError, JobOutput, ResolvedSchema, SchemaJob, SchemaType, ValueType, unframe,
};
use futures::future::BoxFuture;

use crate::{Registry, RegistryFault};

/// The memory for schemas. At this limit, all are forgotten.
const SCHEMAS_BYTES_MAX: usize = 16 << 20;
/// How long a failed lookup is not repeated.
const MISS_LIFETIME: Duration = Duration::from_secs(10);
/// The failed lookups of keys, and of values, after which no other schema is looked up for that long.
const MISSES_MAX: usize = 64;
/// The JSON that one call produces with [`Effort::Bounded`].
const BOUNDED_BYTES_MAX: usize = 32 << 20;
/// The payloads of one job, unless a single one is larger.
const JOB_BYTES: usize = 1 << 20;

/// How hard a [`Decoder`] tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// For a node: the output is limited, a failed job is not repeated, and nothing fails the whole call.
    Bounded,
    /// For a command: the records of a failed job are tried alone, and an unavailable registry fails the call.
    Thorough,
    /// For a worker, which gives up what it cannot decode: whatever is not the fault of the record fails the call.
    Strict,
    /// For a table, which keeps what it cannot decode. It is like `Strict`, but a schema that may not be read is the
    /// record's fault, because any producer can name one.
    Lasting,
}

impl Effort {
    fn is_strict(self) -> bool {
        matches!(self, Self::Strict | Self::Lasting)
    }
}

/// A key or value that has the prefix of a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The id of the schema. It is unknown only for a GUID.
    pub id: Option<SchemaId>,
    /// The JSON text, or the reason why there is none.
    pub json: Result<String, String>,
    /// Why the producer may have meant something else than the JSON.
    pub warning: Option<String>,
    /// The encoded indexes of a Protobuf message. They are empty for other formats, and for the file's first message.
    pub message_indexes: Vec<u8>,
}

/// The parts of a record that have the prefix of a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedRecord {
    /// The key.
    pub key: Option<Decoded>,
    /// The value.
    pub value: Option<Decoded>,
}

impl DecodedRecord {
    /// The key as JSON, if it was decoded.
    #[must_use]
    pub fn key_json(&self) -> Option<&str> {
        self.key.as_ref()?.json.as_deref().ok()
    }

    /// The value as JSON, if it was decoded.
    #[must_use]
    pub fn value_json(&self) -> Option<&str> {
        self.value.as_ref()?.json.as_deref().ok()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Key,
    Value,
}

/// The schema that a part names, and its payload. Newer serializers can put the schema's GUID into a header, followed by
/// Protobuf's message indexes.
fn split(message: &Message, part: Part) -> Option<(SchemaKey, Vec<u8>)> {
    let (bytes, header) = match part {
        Part::Key => (message.key.as_deref()?, "__key_schema_id"),
        Part::Value => (message.value.as_deref()?, "__value_schema_id"),
    };
    let named = message.headers.iter().rfind(|it| it.key == header);
    let guid = named.and_then(|it| it.value.as_deref()?.strip_prefix(&[1])?.split_first_chunk());
    match guid {
        Some((guid, indexes)) => Some((
            SchemaKey::Guid(SchemaGuid(*guid)),
            [indexes, bytes].concat(),
        )),
        None => unframe(bytes).map(|(id, payload)| (SchemaKey::Id(id), payload.to_vec())),
    }
}

/// The message indexes with which a Protobuf payload starts: a count and that many indexes, all as zigzag varints.
fn message_indexes(payload: &[u8]) -> Vec<u8> {
    let count = usize::from(payload.first().map_or(0, |zigzag| zigzag / 2));
    if count == 0 {
        return Vec::new();
    }

    let mut last_bytes = payload.iter().zip(1..).filter(|(byte, _)| **byte < 0x80);
    let len_bytes = last_bytes.nth(count).map_or(0, |(_, len_bytes)| len_bytes);
    payload[..len_bytes].to_vec()
}

/// Decodes the records of one command, request or stream.
pub struct Decoder {
    registry: Registry,
    parsers: Arc<dyn SchemaParsers>,
    clock: Arc<dyn Clock>,
    effort: Effort,
    schemas: BTreeMap<SchemaKey, (SchemaId, ResolvedSchema)>,
    schemas_bytes: usize,
    /// The recent failed lookups for keys and for values, with their time and reason. Integer keys often look like
    /// prefixes, and must not use up the lookups of values.
    misses: [BTreeMap<SchemaKey, (Duration, String)>; 2],
    /// When and why the registry last did not respond.
    outage: Option<(Duration, String)>,
}

impl Decoder {
    /// Decodes with the schemas of `registry`.
    #[must_use]
    pub fn new(
        registry: Registry,
        parsers: Arc<dyn SchemaParsers>,
        clock: Arc<dyn Clock>,
        effort: Effort,
    ) -> Self {
        Self {
            registry,
            parsers,
            clock,
            effort,
            schemas: BTreeMap::new(),
            schemas_bytes: 0,
            misses: Default::default(),
            outage: None,
        }
    }

    /// Decodes records. The result has one entry for each.
    ///
    /// # Errors
    /// The registry is unavailable, except with [`Effort::Bounded`]. With [`Effort::Strict`], also if the parsers are, or if
    /// the schema of a value may not be read.
    pub fn decode<'a>(
        &'a mut self,
        messages: &'a [Message],
    ) -> BoxFuture<'a, Result<Vec<DecodedRecord>, RegistryFault>> {
        Box::pin(async move {
            let mut records = vec![DecodedRecord::default(); messages.len()];
            let mut room_bytes = match self.effort {
                Effort::Bounded => BOUNDED_BYTES_MAX,
                Effort::Thorough | Effort::Strict | Effort::Lasting => usize::MAX,
            };
            for part in [Part::Value, Part::Key] {
                let mut by_schema = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
                for (index, message) in messages.iter().enumerate() {
                    if let Some((key, payload)) = split(message, part) {
                        by_schema.entry(key).or_default().extend([(index, payload)]);
                    }
                }
                for (key, (indexes, payloads)) in by_schema {
                    let found = self.find(key, part).await?;
                    let mut named = Vec::new();
                    if matches!(&found, Ok((_, it)) if it.schema_type == SchemaType::Protobuf) {
                        named.extend(payloads.iter().map(|it| message_indexes(it)));
                    }
                    let mut named = named.into_iter();

                    let (id, texts) = match (found, key) {
                        (Ok((id, schema)), _) => (
                            Some(id),
                            self.run(&schema, payloads, &mut room_bytes).await?,
                        ),
                        (Err(why), SchemaKey::Id(id)) => (Some(id), vec![Err(why); indexes.len()]),
                        (Err(why), SchemaKey::Guid(_)) => (None, vec![Err(why); indexes.len()]),
                    };
                    for (index, json) in indexes.into_iter().zip(texts) {
                        let decoded = Some(Decoded {
                            id: id.filter(|id| id.0 > 0),
                            warning: json.as_ref().ok().and_then(|it| it.warning.clone()),
                            json: json.map(|it| it.text),
                            message_indexes: named.next().unwrap_or_default(),
                        });
                        match part {
                            Part::Key => records[index].key = decoded,
                            Part::Value => records[index].value = decoded,
                        }
                    }
                }
            }
            Ok(records)
        })
    }

    /// The type of the values that have this schema and these message indexes, or the reason why there is none.
    ///
    /// # Errors
    /// The registry or the parsers are unavailable.
    pub fn value_type(
        &mut self,
        id: SchemaId,
        message_indexes: Vec<u8>,
    ) -> BoxFuture<'_, Result<Result<ValueType, String>, RegistryFault>> {
        Box::pin(async move {
            let schema = match self.find(SchemaKey::Id(id), Part::Value).await? {
                Ok((_, schema)) => schema,
                Err(why) => return Ok(Err(why)),
            };

            let job = SchemaJob::Columns {
                schema,
                message_indexes,
            };
            match self.parsers.run(job).await {
                Ok(JobOutput::Columns(value_type)) => Ok(Ok(value_type)),
                Ok(_) => Ok(Err(
                    "the parser returned the result of another job".to_owned()
                )),
                Err(JobError::Unavailable(why)) => {
                    Err(Kind::ParsersUnavailable.because(why).into())
                }
                Err(error) => Ok(Err(error.to_string())),
            }
        })
    }

    /// The schema with its id, or the reason why it is not available.
    async fn find(
        &mut self,
        key: SchemaKey,
        part: Part,
    ) -> Result<Result<(SchemaId, ResolvedSchema), String>, RegistryFault> {
        if let Some(known) = self.schemas.get(&key) {
            return Ok(Ok(known.clone()));
        }
        let (misses, now) = (&mut self.misses[part as usize], self.clock.now());
        let is_recent = |(at, _): &(Duration, String)| now < *at + MISS_LIFETIME;
        misses.retain(|_, miss| is_recent(miss));
        if let Some((_, why)) = misses
            .get(&key)
            .or(self.outage.as_ref().filter(|it| is_recent(it)))
        {
            return Ok(Err(why.clone()));
        }
        let is_strict = self.effort.is_strict();
        let has_room = misses.len() < MISSES_MAX;
        if !has_room && !is_strict {
            return Ok(Err(
                "the schema was not looked up, because many others were unknown".to_owned(),
            ));
        }
        let fetching = async {
            let found = self.registry.schema(key).await?;
            Ok((found.id, self.registry.resolve(&found.schema).await?))
        };
        let fault = match Box::pin(fetching).await {
            Ok(found) => {
                self.remember(key, found.clone());
                return Ok(Ok(found));
            }
            Err(fault) => fault,
        };
        let is_about_schema = match &fault {
            RegistryFault::Refused(error) => {
                !is_strict || !matches!(error.kind, Kind::Outdated | Kind::ParsersUnavailable)
            }
            // An integer key can name anyone's schema by chance.
            RegistryFault::Cluster(error) => {
                error.access() == Some(floe_client::AccessFault::Denied)
                    && (self.effort != Effort::Strict || part == Part::Key)
            }
            RegistryFault::External(_) => false,
        };
        let miss = (self.clock.now(), fault.to_string());
        match (is_about_schema, self.effort) {
            (true, _) if has_room => drop(misses.insert(key, miss.clone())),
            (true, _) => {}
            (false, Effort::Bounded) => self.outage = Some(miss.clone()),
            (false, _) => return Err(fault),
        }
        Ok(Err(miss.1))
    }

    fn remember(&mut self, key: SchemaKey, found: (SchemaId, ResolvedSchema)) {
        if self.schemas_bytes > SCHEMAS_BYTES_MAX {
            (self.schemas, self.schemas_bytes) = Default::default();
        }
        let imports = found
            .1
            .imports
            .iter()
            .map(|(name, text)| name.len() + text.len());
        self.schemas_bytes += found.1.text.len() + imports.sum::<usize>();
        self.schemas.insert(key, found);
    }

    /// Decodes the payloads of one schema, and subtracts the size of the results from `room_bytes`.
    async fn run(
        &self,
        schema: &ResolvedSchema,
        payloads: Vec<Vec<u8>>,
        room_bytes: &mut usize,
    ) -> Result<Vec<Result<DecodedJson, String>>, RegistryFault> {
        let (mut texts, mut rest) = (Vec::new(), payloads.as_slice());
        // The payloads that are tried alone, since a job with all of them has failed.
        let mut alone = 0;
        while !rest.is_empty() && *room_bytes > 0 {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|payload| {
                bytes += payload.len();
                bytes <= JOB_BYTES && alone == 0
            });
            let (chunk, later) = rest.split_at(fitting.count().max(1));
            let job = SchemaJob::Decode {
                schema: schema.clone(),
                payloads: chunk.to_vec(),
            };
            let results = match self.parsers.run(job).await {
                Ok(JobOutput::Decoded(results)) if results.len() == chunk.len() => results,
                Err(JobError::Unavailable(why)) if self.effort.is_strict() => {
                    return Err(RegistryFault::Refused(
                        Kind::ParsersUnavailable.because(why),
                    ));
                }
                Err(JobError::Aborted(_)) if self.effort != Effort::Bounded && chunk.len() > 1 => {
                    alone = chunk.len();
                    continue;
                }
                Err(error) => {
                    // Each further job could take as long again.
                    if self.effort == Effort::Bounded && !matches!(error, JobError::Invalid(_)) {
                        *room_bytes = 0;
                    }
                    vec![Err(error.to_string()); chunk.len()]
                }
                Ok(_) => vec![
                    Err("the parser returned the result of another job".to_owned());
                    chunk.len()
                ],
            };
            *room_bytes =
                room_bytes.saturating_sub(results.iter().flatten().map(|it| it.text.len()).sum());
            texts.extend(results);
            (rest, alone) = (later, alone.saturating_sub(1));
        }
        texts.resize(
            payloads.len(),
            Err("other records have used up the limits of decoding".to_owned()),
        );
        Ok(texts)
    }
}
