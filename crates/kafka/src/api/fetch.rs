//! Fetch: returns record batches up to the high watermark.
//!
//! With the isolation level `read_committed`, the batches end at the last stable offset, and the response lists the
//! aborted transactions among them, whose records the client skips. With `read_uncommitted` that list is null, because
//! some clients would skip the listed records at either level.
//!
//! A long poll wakes as soon as new records are committed. If reading a partition fails, the response is sent
//! immediately, so that the client can find the leader. The response is also sent immediately if the client's
//! last fetched epoch shows that the client's log has diverged from the leader's log (KIP-320).
//!
//! A leader redirects a consumer in another rack to a follower in that rack, with a response that has no records
//! (KIP-392). A follower that cannot serve the consumer redirects it back in the same way.

mod locality;
pub(crate) mod redirects;
pub(crate) mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use floe_access::QuotaKey;
use floe_broker::api::{
    EpochEnd, Error, Fetch, FetchPart, Isolation, LogEnds, PartitionKey, PartitionRead,
};
use floe_kafka_codec::messages::{
    AbortedTransaction, FetchDivergingEpoch, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError, RecordSlices};
use floe_model::{LeaderEpoch, NodeId, Offset};

use crate::api::fetch::locality::Locality;
use crate::api::fetch::sessions::{
    FetchedTopic, KnownBounds, Outcome, PartitionFetch, SessionFetch,
};
use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::endpoints::kafka_id;
use crate::lookup::leader_hints::LeaderHints;
use crate::lookup::topic_lookup::{self, partition_key};
use crate::offsets_topic;

/// From this version on, topics are identified by id instead of by name.
const IDS_FROM: i16 = 13;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: FetchRequest,
) -> FetchResponse {
    // Charge zero bytes to learn whether the client is already above its quota. Such a client is throttled
    // regardless of how much data it requests.
    let throttle_ms = cx.charge(QuotaKey::ConsumerByteRate, 0.0);
    let is_session = request.session_epoch > 0;
    if throttle_ms > 0 && !is_session {
        return throttled(throttle_ms, 0);
    }
    let now = cx.env().clock.now();
    let sessions = &cx.shared.fetch_sessions;
    let opened = match sessions.open(&request, version >= IDS_FROM, now, &cx.env().rng) {
        Ok(opened) => opened,
        Err(error_code) => {
            return FetchResponse {
                error_code,
                ..FetchResponse::default()
            };
        }
    };
    let SessionFetch { session_id, wanted } = opened;
    if throttle_ms > 0 {
        return throttled(throttle_ms, session_id);
    }
    let replies = read_while_allowed(cx, &request, &wanted).await;
    let mut hints = LeaderHints::new(cx);
    let read_committed = isolation_of(request.isolation_level) == Isolation::ReadCommitted;
    let uses_racks = !request.rack_id.is_empty() && cx.broker().config().rack.is_some();
    let mut answer = TopicResponses::default();
    let mut outcomes = Vec::with_capacity(wanted.len());
    for (one, reply) in wanted.into_iter().zip(replies) {
        let mut response = match reply {
            Ok(reply) => answered(reply, &mut hints),
            Err(fault) => failed(&fault, &mut hints),
        };
        if uses_racks {
            locality::redirect_to_leader(&mut response, one.position.current_leader_epoch);
        }
        response.partition_index = one.partition.1;
        let aborted = response.aborted_transactions.take();
        response.aborted_transactions = read_committed.then(|| aborted.unwrap_or_default());
        let outcome = outcome_of(&one, &response);
        // Within a session, the response omits partitions that have not changed.
        let is_news =
            outcome.had_records || outcome.reported.is_none() || outcome.reported != one.reported;
        if is_news || session_id == 0 {
            answer.push(one.partition.0, response);
        }
        outcomes.push(outcome);
    }
    if session_id != 0 {
        sessions.record_response(session_id, outcomes);
    }
    let read_bytes = answer.size_bytes();
    FetchResponse {
        throttle_time_ms: match read_bytes {
            0 => 0,
            bytes => cx.charge(QuotaKey::ConsumerByteRate, bytes as f64),
        },
        session_id,
        responses: answer.topics,
        node_endpoints: hints.into_endpoints(),
        ..FetchResponse::default()
    }
}

/// Converts the isolation level of a Fetch or ListOffsets request.
pub(crate) fn isolation_of(isolation_level: i8) -> Isolation {
    match isolation_level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

/// Returns an empty response with a throttle time.
fn throttled(throttle_time_ms: i32, session_id: i32) -> FetchResponse {
    FetchResponse {
        throttle_time_ms,
        session_id,
        ..FetchResponse::default()
    }
}

/// Why a partition returns no records.
#[derive(Clone)]
enum Fault {
    /// The gateway detected the error.
    Here(KafkaError),
    /// The broker returned the error.
    Node(Error),
    /// The client's log has diverged from the leader's.
    Diverged { end: EpochEnd, log: LogEnds },
    /// The client should fetch from the follower on this node.
    Redirected { node: NodeId, log: LogEnds },
}

/// Reads the partitions. Withholds the records of topics whose read permission was revoked during
/// the long poll.
async fn read_while_allowed(
    cx: &RequestContext,
    request: &FetchRequest,
    wanted: &[PartitionFetch],
) -> Vec<Result<PartitionRead, Fault>> {
    let version = cx.broker().access().version();
    let locality = Locality::of(cx, &request.rack_id);
    let keys = find_keys(cx, wanted, &locality).await;
    let reading = pin!(read(cx, request, wanted, keys, &locality));
    let session_ended = &cx.connection.session_ended;
    let replies = session_ended.run_until_cancelled(reading).await;
    let Some(mut replies) = replies.filter(|_| !cx.principal.has_session_ended()) else {
        // A client whose token has expired reconnects with a new one, so its error must be retriable.
        let error = match cx.principal.token {
            Some(_) => KafkaError::NOT_LEADER_OR_FOLLOWER,
            None => KafkaError::TOPIC_AUTHORIZATION_FAILED,
        };
        return vec![Err(Fault::Here(error)); wanted.len()];
    };
    if cx.broker().access().version() != version && cx.broker().seems_closed() {
        let allowed = allowed_topics(cx, wanted).await;
        for (one, reply) in wanted.iter().zip(&mut replies) {
            if !allowed.contains(&one.partition.0) {
                *reply = Err(Fault::Here(allowed.error));
            }
        }
    }
    replies
}

async fn find_keys(
    cx: &RequestContext,
    wanted: &[PartitionFetch],
    locality: &Locality,
) -> Vec<Result<PartitionKey, Fault>> {
    let allowed = allowed_topics(cx, wanted).await;
    let mut topics = BTreeMap::new();
    let mut keys = Vec::with_capacity(wanted.len());
    for one in wanted {
        let (topic, index) = &one.partition;
        let topic_id = match topics.get(topic) {
            Some(&found) => found,
            None => {
                let found = match topic {
                    _ if !allowed.contains(topic) => Err(allowed.error),
                    FetchedTopic::Named(name) if &**name == offsets_topic::NAME => {
                        Ok(offsets_topic::ID)
                    }
                    FetchedTopic::Identified(offsets_topic::ID) => Ok(offsets_topic::ID),
                    FetchedTopic::Named(name) => topic_lookup::by_name(cx, name).await,
                    FetchedTopic::Identified(id) if cx.broker().has_topic(id) => Ok(*id),
                    FetchedTopic::Identified(_) => Err(KafkaError::UNKNOWN_TOPIC_ID),
                };
                topics.insert(topic, found);
                found
            }
        };
        let key = topic_id.and_then(|topic_id| partition_key(topic_id, *index));
        keys.push(match key {
            Ok(key) => check_position(cx, one, key, locality).await.map(|()| key),
            Err(error) => Err(Fault::Here(error)),
        });
    }
    keys
}

/// The topics that the client may read.
struct ReadableTopics {
    denied: BTreeSet<FetchedTopic>,
    error: KafkaError,
}

impl ReadableTopics {
    fn contains(&self, topic: &FetchedTopic) -> bool {
        !self.denied.contains(topic)
    }
}

async fn allowed_topics(cx: &RequestContext, wanted: &[PartitionFetch]) -> ReadableTopics {
    let mut readable = ReadableTopics {
        denied: BTreeSet::new(),
        error: KafkaError::NONE,
    };
    if cx.is_open() {
        return readable;
    }
    let state = cx.broker().metadata_state();
    let topics: BTreeSet<&FetchedTopic> = wanted.iter().map(|one| &one.partition.0).collect();
    let named = topics.into_iter().filter_map(|topic| {
        let name = match topic {
            FetchedTopic::Named(name) => &**name,
            FetchedTopic::Identified(offsets_topic::ID) => offsets_topic::NAME,
            // An unknown topic id needs no authorization, and is reported as unknown.
            FetchedTopic::Identified(id) => state.topic(id)?.name.as_str(),
        };
        Some((topic, name))
    });
    let named: Vec<(&FetchedTopic, &str)> = named.collect();
    let names = named.iter().map(|(_, name)| *name);
    let allowed = cx.may_use_topics(ApiKey::Fetch, names).await;
    for (topic, name) in named {
        if let Err(error) = allowed.check(name) {
            readable.error = error;
            readable.denied.insert(topic.clone());
        }
    }
    readable
}

/// Fails if the client's leader epoch is not the current one, if its log has diverged from the
/// leader's, or if a follower in its rack should serve it.
async fn check_position(
    cx: &RequestContext,
    one: &PartitionFetch,
    key: PartitionKey,
    locality: &Locality,
) -> Result<(), Fault> {
    let Some(log) = cx.broker().log_ends(key) else {
        return Ok(());
    };
    check_epoch(one, log.serving_epoch).map_err(Fault::Here)?;
    let offset = Offset(one.position.offset);
    if let Some(last) = topic_lookup::stated_epoch(one.position.last_fetched_epoch)
        && !(locality.is_same_rack() && cx.broker().follower_confirms(key, last, offset))
    {
        let diverging = cx.broker().diverging_epoch(key, last, offset).await;
        if let Some(end) = diverging.map_err(Fault::Node)? {
            return Err(Fault::Diverged { end, log });
        }
    }
    match locality.preferred_replica(cx, key, offset) {
        Some(node) => Err(Fault::Redirected { node, log }),
        None => Ok(()),
    }
}

/// Fails if the leader epoch in the client's request differs from `serving`, the partition's current leader
/// epoch.
fn check_epoch(one: &PartitionFetch, serving: Option<LeaderEpoch>) -> Result<(), KafkaError> {
    let asked = topic_lookup::stated_epoch(one.position.current_leader_epoch);
    match serving.zip(asked) {
        Some((epoch, asked)) if asked < epoch => Err(KafkaError::FENCED_LEADER_EPOCH),
        Some((epoch, asked)) if asked > epoch => Err(KafkaError::UNKNOWN_LEADER_EPOCH),
        Some(_) | None => Ok(()),
    }
}

async fn read(
    cx: &RequestContext,
    request: &FetchRequest,
    wanted: &[PartitionFetch],
    keys: Vec<Result<PartitionKey, Fault>>,
    locality: &Locality,
) -> Vec<Result<PartitionRead, Fault>> {
    let unsigned = |number: i32| u32::try_from(number).unwrap_or(0);
    let readable = wanted.iter().zip(&keys);
    let parts: Vec<_> = readable
        .filter_map(|(one, key)| {
            Some(FetchPart {
                key: *key.as_ref().ok()?,
                offset: Offset(one.position.offset),
                bytes_max: unsigned(one.position.bytes_max),
                owner: None,
            })
        })
        .collect();
    // Answer at once if a partition has already failed or is redirected, or if there is no partition to wait for.
    let at_once = parts.len() < wanted.len() || parts.is_empty();
    let (user, client_id) = (
        cx.principal.name(),
        cx.client_id.as_deref().unwrap_or_default(),
    );
    let bytes_max = unsigned(request.max_bytes);
    let fetch = Fetch {
        wait_ms_max: if at_once {
            0
        } else {
            unsigned(request.max_wait_ms)
        },
        min_bytes: unsigned(request.min_bytes),
        bytes_max: cx.broker().fetch_bytes_max(user, client_id, bytes_max),
        isolation: isolation_of(request.isolation_level),
        parts,
    };
    let from_logs = |fetch| async move {
        match locality.is_same_rack() {
            true => cx.broker().fetch_from_replicas(fetch).await,
            false => cx.broker().fetch(fetch).await,
        }
    };
    let fetched = match fetch.parts.iter().any(offsets_topic::is_part) {
        true => Box::pin(offsets_topic::fetch(cx, fetch, from_logs)).await,
        false => from_logs(fetch).await,
    };
    let (mut replies, refused) = match fetched {
        Ok(replies) => (replies.into_iter(), None),
        Err(failure) => (Vec::new().into_iter(), Some(failure)),
    };
    let reply_to = |(one, key): (&PartitionFetch, Result<PartitionKey, Fault>)| {
        key?;
        let missing = || refused.clone().unwrap_or(Error::Internal);
        let reply = replies.next().ok_or_else(|| Fault::Node(missing()))?;
        // The leader may have changed during a long poll.
        let epoch = reply.outcome.is_ok().then_some(reply.leader_epoch);
        check_epoch(one, epoch).map_err(Fault::Here)?;
        Ok(reply)
    };
    wanted.iter().zip(keys).map(reply_to).collect()
}

fn answered(read: PartitionRead, hints: &mut LeaderHints<'_>) -> FetchPartitionResponse {
    let aborted = read.aborted.iter().map(|one| AbortedTransaction {
        producer_id: one.producer_id.0,
        first_offset: one.first_offset.0,
    });
    let aborted_transactions = Some(aborted.collect());
    match read.outcome {
        Ok(batches) => FetchPartitionResponse {
            high_watermark: read.high_watermark.0,
            last_stable_offset: read.last_stable_offset.0,
            aborted_transactions,
            log_start_offset: read.log_start_offset.0,
            // Batches are returned as stored, even if the client's version predates their
            // compression codec.
            records: Some(batches.into_iter().collect()),
            ..FetchPartitionResponse::default()
        },
        Err(failure) => FetchPartitionResponse {
            // The client needs the log start offset to tell whether its fetch offset is before the start of the
            // log or past the end.
            log_start_offset: read.log_start_offset.0,
            ..failed(&Fault::Node(failure), hints)
        },
    }
}

fn failed(fault: &Fault, hints: &mut LeaderHints<'_>) -> FetchPartitionResponse {
    let response = FetchPartitionResponse {
        high_watermark: -1,
        records: Some(RecordSlices::default()),
        ..FetchPartitionResponse::default()
    };
    match fault {
        Fault::Here(error_code) => FetchPartitionResponse {
            error_code: *error_code,
            ..response
        },
        Fault::Node(failure) => FetchPartitionResponse {
            error_code: kafka_error(failure, RequestFamily::Read),
            current_leader: hints.of(failure),
            ..response
        },
        Fault::Diverged { end, log } => FetchPartitionResponse {
            diverging_epoch: FetchDivergingEpoch {
                epoch: end.epoch.0,
                end_offset: end.end_offset.0,
            },
            high_watermark: log.high_watermark.0,
            last_stable_offset: log.last_stable_offset.0,
            log_start_offset: log.log_start_offset.0,
            ..response
        },
        Fault::Redirected { node, log } => FetchPartitionResponse {
            preferred_read_replica: kafka_id(*node),
            high_watermark: log.high_watermark.0,
            last_stable_offset: log.last_stable_offset.0,
            log_start_offset: log.log_start_offset.0,
            ..response
        },
    }
}

fn outcome_of(one: &PartitionFetch, response: &FetchPartitionResponse) -> Outcome {
    let reported = KnownBounds {
        high_watermark: response.high_watermark,
        last_stable_offset: response.last_stable_offset,
        log_start_offset: response.log_start_offset,
    };
    let is_read = response.error_code == KafkaError::NONE
        && response.diverging_epoch.epoch < 0
        && response.preferred_read_replica < 0;
    Outcome {
        partition: one.partition.clone(),
        reported: is_read.then_some(reported),
        had_records: response.records.as_ref().is_some_and(|r| !r.is_empty()),
    }
}

/// The partition responses, grouped by topic in order of first appearance.
#[derive(Default)]
struct TopicResponses {
    topics: Vec<FetchTopicResponse>,
    positions: BTreeMap<FetchedTopic, usize>,
}

impl TopicResponses {
    fn size_bytes(&self) -> usize {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        let records = partitions.filter_map(|partition| partition.records.as_ref());
        records.map(RecordSlices::size_bytes).sum()
    }

    fn push(&mut self, topic: FetchedTopic, partition: FetchPartitionResponse) {
        let position = match self.positions.get(&topic) {
            Some(&position) => position,
            None => {
                self.topics.push(match &topic {
                    FetchedTopic::Named(name) => FetchTopicResponse {
                        topic: name.to_string(),
                        ..FetchTopicResponse::default()
                    },
                    FetchedTopic::Identified(topic_id) => FetchTopicResponse {
                        topic_id: *topic_id,
                        ..FetchTopicResponse::default()
                    },
                });
                self.positions.insert(topic, self.topics.len() - 1);
                self.topics.len() - 1
            }
        };
        self.topics[position].partitions.push(partition);
    }
}
