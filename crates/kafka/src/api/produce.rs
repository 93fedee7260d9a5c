//! Produce: appends record batches and returns their offsets.
//!
//! Batches are queued at their partitions before the next request is read, so the log order is the
//! order of requests on the connection. The bytes are passed on unchanged. This module checks the
//! rules that are specific to the Kafka protocol, and the partition validates the rest.
//!
//! A transactional batch is accepted only if its partition is part of the producer's transaction. From version 12 on,
//! the partition's leader adds the partition to the transaction (KIP-890).
//!
//! With `acks=0` there is no response. If a batch is rejected, the connection is closed instead,
//! which makes the client refresh its metadata.

pub(crate) mod resend_order;
pub(crate) mod validation;

use std::time::Duration;
use std::vec;

use bytes::Bytes;
use floe_access::QuotaKey;
use floe_broker::api::{
    BatchFault, Error, PartitionKey, Produce, ProducePart, ProducePartReply, ProduceReceipt,
    ProduceTransaction, RetryCause,
};
use floe_broker::{ProduceAdmission, StartedProduce};
use floe_kafka_codec::messages::{
    ProducePartition, ProducePartitionResponse, ProduceRecordError, ProduceRequest,
    ProduceResponse, ProduceTopic, ProduceTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Acks, TopicId, TopicName, TransactionalId};
use futures::FutureExt as _;
use futures::future::OptionFuture;

use crate::api::produce::resend_order::id_resends_in_order;
use crate::api::produce::validation::{BatchRefusal, check};
use crate::connection::request_budget::RequestBudget;
use crate::context::RequestContext;
use crate::errors::transaction::for_version;
use crate::errors::{NO_TRANSACTIONS, NO_TRANSACTIONS_TEXT, RequestFamily, kafka_error};
use crate::lookup::leader_hints::LeaderHints;
use crate::lookup::topic_lookup::partition_key;
use crate::offsets_topic;
use crate::security::permissions::AllowedTopics;

/// From this version on, a transactional batch adds its partition to the transaction.
const ADDS_PARTITIONS_FROM: i16 = 12;
/// How many invalid records of a batch repeat the reason, for clients that show only a record's own message.
const RECORD_MESSAGES_MAX: usize = 16;
/// Once a response names this many invalid records, it names only the first one of each further batch.
const RECORD_ERRORS_MAX: usize = 1 << 16;

/// What the connection does after a Produce request.
pub(crate) enum Outcome {
    Respond(ProduceResponse),
    /// With `acks=0`, no response is sent.
    Silent,
    /// With `acks=0`, an error is signalled by closing the connection.
    Close,
}

/// What happened to one partition's batch when the Produce request was started.
enum BegunPartition {
    /// The batch was passed to the broker, which returns the results in the order in which it received the
    /// batches.
    Offered(PartitionKey),
    Refused(BatchRefusal),
    /// This node's copy of the ACLs or of the feature level denies the write, but that copy may be stale.
    Denied,
    /// The topic is not in this node's metadata, which may be stale.
    Unknown(TopicName),
}

struct BegunTopic {
    name: String,
    partitions: Vec<(i32, BegunPartition)>,
}

impl BegunTopic {
    fn is_denied(&self) -> bool {
        self.partitions
            .iter()
            .any(|(_, begun)| matches!(begun, BegunPartition::Denied))
    }
}

/// The parts of a request that its response depends on, apart from its partitions.
struct BegunRequest {
    version: i16,
    is_silent: bool,
    throttle_ms: i32,
    /// The transactional id, if this node's metadata does not allow the client to use it.
    denied_id: Option<String>,
}

/// Admits one connection's produce requests to the node's memory.
pub(crate) struct Producer {
    budget: RequestBudget,
}

impl Producer {
    pub(crate) fn new(budget: RequestBudget) -> Self {
        Self { budget }
    }

    /// Waits until the node has memory for the request, or the request times out.
    pub(crate) async fn admit(
        &self,
        cx: &RequestContext,
        request: &ProduceRequest,
    ) -> ProduceAdmission {
        if cx.client_id.as_deref().is_some_and(id_resends_in_order) {
            cx.connection.producer.set_resends_in_order(true);
        }

        let size_bytes = records_bytes(request);
        let timeout_ms = timeout_ms(request);
        let free_bytes = || self.budget.free_bytes();
        let broker = cx.broker();
        broker
            .admit_produce(&cx.connection.producer, size_bytes, timeout_ms, free_bytes)
            .await
    }
}

fn timeout_ms(request: &ProduceRequest) -> u32 {
    u32::try_from(request.timeout_ms).unwrap_or(0)
}

fn records_bytes(request: &ProduceRequest) -> usize {
    let partitions = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    partitions
        .map(|partition| partition.records.as_ref().map_or(0, Bytes::len))
        .sum()
}

/// Starts a Produce request. All batches are queued at their partitions before this returns.
pub(crate) async fn begin(
    cx: RequestContext,
    version: i16,
    request: ProduceRequest,
    admission: ProduceAdmission,
) -> impl Future<Output = Outcome> + Send + 'static {
    let began_at = if cx.broker().has_quotas() {
        Some(cx.env().clock.now())
    } else {
        None
    };
    let acks = acks_of(&request);
    let timeout_ms = timeout_ms(&request);
    let all_bytes = records_bytes(&request);
    let throttle_ms = cx.charge(QuotaKey::ProducerByteRate, all_bytes as f64);

    let stated_id = request.transactional_id.as_deref();
    let transactional_id = stated_id.and_then(|id| allowed_id_for_now(&cx, id));
    let denied_id = match transactional_id {
        Some(_) => None,
        None => request.transactional_id,
    };
    let begun = BegunRequest {
        version,
        is_silent: matches!(acks, Ok(Acks::None)),
        throttle_ms,
        denied_id,
    };

    let mut parts = Vec::new();
    let topics: Vec<BegunTopic> = request
        .topic_data
        .into_iter()
        .map(|topic| begin_topic(&cx, &begun, &acks, topic, &mut parts))
        .collect();
    release_frame(&mut parts, all_bytes);

    let mut started = None;
    if let Ok(acks) = acks
        && !parts.is_empty()
    {
        let transaction = transactional_id.map(|transactional_id| ProduceTransaction {
            transactional_id,
            adds_partitions: version >= ADDS_PARTITIONS_FROM,
        });
        let request = Produce {
            acks,
            timeout_ms,
            transaction,
            parts,
        };

        let client_id = cx.client_id.as_deref().unwrap_or_default();
        cx.broker()
            .observe_producer(client_id, cx.peer_addr.ip(), &request);
        started = Some(cx.broker().start_produce(request, admission).await);
    }

    if let Some(began_at) = began_at {
        let idle = started
            .as_ref()
            .map_or(Duration::ZERO, StartedProduce::idle);
        cx.charge_time(cx.env().clock.now().saturating_sub(began_at + idle));
    }

    // Combinators, because an async block would hold a second copy of the broker's future.
    OptionFuture::from(started.map(StartedProduce::replies)).then(move |replies| {
        let replies = replies.unwrap_or(Ok(Vec::new()));
        respond(cx, begun, topics, replies)
    })
}

/// Returns the transactional id if it is valid, and this node's current metadata allows the client to write with it.
fn allowed_id_for_now(cx: &RequestContext, id: &str) -> Option<TransactionalId> {
    if !cx.broker().supports_transactions() || !cx.may_write_transactional_id_for_now(id) {
        return None;
    }
    TransactionalId::new(id).ok()
}

/// Checks the batches for one topic, and appends the accepted ones to `parts`.
fn begin_topic(
    cx: &RequestContext,
    request: &BegunRequest,
    acks: &Result<Acks, BatchRefusal>,
    topic: ProduceTopic,
    parts: &mut Vec<ProducePart>,
) -> BegunTopic {
    let mut begun = BegunTopic {
        name: topic.name,
        partitions: Vec::with_capacity(topic.partition_data.len()),
    };

    let is_allowed = request.denied_id.is_none() && cx.may_write_for_now(&begun.name);
    let name = TopicName::new(begun.name.as_str());
    let topic_id = match &name {
        Ok(name) => cx.broker().topic_id_named(name),
        Err(_) => None,
    };

    for partition in topic.partition_data {
        let index = partition.index;
        let state = match (acks, &name, topic_id) {
            _ if !is_allowed => BegunPartition::Denied,
            (Err(refusal), ..) => BegunPartition::Refused(refusal.clone()),
            (Ok(_), Err(_), _) => {
                BegunPartition::Refused(BatchRefusal::of(KafkaError::INVALID_TOPIC_EXCEPTION))
            }
            (Ok(_), Ok(name), None) if name.as_str() == offsets_topic::NAME => {
                let text = "this topic is a read-only view of the committed offsets";
                BegunPartition::Refused(BatchRefusal::new(
                    KafkaError::INVALID_TOPIC_EXCEPTION,
                    text,
                ))
            }
            (Ok(_), Ok(name), None) => BegunPartition::Unknown(name.clone()),
            (Ok(_), Ok(_), Some(topic_id)) => {
                match part_of(cx, request.version, topic_id, partition) {
                    Ok(part) => {
                        let key = part.key;
                        parts.push(part);
                        BegunPartition::Offered(key)
                    }
                    Err(refusal) => BegunPartition::Refused(refusal),
                }
            }
        };
        begun.partitions.push((index, state));
    }
    begun
}

/// If some batches of the request were rejected, copies the accepted batches out of the request's buffer. The
/// broker's memory accounting covers only the batches that the broker receives, so those batches must not keep
/// the whole buffer alive.
fn release_frame(parts: &mut [ProducePart], all_bytes: usize) {
    let offered = parts.iter().flat_map(|part| &part.batches);
    let offered_bytes: usize = offered.map(Bytes::len).sum();
    if offered_bytes >= all_bytes {
        return;
    }

    for batch in parts.iter_mut().flat_map(|part| &mut part.batches) {
        *batch = Bytes::copy_from_slice(batch);
    }
}

fn acks_of(request: &ProduceRequest) -> Result<Acks, BatchRefusal> {
    match request.acks {
        -1 => Ok(Acks::Quorum),
        1 => Ok(Acks::Leader),
        0 => Ok(Acks::None),
        _ => Err(BatchRefusal::of(KafkaError::INVALID_REQUIRED_ACKS)),
    }
}

/// Checks one partition's records against the rules of the Kafka protocol, and converts them for the broker.
fn part_of(
    cx: &RequestContext,
    version: i16,
    topic_id: TopicId,
    partition: ProducePartition,
) -> Result<ProducePart, BatchRefusal> {
    let key = partition_key(topic_id, partition.index)
        .map_err(|_| BatchRefusal::of(KafkaError::UNKNOWN_TOPIC_OR_PARTITION))?;
    let batch = check(partition.records, version, || {
        cx.broker().supports_transactions()
    })?;

    Ok(ProducePart {
        key,
        batches: vec![batch],
    })
}

/// Merges the broker's replies with the gateway's own refusals, in the order of the request.
async fn respond(
    cx: RequestContext,
    request: BegunRequest,
    topics: Vec<BegunTopic>,
    replies: Result<Vec<ProducePartReply>, Error>,
) -> Outcome {
    let id_refusal = match &request.denied_id {
        Some(id) => Box::pin(confirm_denied_id(&cx, id)).await,
        None => None,
    };
    let denied = confirm_denied(&cx, &topics).await;

    let mut replies = replies.map(Vec::into_iter);
    let mut hints = LeaderHints::new(&cx);
    let mut failed = false;
    let mut record_errors = 0;
    let mut responses = Vec::with_capacity(topics.len());
    for topic in topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (index, begun) in topic.partitions {
            let mut response = match begun {
                BegunPartition::Offered(key) => {
                    partition_response(&cx, key, next_outcome(&mut replies), &mut hints)
                }
                BegunPartition::Refused(refusal) => refused_response(&refusal),
                BegunPartition::Denied => match &id_refusal {
                    Some(refusal) => refused_response(refusal),
                    None => {
                        refused_response(&denied_topic_refusal(&cx, denied.as_ref(), &topic.name))
                    }
                },
                BegunPartition::Unknown(name) => {
                    refused_response(&Box::pin(unknown_topic_refusal(&cx, name)).await)
                }
            };

            if record_errors >= RECORD_ERRORS_MAX {
                response.record_errors.truncate(1);
                response.record_errors.shrink_to_fit();
            }
            record_errors += response.record_errors.len();

            response.index = index;
            response.error_code =
                for_version(response.error_code, ApiKey::Produce, request.version);
            failed |= response.error_code != KafkaError::NONE;
            partitions.push(response);
        }

        responses.push(ProduceTopicResponse {
            name: topic.name,
            partition_responses: partitions,
        });
    }

    if request.is_silent {
        return if failed {
            Outcome::Close
        } else {
            Outcome::Silent
        };
    }
    Outcome::Respond(ProduceResponse {
        responses,
        throttle_time_ms: request.throttle_ms,
        node_endpoints: hints.into_endpoints(),
    })
}

/// The broker's result for the next partition that was offered to it. A failure of the whole request applies to each.
fn next_outcome(
    replies: &mut Result<vec::IntoIter<ProducePartReply>, Error>,
) -> Result<ProduceReceipt, Error> {
    match replies {
        Ok(replies) => match replies.next() {
            Some(reply) => reply.outcome,
            None => Err(Error::Internal),
        },
        Err(failure) => Err(failure.clone()),
    }
}

/// The error for a topic that the first ACL check has denied, given the result of the second check.
fn denied_topic_refusal(
    cx: &RequestContext,
    confirmed: Option<&AllowedTopics>,
    topic: &str,
) -> BatchRefusal {
    if let Some(allowed) = confirmed
        && let Err(error) = allowed.check(topic)
    {
        return BatchRefusal::of(error);
    }

    // The write is allowed after all, but the batch was already dropped, so make the client retry.
    retry(cx, RetryCause::AccessChanged)
}

/// Rechecks a denied transactional id against current metadata. Returns `None` unless the denial is certain.
async fn confirm_denied_id(cx: &RequestContext, id: &str) -> Option<BatchRefusal> {
    match cx.transactional_id(ApiKey::Produce, id).await.err()? {
        KafkaError::COORDINATOR_NOT_AVAILABLE => None,
        NO_TRANSACTIONS if !cx.broker().supports_transactions() => {
            Some(BatchRefusal::new(NO_TRANSACTIONS, NO_TRANSACTIONS_TEXT))
        }
        error => Some(BatchRefusal::of(error)),
    }
}

/// Rechecks the denied topics against current ACLs. Returns `None` if no topic was denied.
async fn confirm_denied(cx: &RequestContext, topics: &[BegunTopic]) -> Option<AllowedTopics> {
    if !topics.iter().any(BegunTopic::is_denied) {
        return None;
    }

    let denied = topics.iter().filter(|topic| topic.is_denied());
    let names = denied.map(|topic| topic.name.as_str());
    Some(Box::pin(cx.may_use_topics(ApiKey::Produce, names)).await)
}

fn partition_response(
    cx: &RequestContext,
    key: PartitionKey,
    outcome: Result<ProduceReceipt, Error>,
    hints: &mut LeaderHints<'_>,
) -> ProducePartitionResponse {
    match outcome {
        Ok(produced) => appended_response(cx, key, &produced),
        Err(failure) => {
            let mut response = refused_response(&refusal_of(&failure));
            response.current_leader = hints.of(&failure);
            if let Some(ends) = cx.broker().log_ends(key) {
                response.log_start_offset = ends.log_start_offset.0;
            }
            response
        }
    }
}

fn appended_response(
    cx: &RequestContext,
    key: PartitionKey,
    produced: &ProduceReceipt,
) -> ProducePartitionResponse {
    let base_offset = produced.base_offsets.first().map_or(-1, |offset| offset.0);
    let ends = cx.broker().log_ends(key);

    ProducePartitionResponse {
        base_offset,
        log_append_time_ms: produced.append_time_ms.unwrap_or(-1),
        log_start_offset: ends.map_or(-1, |ends| ends.log_start_offset.0),
        ..ProducePartitionResponse::default()
    }
}

/// Converts the broker's error, with the indexes of the records at fault if it names any.
fn refusal_of(failure: &Error) -> BatchRefusal {
    let error = kafka_error(failure, RequestFamily::Produce);
    let mut refusal = BatchRefusal::new(error, failure.to_string());

    if let Error::InvalidBatch { fault, .. } = failure
        && let BatchFault::Records { indexes, .. } = &**fault
    {
        let indexes = indexes
            .iter()
            .filter_map(|&index| i32::try_from(index).ok());
        refusal.records = indexes.collect();
    }
    refusal
}

/// Refuses a batch that the gateway has dropped before the broker saw it.
fn retry(cx: &RequestContext, cause: RetryCause) -> BatchRefusal {
    let error = Error::Retry(cause);
    cx.broker().count_refusal(&error);
    refusal_of(&error)
}

fn refused_response(refusal: &BatchRefusal) -> ProducePartitionResponse {
    let message = || refusal.text.as_deref().map(str::to_owned);

    let mut record_errors = Vec::with_capacity(refusal.records.len());
    for &batch_index in &refusal.records {
        let has_message = record_errors.len() < RECORD_MESSAGES_MAX;
        record_errors.push(ProduceRecordError {
            batch_index,
            batch_index_error_message: if has_message { message() } else { None },
        });
    }

    ProducePartitionResponse {
        error_code: refusal.error,
        base_offset: -1,
        record_errors,
        error_message: message(),
        ..ProducePartitionResponse::default()
    }
}

/// Returns the error for a topic that was missing from this node's metadata when the request arrived. Asks the
/// controller whether the topic exists in order to choose the error.
async fn unknown_topic_refusal(cx: &RequestContext, name: TopicName) -> BatchRefusal {
    let request = floe_broker::api::TopicsRequest {
        names: Some(vec![name.clone()]),
        auto_create: false,
    };
    let is_taken = || {
        let state = cx.broker().metadata_state();
        state.topic_named(&name).is_some() || state.restores().running_named(&name).is_some()
    };

    match cx.broker().topics(request).await {
        Ok(_) if !is_taken() => BatchRefusal::of(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        // The topic exists or is being restored, but the batch was already dropped, so make the client retry.
        Ok(_) => retry(cx, RetryCause::TopicNotReady),
        Err(failure) => refusal_of(&failure),
    }
}

#[cfg(test)]
mod tests {
    use floe_model::PartitionIndex;

    use super::*;

    #[test]
    fn a_batch_holds_its_frame_only_if_nothing_in_it_was_refused() {
        let frame = Bytes::from(vec![7; 1000]);
        for (all_bytes, holds_frame) in [(100, true), (1000, false)] {
            let mut parts = [ProducePart {
                key: PartitionKey {
                    topic_id: TopicId::default(),
                    partition: PartitionIndex(0),
                },
                batches: vec![frame.slice(..100)],
            }];
            release_frame(&mut parts, all_bytes);
            let batch = &parts[0].batches[0];
            assert_eq!(batch[..], frame[..100]);
            assert_eq!(batch.as_ptr() == frame.as_ptr(), holds_frame);
        }
    }
}
