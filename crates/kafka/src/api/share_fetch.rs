//! ShareFetch: applies a share consumer's acknowledgements, and locks its next records.
//!
//! The response is sent when the acknowledgements are committed and there are records, or the wait has ended. `MinBytes`
//! and `BatchSize` are ignored. Within a session, it omits the partitions that have nothing to report.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use floe_access::QuotaKey;
use floe_broker::api::{
    Acknowledgement, Error, LockedRecords, Outcome, PartitionKey, RetryCause, ShareAssignment,
    ShareFetch, ShareSession,
};
use floe_kafka_codec::messages::{
    AcquiredRecords, ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse,
    ShareFetchTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicId;
use futures::future::maybe_done;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::lookup::leader_hints::LeaderHints;
use crate::share::sessions::{self, CLOSE_EPOCH, OPEN_EPOCH};
use crate::share::{Fault, acknowledgements, by_topic, denied_topics, index_of, key_of};

const API: ApiKey = ApiKey::ShareFetch;
/// The acquire mode in which `MaxRecords` is a strict limit (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The longest delay of a refusal that the client would repeat at once. This is the default of Kafka's
/// `fetch.max.wait.ms`, so the client is no slower than on an empty partition.
const REFUSAL_DELAY_MAX_MS: i32 = 500;

type Reads = Vec<(PartitionKey, Result<LockedRecords, Fault>)>;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ShareFetchRequest,
) -> ShareFetchResponse {
    let error = match serve(cx, &request).await {
        Ok(response) => return response,
        Err(error) => error,
    };
    if request.share_session_epoch == OPEN_EPOCH
        || error.code == KafkaError::SHARE_SESSION_LIMIT_REACHED
    {
        let delay_ms = request
            .max_wait_ms
            .clamp(0, REFUSAL_DELAY_MAX_MS)
            .unsigned_abs();
        tokio::time::sleep(Duration::from_millis(delay_ms.into())).await;
    }
    ShareFetchResponse {
        error_code: error.code,
        error_message: Some(error.message),
        ..ShareFetchResponse::default()
    }
}

fn validate(request: &ShareFetchRequest) -> Result<(), AdminError> {
    let limits = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    let reason = match () {
        () if request.share_session_epoch == OPEN_EPOCH
            && acknowledgements::has_any(&request.topics) =>
        {
            "a request that opens a session cannot acknowledge records"
        }
        () if request.is_renew_ack && limits != [0; 4] => "a renewal cannot also fetch",
        () if !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode) => {
            "the acquire mode is unknown"
        }
        () => return Ok(()),
    };
    Err(AdminError::invalid(reason))
}

async fn serve(
    cx: &RequestContext,
    request: &ShareFetchRequest,
) -> Result<ShareFetchResponse, AdminError> {
    let epoch = request.share_session_epoch;
    let member = sessions::member(
        cx,
        API,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
    )
    .await?;
    validate(request)?;
    let session = sessions::advance(cx, &member, epoch).await?;
    let (named, forgotten) = named_and_forgotten(request);
    let admitted = admit(cx, &member, &session, &named, &forgotten).await;
    let Admitted {
        allowed,
        denied,
        mut refused,
    } = admitted.inspect_err(|_| cx.shared.share_sessions.remove(&member))?;

    let commits =
        acknowledgements::apply(cx, &session, &request.topics, &denied, request.is_renew_ack).await;
    let mut commits = pin!(maybe_done(commits));
    if is_ordered(cx, &session) {
        // The commits release the next records of their keys, which lie closer together than those of the other keys.
        commits.as_mut().await;
    }

    let mut throttle_time_ms = cx.charge(QuotaKey::ConsumerByteRate, 0.0);
    let mut reads = Reads::new();
    if epoch == CLOSE_EPOCH {
        session.release_all();
    } else if throttle_time_ms == 0 && request.max_records > 0 && request.max_bytes > 0 {
        reads = read_while_allowed(cx, &session, request, allowed, refused.is_empty()).await;
        reads.append(&mut refused);
    }

    let mut response = Response {
        cx,
        hints: LeaderHints::new(cx),
        partitions: BTreeMap::new(),
    };
    commits.as_mut().await;
    named.into_iter().for_each(|key| _ = response.of(key));
    response.add_commits(commits.take_output().unwrap_or_default());
    if let bytes @ 1.. = response.add_reads(reads) {
        throttle_time_ms = cx.charge(QuotaKey::ConsumerByteRate, bytes as f64);
    }
    Ok(ShareFetchResponse {
        throttle_time_ms,
        acquisition_lock_timeout_ms: cx
            .broker()
            .metadata_state()
            .shares()
            .settings(&member.0)
            .lock_ms
            .cast_signed(),
        responses: by_topic(response.partitions, |topic_id, partitions| {
            ShareFetchTopicResponse {
                topic_id,
                partitions,
            }
        }),
        node_endpoints: response.hints.into_endpoints(),
        ..ShareFetchResponse::default()
    })
}

fn is_ordered(cx: &RequestContext, session: &ShareSession) -> bool {
    let state = cx.broker().metadata_state();
    state.shares().settings(session.group()).is_ordered
}

/// The partitions of a request and of its session.
struct Admitted {
    allowed: Arc<ShareAssignment>,
    /// The topics that the client may not read.
    denied: BTreeMap<TopicId, Fault>,
    /// The errors of their partitions, and of those that do not exist.
    refused: Reads,
}

/// Updates and authorizes the session's partitions. One that does not exist is reported instead of being added, so that it
/// takes nothing from the node's budget.
async fn admit(
    cx: &RequestContext,
    member: &sessions::Member,
    session: &ShareSession,
    named: &[PartitionKey],
    forgotten: &[PartitionKey],
) -> Result<Admitted, AdminError> {
    let unknown = cx.broker().unknown_share_partitions(named).await;
    if let Some(error) = unknown.values().find(|it| it.is_retriable()) {
        // The partition may exist, and the client names it again only in a new session.
        return Err(sessions::unavailable(error));
    }

    let mut added = named.to_vec();
    added.retain(|key| !unknown.contains_key(key));
    let mut allowed = session.update_partitions(&added, forgotten)?;

    let state = cx.broker().metadata_state();
    let is_missing = |topic_id: &TopicId| state.topic(topic_id).is_none();
    let misses_topic = !unknown.is_empty() || allowed.topics().iter().any(is_missing);
    let sessions = &cx.shared.share_sessions;
    sessions.check_no_topic_returned(member, misses_topic, state.kafka_ids().returns())?;

    let mut topics = allowed.topics().to_vec();
    topics.extend(named.iter().map(|key| key.topic_id));
    let denied = denied_topics(cx, API, topics.into_iter()).await;

    let mut refused = Reads::new();
    for (topic_id, fault) in &denied {
        let keys = allowed.keys_of(*topic_id).iter();
        refused.extend(keys.map(|key| (*key, Err(fault.clone()))));
    }
    if !refused.is_empty() {
        let mut keys = allowed.keys().to_vec();
        keys.retain(|key| !denied.contains_key(&key.topic_id));
        allowed = session.assignment_of(keys)?;
    }

    for (key, error) in unknown {
        let denial = denied.get(&key.topic_id).cloned();
        refused.push((key, Err(denial.unwrap_or(Fault::Broker(error)))));
    }
    Ok(Admitted {
        allowed,
        denied,
        refused,
    })
}

fn named_and_forgotten(request: &ShareFetchRequest) -> (Vec<PartitionKey>, Vec<PartitionKey>) {
    let named = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| key_of(topic.topic_id, it.partition_index))
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|&it| key_of(topic.topic_id, it))
    });
    (named.collect(), forgotten.collect())
}

/// Locks records. Those that the client may no longer read after the wait are given back.
async fn read_while_allowed(
    cx: &RequestContext,
    session: &ShareSession,
    request: &ShareFetchRequest,
    partitions: Arc<ShareAssignment>,
    may_wait: bool,
) -> Reads {
    let broker = cx.broker();
    let connection = &cx.connection;
    let version = cx.broker().access().version();

    let client_id = cx.client_id.as_deref().unwrap_or_default();
    let fetch = ShareFetch {
        partitions,
        records_max: request.max_records.unsigned_abs(),
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
        bytes_max: broker.fetch_bytes_max(
            cx.principal.name(),
            client_id,
            request.max_bytes.unsigned_abs(),
        ),
        wait_ms_max: u32::try_from(request.max_wait_ms)
            .ok()
            .filter(|_| may_wait)
            .unwrap_or(0),
        is_native: false,
    };

    let reads = tokio::select! {
        biased;
        () = connection.reading_ended.cancelled() => Vec::new(),
        reads = broker.share_fetch(session, &fetch) => reads,
    };

    // The session or the ACLs may have changed during the wait.
    let mut denied = BTreeMap::new();
    if cx.principal.has_session_ended() {
        denied.extend(reads.iter().map(|it| {
            (
                it.0.topic_id,
                Fault::Broker(Error::Retry(RetryCause::AccessChanged)),
            )
        }));
    } else if broker.access().version() != version {
        let ids: Vec<_> = reads.iter().map(|it| it.0.topic_id).collect();
        let may_use_group = cx
            .may_use_group(API, session.group().as_str())
            .await
            .is_ok();
        denied = denied_topics(cx, API, ids.iter().copied()).await;
        denied.extend(
            ids.into_iter()
                .filter(|_| !may_use_group)
                .map(|id| (id, Fault::Broker(Error::Retry(RetryCause::AccessChanged)))),
        );
    }

    let mut allowed = Reads::with_capacity(reads.len());
    for (key, read) in reads {
        let read = match (read, denied.get(&key.topic_id)) {
            (Ok(locked), Some(fault)) => {
                let unseen = locked.acquired.into_iter().map(|it| Acknowledgement {
                    offsets: it.offsets,
                    outcome: Outcome::Return,
                });
                let unseen: Vec<_> = unseen.collect();
                // If this fails, the locks have ended already.
                drop(broker.share_acknowledge(session, key, &unseen).await);
                Err(fault.clone())
            }
            (read, _) => read.map_err(Fault::Broker),
        };
        allowed.push((key, read));
    }
    allowed
}

struct Response<'a> {
    cx: &'a RequestContext,
    hints: LeaderHints<'a>,
    partitions: BTreeMap<PartitionKey, ShareFetchPartitionResponse>,
}

impl Response<'_> {
    fn of(&mut self, key: PartitionKey) -> &mut ShareFetchPartitionResponse {
        let empty = || ShareFetchPartitionResponse {
            partition_index: index_of(key),
            ..ShareFetchPartitionResponse::default()
        };
        self.partitions.entry(key).or_insert_with(empty)
    }

    fn add_commits(
        &mut self,
        commits: impl IntoIterator<Item = (PartitionKey, Result<(), crate::share::Fault>)>,
    ) {
        for (key, fault) in commits
            .into_iter()
            .filter_map(|(key, it)| Some((key, it.err()?)))
        {
            let described = fault.describe(self.cx, key, &mut self.hints);
            let partition = self.of(key);
            (
                partition.acknowledge_error_code,
                partition.acknowledge_error_message,
                partition.current_leader,
            ) = described;
        }
    }

    /// Returns the size of the records.
    fn add_reads(&mut self, reads: Reads) -> usize {
        let mut bytes = 0;
        for (key, read) in reads {
            let read = read.map_err(|fault| fault.describe(self.cx, key, &mut self.hints));
            let partition = self.of(key);

            match read {
                Ok(LockedRecords { batches, acquired }) => {
                    partition.records = batches.into_iter().collect();
                    bytes += partition.records.size_bytes();
                    let acquired = acquired.into_iter().map(|it| AcquiredRecords {
                        first_offset: it.offsets.start.0,
                        last_offset: it.offsets.end.0 - 1,
                        delivery_count: it.delivery.cast_signed(),
                    });
                    partition.acquired_records = acquired.collect();
                }
                Err((code, message, leader)) => {
                    partition.error_code = code;
                    partition.error_message = message;
                    partition.current_leader = leader;
                }
            }
        }

        bytes
    }
}
