//! The route `topics/T/latest`: gets the newest record of a key, lists a prefix, or streams changes.

mod source;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_access::Principal;
use floe_admin::topics::RecordRow;
use floe_client::{Error, ErrorKind, PartitionIndex, Table};
use floe_model::{Level, bytes_from_hex};
use floe_web::{Answer, Document, Request, StatusCode};
use serde::Serialize;
use serde_json::json;

pub(crate) use self::stream::Watches;
use crate::api::Api;
use crate::decoding::Decoding;
use crate::error::ApiError;
use crate::query::{flag, number};
use crate::records::shown;
use crate::snapshot::Poller;

/// The default and maximum number of records per response.
const RECORDS: usize = 100;
const RECORDS_MAX: usize = 1000;
/// How long a request to one partition is retried.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const PARTITIONER_HINT: &str = "if all producers partition keys as Floe and Java do, \
                                assume_default_partitioner=1 needs only the key's partition";

/// The keys that a request names.
enum Selection {
    Keys(Vec<Bytes>),
    Prefix(String),
}

impl Selection {
    fn of(request: &Request) -> Result<Self, ApiError> {
        let texts = request.parameters("key");
        // Percent-decoding replaces invalid UTF-8, which would silently select another key.
        if texts
            .iter()
            .any(|key| key.contains(char::REPLACEMENT_CHARACTER))
        {
            return Err(ApiError::invalid(
                "key must be UTF-8 text; use key_hex for this key",
            ));
        }
        let mut keys: Vec<_> = texts.into_iter().map(Bytes::from).collect();
        for hex in request.parameters("key_hex") {
            let invalid = || ApiError::invalid("key_hex must be hexadecimal");
            keys.push(bytes_from_hex(&hex).ok_or_else(invalid)?.into());
        }
        match (keys.is_empty(), request.parameter("prefix")) {
            (true, prefix) => Ok(Self::Prefix(prefix.unwrap_or_default())),
            (false, None) => Ok(Self::Keys(keys)),
            (false, Some(_)) => Err(ApiError::invalid(
                "specify either keys or a prefix, not both",
            )),
        }
    }
}

/// The topic that a request reads, and where its keys are looked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TableTopic {
    name: String,
    has_default_partitioner: bool,
    /// Whether records are decoded, which a watch can share only with others that decode.
    decodes: bool,
}

impl TableTopic {
    fn of(request: &Request, name: &str) -> Result<Self, ApiError> {
        Ok(Self {
            name: name.to_owned(),
            has_default_partitioner: flag(request, "assume_default_partitioner")?,
            decodes: flag(request, "decode")?,
        })
    }

    async fn decoding(&self, poller: &Poller) -> Result<Decoding, Error> {
        match self.decodes {
            true => Decoding::start(poller).await,
            false => Ok(Decoding::default()),
        }
    }

    /// Names the parameter that may avoid an unavailable partition.
    fn explain(&self, error: Error) -> ApiError {
        let is_unavailable = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut);
        match is_unavailable && !self.has_default_partitioner {
            true => ApiError::from(error).noting(PARTITIONER_HINT),
            false => error.into(),
        }
    }
}

async fn open(poller: &Poller, topic: &TableTopic) -> Result<Table, Error> {
    let mut table = poller.client().await?.table(&topic.name).await?;
    if topic.has_default_partitioner {
        table = table.assume_default_partitioner();
    }
    Ok(table.timeout(READ_TIMEOUT))
}

impl Api {
    /// Handles `GET topics/T/latest`.
    pub(crate) async fn latest(
        self: &Arc<Self>,
        principal: &Principal,
        request: &Request,
        topic: &str,
    ) -> Result<Answer, ApiError> {
        let topic = &TableTopic::of(request, topic)?;
        if request.wants_events() {
            return Ok(self.watch(principal, request, topic));
        }
        let selection = Selection::of(request)?;
        let table = open(&self.poller, topic).await?;
        let document = match selection {
            Selection::Keys(keys) => get(&table, topic, &keys).await?,
            Selection::Prefix(prefix) => {
                let (level, decoding) = (
                    self.poller.broker.feature_level(),
                    topic.decoding(&self.poller).await?,
                );
                list(&table, &prefix, request, level, &decoding).await?
            }
        };
        Ok(document.into())
    }
}

/// The response to a get.
#[derive(Serialize)]
struct FoundRecord<'a> {
    #[serde(flatten)]
    record: RecordRow<'a>,
    /// The partitions that could not be searched for a newer record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unavailable_partitions: Vec<PartitionIndex>,
}

async fn get(table: &Table, topic: &TableTopic, keys: &[Bytes]) -> Result<Document, ApiError> {
    let [key] = keys else {
        return Err(ApiError::invalid(
            "specify one key; only an event stream accepts several",
        ));
    };
    let lookup = table.get_checked([key.clone()]).await;
    let mut lookup = lookup.map_err(|error| topic.explain(error))?;
    let unavailable_partitions = lookup.unavailable_partitions;
    let Some(message) = lookup.records.pop().flatten() else {
        let reason = match unavailable_partitions.is_empty() {
            true => "the key has no value",
            false => {
                "the key was deleted, but unavailable partitions were not searched for a newer record"
            }
        };
        let error = ApiError::new(StatusCode::NOT_FOUND, "no_value", reason);
        return Err(error.unavailable_partitions(unavailable_partitions));
    };
    let found = FoundRecord {
        record: RecordRow::new(&message),
        unavailable_partitions,
    };
    Ok(Document::json(StatusCode::OK, &found))
}

async fn list(
    table: &Table,
    prefix: &str,
    request: &Request,
    level: Level,
    decoding: &Decoding,
) -> Result<Document, ApiError> {
    let limit = number(request, "limit")?.unwrap_or(RECORDS);
    let limit = limit.clamp(1, RECORDS_MAX);
    // Ask for one more record, to learn whether there is another page.
    let mut builder = table.list().prefix(prefix).limit(limit + 1);
    // The next request may reach a node of an older release, which would refuse the longer cursor.
    if level >= Level::TOPIC_DEFAULTS {
        builder = builder.include_moved_keys();
    }
    if let Some(after) = request.parameter("after") {
        let cursor = after.parse().map_err(|_| {
            ApiError::invalid(
                "invalid cursor; pass the 'next' value of the previous response unchanged",
            )
        })?;
        builder = builder.resume(cursor);
    }
    let mut listing = builder.start();
    let (mut records, mut cursor, mut next) = (Vec::new(), None, None);
    while let Some(message) = listing.next().await {
        let message = message?;
        if records.len() == limit {
            next = cursor.take();
            break;
        }
        // Records are truncated one by one, because a whole page of them can be large.
        records.push(shown(&message, &decoding.one(&message).await));
        cursor = Some(listing.cursor().clone());
    }
    let next = next.map(|cursor| cursor.to_string());
    let mut page = json!({ "records": records, "next": next });
    let unavailable = listing.unavailable_partitions();
    if !unavailable.is_empty() {
        page["unavailable_partitions"] = json!(unavailable);
    }
    Ok(Document::json(StatusCode::OK, &page))
}
