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

mod admission;
mod locality;
pub(crate) mod redirects;
pub(crate) mod sessions;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_access::QuotaKey;
use floe_broker::api::{FetchOptions, FetchSession, Isolation, PartitionRead, SessionReads};
use floe_kafka_codec::messages::{
    AbortedTransaction, FetchDivergingEpoch, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse,
};
use floe_kafka_codec::{KafkaError, RecordSlices};

use crate::api::fetch::admission::{Checks, Fault};
use crate::api::fetch::locality::Locality;
use crate::api::fetch::sessions::{FetchedTopic, PartitionFetch, Requester, SessionFetch};
use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::endpoints::kafka_id;
use crate::lookup::leader_hints::LeaderHints;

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

    // A client can authenticate again while an earlier fetch still has the connection's session.
    let user = Arc::downgrade(&cx.principal);
    let previous = std::mem::replace(&mut *cx.connection.fetched_by.lock(), user.clone());
    if !previous.ptr_eq(&user) {
        cx.connection.fetched.clear();
    }

    let requester = Requester {
        principal: &cx.principal,
        connection: &cx.connection.fetched,
        has_ids: version >= IDS_FROM,
    };
    let now = cx.env().clock.now();
    let sessions = &cx.shared.fetch_sessions;
    let mut opened = match sessions.open(&request, &requester, now, &cx.env().rng) {
        Ok(opened) => opened,
        Err(error_code) => {
            return FetchResponse {
                error_code,
                ..FetchResponse::default()
            };
        }
    };

    if throttle_ms > 0 {
        let response = throttled(throttle_ms, opened.session_id);
        sessions.put_back(opened);
        return response;
    }

    let reads = read(cx, &request, &mut opened.partitions).await;
    respond(cx, &request, opened, reads)
}

/// Reads the partitions that have changed. Fails if the user is deleted, or its token expires, during the long poll.
async fn read(
    cx: &RequestContext,
    request: &FetchRequest,
    partitions: &mut FetchSession<PartitionFetch>,
) -> Result<SessionReads<Fault>, KafkaError> {
    let broker = cx.broker();
    let client_id = cx.client_id.as_deref().unwrap_or_default();
    let bytes_max =
        broker.fetch_bytes_max(cx.principal.name(), client_id, unsigned(request.max_bytes));

    let checks = Checks {
        cx,
        locality: Locality::of(cx, &request.rack_id),
        view_bytes_max: bytes_max / u32::try_from(partitions.len().max(1)).unwrap_or(u32::MAX),
    };
    let wait_ms_max = if partitions.is_empty() {
        0
    } else {
        unsigned(request.max_wait_ms)
    };
    let options = FetchOptions {
        wait_ms_max,
        min_bytes: unsigned(request.min_bytes),
        bytes_max,
        isolation: isolation_of(request.isolation_level),
        source: checks.locality.source(),
    };

    let reading = broker.fetch_in_session(&checks, partitions, options);
    let session_ended = &cx.connection.session_ended;
    match session_ended.run_until_cancelled(reading).await {
        Some(reads) if !cx.principal.has_session_ended() => Ok(reads),
        // A client whose token has expired reconnects with a new one, so its error must be retriable.
        _ if cx.principal.token.is_some() => Err(KafkaError::NOT_LEADER_OR_FOLLOWER),
        _ => Err(KafkaError::TOPIC_AUTHORIZATION_FAILED),
    }
}

/// Builds the response, and keeps the partitions for the next request.
fn respond(
    cx: &RequestContext,
    request: &FetchRequest,
    mut opened: SessionFetch,
    reads: Result<SessionReads<Fault>, KafkaError>,
) -> FetchResponse {
    let read_committed = isolation_of(request.isolation_level) == Isolation::ReadCommitted;
    let uses_racks = !request.rack_id.is_empty() && cx.broker().config().rack.is_some();
    let reads = reads.unwrap_or_else(|error| opened.partitions.refuse_all(|| Fault::Here(error)));

    let mut hints = LeaderHints::new(cx);
    let mut answer = TopicResponses::default();
    opened.partitions.respond(reads, |wanted, result| {
        let mut response = match result {
            Ok(read) => read_response(read, &mut hints),
            Err(fault) => fault_response(&fault, &mut hints),
        };
        if uses_racks {
            locality::redirect_to_leader(&mut response, wanted.position.current_leader_epoch);
        }

        if read_committed {
            response.aborted_transactions.get_or_insert_default();
        } else {
            response.aborted_transactions = None;
        }

        let (topic, index) = &wanted.partition;
        response.partition_index = *index;
        answer.push(topic, response);
    });

    let session_id = opened.session_id;
    if session_id == 0 {
        cx.broker()
            .keep_fetch_session(&cx.connection.fetched, None, opened.partitions);
    } else {
        cx.shared.fetch_sessions.put_back(opened);
    }

    let throttle_time_ms = match answer.size_bytes() {
        0 => 0,
        bytes => cx.charge(QuotaKey::ConsumerByteRate, bytes as f64),
    };
    FetchResponse {
        throttle_time_ms,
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

/// Converts a size or a time, for which a negative value means zero.
fn unsigned(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

/// The response for a partition that the broker has read, or has failed to read.
fn read_response(read: PartitionRead, hints: &mut LeaderHints<'_>) -> FetchPartitionResponse {
    let aborted = read.aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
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
            ..fault_response(&Fault::Node(failure), hints)
        },
    }
}

/// A response without records, which reports an error, a diverged log or a redirect.
fn fault_response(fault: &Fault, hints: &mut LeaderHints<'_>) -> FetchPartitionResponse {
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
        Fault::Fenced(leader) => FetchPartitionResponse {
            error_code: KafkaError::FENCED_LEADER_EPOCH,
            current_leader: hints.name(leader.as_ref()),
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

    fn push(&mut self, topic: &FetchedTopic, partition: FetchPartitionResponse) {
        let position = match self.positions.get(topic) {
            Some(&position) => position,
            None => self.add_topic(topic),
        };
        self.topics[position].partitions.push(partition);
    }

    /// Appends an empty response for a topic, and returns its position.
    fn add_topic(&mut self, topic: &FetchedTopic) -> usize {
        let mut response = FetchTopicResponse::default();
        match topic {
            FetchedTopic::Named(name) => response.topic = name.to_string(),
            FetchedTopic::Identified(topic_id) => response.topic_id = *topic_id,
        }

        let position = self.topics.len();
        self.topics.push(response);
        self.positions.insert(topic.clone(), position);
        position
    }
}
