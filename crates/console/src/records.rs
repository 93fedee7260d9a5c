//! The API routes that list a topic's records and return a single record.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use floe_admin::offsets::{LogPosition, TimeRange, find_offsets, misdated_partitions};
use floe_admin::topics::RecordRow;
use floe_client::{
    Admin, ErrorKind, Message, Offset, PartitionIndex, PieceReader, Start, TopicName,
    TopicPartition,
};
use floe_model::ordering::CollectMap as _;
use floe_registry::{Decoded, DecodedRecord};
use floe_web::header::{CONTENT_DISPOSITION, HeaderValue};
use floe_web::{Document, Request, StatusCode};
use serde::Serialize;
use serde_json::json;

use crate::api::Api;
use crate::cursor::Cursor;
use crate::decoding::Decoding;
use crate::error::ApiError;
use crate::query::{flag, number, position};
use crate::search::{Direction, Filter, Misdated, Search, SearchPage, default_partitions};

/// The default and maximum number of records per response.
const RECORDS: usize = 50;
const RECORDS_MAX: usize = 1000;
/// A list truncates keys and values to this many bytes.
const SHOWN_BYTES: usize = 16 << 10;
/// Headers that a list shows.
const SHOWN_HEADERS: usize = 32;
/// The maximum number of partitions that one request can read. The paging cursor holds an offset per partition, and
/// must fit into a URL.
const PARTITIONS_MAX: usize = 500;
/// A byte limit so small that a read returns only the batch that contains the record.
const ONE_BATCH: usize = 1;
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// A record as the API's record list shows it. A long key or value is truncated, and its full length is given in a
/// separate field.
#[derive(Serialize)]
struct ShownRecord<'a> {
    #[serde(flatten)]
    row: RecordRow<'a>,
    /// The full length of a truncated key.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_bytes: Option<usize>,
    /// The full length of a truncated value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<usize>,
    /// The total number of headers, if some were omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_total: Option<usize>,
    /// Whether any part of the record, including a header, was truncated or omitted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
    /// The key, if decoding was requested and the key has the prefix of a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<ShownJson<'a>>,
    /// The same for the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema: Option<ShownJson<'a>>,
}

impl<'a> ShownRecord<'a> {
    fn whole(message: &'a Message, decoded: &'a DecodedRecord) -> Self {
        let whole = |part: &'a Decoded| ShownJson::within(part, usize::MAX);

        Self {
            row: RecordRow::new(message),
            key_bytes: None,
            value_bytes: None,
            headers_total: None,
            truncated: false,
            key_schema: decoded.key.as_ref().map(whole),
            value_schema: decoded.value.as_ref().map(whole),
        }
    }
}

/// A decoded key or value. The JSON is sent as text, because a browser would round its large numbers.
#[derive(Serialize)]
struct ShownJson<'a> {
    id: Option<u32>,
    json: Option<&'a str>,
    /// Why there is no JSON.
    error: Option<&'a str>,
    /// Why the JSON may not be what the producer meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'a str>,
    truncated: bool,
}

impl<'a> From<&'a Decoded> for ShownJson<'a> {
    fn from(decoded: &'a Decoded) -> Self {
        Self::within(decoded, SHOWN_BYTES)
    }
}

impl<'a> ShownJson<'a> {
    fn within(decoded: &'a Decoded, bytes_max: usize) -> Self {
        let whole = decoded.json.as_deref().ok();
        let json = whole.and_then(|json| json.get(..json.floor_char_boundary(bytes_max)));

        Self {
            id: decoded.id.map(|id| id.0),
            json,
            error: decoded.json.as_ref().err().map(String::as_str),
            warning: decoded.warning.as_deref(),
            truncated: json.map(str::len) != whole.map(str::len),
        }
    }
}

/// Decodes records, and converts them to their truncated JSON form.
pub(crate) async fn all_shown(messages: &[Message], decoding: &Decoding) -> Vec<serde_json::Value> {
    let decoded = decoding.all(messages).await;
    messages
        .iter()
        .zip(&decoded)
        .map(|(message, decoded)| shown(message, decoded))
        .collect()
}

/// Converts a record to its truncated JSON form.
pub(crate) fn shown(message: &Message, decoded: &DecodedRecord) -> serde_json::Value {
    with_shown(message, decoded, |shown| {
        serde_json::to_value(shown).unwrap_or_default()
    })
}

/// The `record` event with a record's truncated JSON form.
pub(crate) fn record_event(message: &Message, decoded: &DecodedRecord) -> floe_web::Event {
    with_shown(message, decoded, |shown| {
        floe_web::Event::json("record", shown)
    })
}

fn with_shown<T>(
    message: &Message,
    decoded: &DecodedRecord,
    encode: impl FnOnce(&ShownRecord<'_>) -> T,
) -> T {
    let mut cut = message.clone();
    let key_bytes = shorten(&mut cut.key);
    let value_bytes = shorten(&mut cut.value);
    let headers_total = (cut.headers.len() > SHOWN_HEADERS).then_some(cut.headers.len());
    cut.headers.truncate(SHOWN_HEADERS);
    let mut truncated = key_bytes.or(value_bytes).or(headers_total).is_some();
    for header in &mut cut.headers {
        truncated |= shorten(&mut header.value).is_some();
        let mut key = Some(header.key.clone());
        truncated |= shorten(&mut key).is_some();
        header.key = key.unwrap_or_default();
    }
    let shown = ShownRecord {
        row: RecordRow::new(&cut),
        key_bytes,
        value_bytes,
        headers_total,
        truncated,
        key_schema: decoded.key.as_ref().map(ShownJson::from),
        value_schema: decoded.value.as_ref().map(ShownJson::from),
    };
    encode(&shown)
}

/// Truncates long data, at a character boundary if it is UTF-8. Returns the original length if it was
/// truncated.
fn shorten(bytes: &mut Option<Bytes>) -> Option<usize> {
    let whole = bytes.as_mut().filter(|bytes| bytes.len() > SHOWN_BYTES)?;
    let length = whole.len();
    let mut end = SHOWN_BYTES;
    if std::str::from_utf8(whole).is_ok() {
        // Step back over UTF-8 continuation bytes.
        while end > 0 && whole[end] & 0xc0 == 0x80 {
            end -= 1;
        }
    }
    whole.truncate(end);
    Some(length)
}

/// Adds to `next` the partitions that were read to their ends, if compaction has passed those ends meanwhile. It may
/// have replaced unread records with newer ones.
async fn past_compaction(
    admin: &Admin,
    topic: &TopicName,
    places: Vec<(PartitionIndex, Offset, Offset)>,
    next: Option<Cursor>,
) -> Result<Option<Cursor>, ApiError> {
    let mut open = next.map(|next| next.0).unwrap_or_default();
    for (partition, _, end) in places {
        let Entry::Vacant(finished) = open.entry(partition) else {
            continue;
        };
        let topic = topic.clone();
        let place = TopicPartition { topic, partition };
        match admin.end_after_compaction(&place, end).await {
            Ok(Some(_)) => {
                finished.insert(end);
            }
            Ok(None) => {}
            // Exports must keep working during a rolling upgrade.
            Err(error) if error.kind() == ErrorKind::Incompatible => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok((!open.is_empty()).then_some(Cursor(open)))
}

/// The selection of records that a request specifies.
pub(crate) struct RecordQuery {
    pub(crate) topic: TopicName,
    pub(crate) partition_count: u32,
    /// Those to look in.
    pub(crate) partitions: Vec<PartitionIndex>,
    pub(crate) filter: Filter,
    pub(crate) decoding: Decoding,
}

impl RecordQuery {
    /// The selected partitions, or `None` if all are selected.
    fn subset(&self) -> Option<Vec<u32>> {
        let indexes = self.partitions.iter().map(|index| index.0);
        (self.partitions.len() < self.partition_count as usize).then(|| indexes.collect())
    }

    /// Lowers the `ends` of the logs to the `limits`, except where that could hide records of the time `range`. Those
    /// partitions are filtered instead.
    async fn stop_at(
        &mut self,
        pieces: &PieceReader,
        limits: BTreeMap<PartitionIndex, Offset>,
        range: Option<TimeRange>,
        ends: &mut BTreeMap<PartitionIndex, Offset>,
        now_ms: i64,
    ) -> Result<(), ApiError> {
        let mut misdated = BTreeSet::new();
        if let Some(range) = range {
            let remainders = limits.iter().filter_map(|(&partition, &limit)| {
                let topic = self.topic.clone();
                Some((
                    TopicPartition { topic, partition },
                    limit..*ends.get(&partition)?,
                ))
            });
            let found = misdated_partitions(pieces, remainders.collect(), now_ms).await?;

            misdated.extend(found.into_iter().map(|place| place.partition));
            self.filter.misdated = (!misdated.is_empty()).then(|| Misdated {
                partitions: misdated.clone(),
                range,
            });
        }

        for (partition, end) in ends.iter_mut().filter(|(it, _)| !misdated.contains(*it)) {
            *end = limits.get(partition).map_or(*end, |&limit| limit.min(*end));
        }
        Ok(())
    }
}

impl Api {
    /// Parses the query parameters that select partitions and records.
    pub(crate) async fn record_query(
        &self,
        request: &Request,
        topic: &str,
    ) -> Result<RecordQuery, ApiError> {
        let admin = self.admin().await?;
        let info = admin.describe_topic(topic).await?;
        let partition_count = u32::try_from(info.partitions.len()).unwrap_or(u32::MAX);
        let filter = Filter::of(request)?;
        let partitions = partitions_to_read(request, topic, partition_count, &filter)?;
        Ok(RecordQuery {
            topic: info.name,
            partition_count,
            partitions,
            filter,
            decoding: self.decoding(request).await?,
        })
    }

    pub(crate) async fn pieces(&self) -> Result<&PieceReader, ApiError> {
        let connect = || async { Ok(self.poller.client().await?.pieces()) };
        let pieces = self.pieces.get_or_try_init(connect).await;
        pieces.map_err(|error: floe_client::Error| ApiError::from(error))
    }

    /// Handles `GET topics/T/records`: lists the newest records first, or reads forwards from a position.
    pub(crate) async fn records(
        &self,
        request: &Request,
        topic: &str,
    ) -> Result<Document, ApiError> {
        let now_ms = self.poller.env.clock.wall_ms();
        let place = position(request, "from", now_ms)?.unwrap_or(LogPosition::End);
        let until = position(request, "until", now_ms)?;
        let direction = match place {
            LogPosition::End => Direction::Backwards,
            _ => Direction::Forwards,
        };
        let limit = number(request, "limit")?.unwrap_or(RECORDS);
        let after: Option<Cursor> = match request.parameter("after") {
            Some(after) => Some(after.parse().map_err(ApiError::invalid)?),
            None => None,
        };
        let mut record_query = self.record_query(request, topic).await?;
        let (admin, pieces) = (self.admin().await?, self.pieces().await?);
        let searched = record_query.subset();
        let admin = admin.select_partitions(searched.as_deref().unwrap_or_default());
        // The high watermarks are read first, so that new records are not mistaken for an open transaction.
        let watermarks = match until {
            None => known(&admin.offsets(topic, Start::End).await?),
            Some(_) => BTreeMap::new(),
        };
        let [starts, mut ends] = bounds(&admin, topic).await?;
        if let Some(until) = until {
            let limits = find_offsets(&admin, topic, until).await?;
            let range = TimeRange::between(place, Some(until));
            Box::pin(record_query.stop_at(pieces, limits, range, &mut ends, now_ms)).await?;
        }
        let is_held_back = ends.iter().any(|(at, end)| watermarks.get(at) > Some(end));
        let begins: BTreeMap<_, _> = match (after, direction) {
            (Some(Cursor(after)), _) => after,
            (None, Direction::Backwards) => ends.clone(),
            (None, Direction::Forwards) => find_offsets(&admin, topic, place).await?,
        };
        let places = record_query.partitions.iter().filter_map(|partition| {
            let (begin, start) = (*begins.get(partition)?, *starts.get(partition)?);
            let end = start.max(*ends.get(partition)?);
            Some(match direction {
                Direction::Backwards => (*partition, begin.min(end), start),
                Direction::Forwards => (*partition, begin.clamp(start, end), end),
            })
        });
        let search = Search {
            pieces,
            env: &self.poller.env,
            topic: &record_query.topic,
            filter: &record_query.filter,
            decoding: &record_query.decoding,
            direction,
            limit: limit.clamp(1, RECORDS_MAX),
        };
        let _turn = match record_query.filter.is_empty() {
            true => None,
            false => self.searches.acquire().await.ok(),
        };
        let places: Vec<_> = places.collect();
        let mut found = search.step(places.clone()).await?;
        if flag(request, "past_compaction")? && direction == Direction::Forwards && until.is_none()
        {
            found.next =
                Box::pin(past_compaction(&admin, search.topic, places, found.next)).await?;
        }
        let records = all_shown(&found.messages, search.decoding).await;
        Ok(self.page(found, &records, &record_query, is_held_back))
    }

    fn page(
        &self,
        found: SearchPage,
        records: &[serde_json::Value],
        query: &RecordQuery,
        is_held_back: bool,
    ) -> Document {
        let searched = query.subset();
        let only = searched.as_ref().filter(|searched| searched.len() == 1);
        let misdated = query.filter.misdated.iter().flat_map(|it| &it.partitions);

        Document::json(
            StatusCode::OK,
            &json!({
                "time_ms": self.poller.env.clock.wall_ms(),
                "records": records,
                "next": found.next.map(|next| next.to_string()),
                "looked_at": found.records,
                "unreadable": found.unreadable,
                "misdated_partitions": Vec::from_iter(misdated.map(|index| index.0)),
                "reached_ms": found.reached_ms,
                "partition": only.map(|only| only[0]),
                "partitions": searched,
                "held_back": is_held_back,
            }),
        )
    }

    /// Handles `GET topics/T/records/P/OFFSET`: returns one complete record, or only its raw value with
    /// `?value`.
    pub(crate) async fn record(
        &self,
        request: &Request,
        topic: &str,
        partition: &str,
        offset: &str,
    ) -> Result<Document, ApiError> {
        let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse()) else {
            return Err(ApiError::invalid(
                "expected a path of the form records/PARTITION/OFFSET",
            ));
        };
        let message = self.read_one(topic, partition, offset).await?;
        if request.parameter("value").is_none() {
            let decoded = self.decoding(request).await?.one(&message).await;
            return Ok(Document::json(
                StatusCode::OK,
                &ShownRecord::whole(&message, &decoded),
            ));
        }
        let value = message.value.unwrap_or_default();
        let extension = extension_of(&value);
        // Serve the value as a download, so that the browser never renders it in the console's origin.
        let document = Document::new(StatusCode::OK, "application/octet-stream", value);
        let name = format!("attachment; filename=\"{topic}-{partition}-{offset}.{extension}\"");
        let name = HeaderValue::try_from(name).map_err(ApiError::invalid)?;
        Ok(document.with(CONTENT_DISPOSITION, name))
    }

    pub(crate) async fn read_one(
        &self,
        topic: &str,
        partition: u32,
        offset: i64,
    ) -> Result<Message, ApiError> {
        let place = TopicPartition {
            topic: TopicName::new(topic).map_err(ApiError::invalid)?,
            partition: PartitionIndex(partition),
        };
        let pieces = self.pieces().await?;
        let piece = pieces.read(&place, Offset(offset), ONE_BATCH, READ_TIMEOUT);
        let found = match piece.await {
            Ok(piece) => piece.messages.into_iter().next(),
            Err(error) if error.kind() == ErrorKind::OutOfRange => None,
            Err(error) => return Err(ApiError::from(error)),
        };
        found
            .filter(|message| message.offset.0 == offset)
            .ok_or_else(|| {
                let error =
                    format!("partition {partition} of '{topic}' has no record at offset {offset}");
                let next = format!("floe topic describe {topic}");
                ApiError::new(StatusCode::NOT_FOUND, "not_found", error).next(next)
            })
    }
}

/// Selects the partitions that a request reads.
///
/// A key search reads the partition that Floe's client and Kafka's Java client choose for the key. With `everywhere`,
/// it reads all partitions, because other clients use other partitioners and topics gain partitions. If the topic has
/// too many for that, it reads those that the common clients choose.
fn partitions_to_read(
    request: &Request,
    topic: &str,
    partition_count: u32,
    filter: &Filter,
) -> Result<Vec<PartitionIndex>, ApiError> {
    if let Some(text) = request
        .parameter("partition")
        .filter(|text| !text.is_empty())
    {
        return match text.parse::<u32>() {
            Ok(index) if index < partition_count => Ok(vec![PartitionIndex(index)]),
            _ => {
                let last = partition_count.saturating_sub(1);
                Err(ApiError::invalid(format!(
                    "'{topic}' has partitions 0 to {last}"
                )))
            }
        };
    }
    let is_everywhere = filter.keys.is_empty() || request.parameter("everywhere").is_some();
    if is_everywhere && partition_count as usize <= PARTITIONS_MAX {
        return Ok((0..partition_count).map(PartitionIndex).collect());
    }
    let mut likely = BTreeSet::new();
    for key in &filter.keys {
        let [java, others @ ..] = default_partitions(key, partition_count);
        likely.insert(java);
        if is_everywhere {
            likely.extend(others);
        }
    }
    if likely.is_empty() || likely.len() > PARTITIONS_MAX {
        return Err(ApiError::invalid(format!(
            "'{topic}' has {partition_count} partitions, which is too many to list at once; select one"
        )));
    }
    Ok(likely.into_iter().collect())
}

/// Returns the first offset and the last stable offset of each partition.
async fn bounds(
    admin: &Admin,
    topic: &str,
) -> Result<[BTreeMap<PartitionIndex, Offset>; 2], ApiError> {
    let (starts, ends) = futures::try_join!(
        admin.offsets(topic, Start::Start),
        admin.last_stable_offsets(topic)
    )?;
    Ok([known(&starts), known(&ends)])
}

/// The file extension of a downloaded value.
fn extension_of(value: &[u8]) -> &'static str {
    let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(value).is_ok();
    match std::str::from_utf8(value) {
        Ok(text) if text.trim_start().starts_with(['{', '[']) && is_json() => "json",
        Ok(text) if !text.contains('\0') => "txt",
        _ => "bin",
    }
}

fn known(offsets: &BTreeMap<PartitionIndex, Option<Offset>>) -> BTreeMap<PartitionIndex, Offset> {
    let known = offsets.iter();
    known
        .filter_map(|(partition, offset)| Some((*partition, (*offset)?)))
        .collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_is_named_after_its_content() {
        assert_eq!(extension_of(b" {\"a\": 1}"), "json");
        assert_eq!(extension_of(b"[INFO] <html>"), "txt");
        assert_eq!(extension_of(b"\0\0\0*"), "bin");
        assert_eq!(extension_of(b"\xff"), "bin");
    }

    #[test]
    fn a_long_text_is_cut_between_two_characters() {
        let mut text = Some(Bytes::from("a".repeat(SHOWN_BYTES - 1) + "äb"));
        assert_eq!(shorten(&mut text), Some(SHOWN_BYTES + 2));
        assert_eq!(text.unwrap().len(), SHOWN_BYTES - 1);
        let mut short = Some(Bytes::from_static(b"\xff"));
        assert_eq!(shorten(&mut short), None);
    }
}
