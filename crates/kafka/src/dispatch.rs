//! Decodes each request, calls its handler and encodes the response.
//!
//! [`SERVED`] lists the supported APIs. Each is advertised in all versions that the codec
//! implements. Any other API is rejected, even if the codec could decode it.

use std::collections::VecDeque;

use bytes::Bytes;
use floe_broker::ResponseKind;
use floe_kafka_codec::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AlterClientQuotasRequest,
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    AlterShareGroupOffsetsRequest, AlterUserScramCredentialsRequest, ApiVersionsRequest,
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteGroupsRequest, DeleteRecordsRequest, DeleteShareGroupOffsetsRequest, DeleteTopicsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeClusterRequest,
    DescribeConfigsRequest, DescribeDelegationTokenRequest, DescribeGroupsRequest,
    DescribeLogDirsRequest, DescribeProducersRequest, DescribeQuorumRequest,
    DescribeShareGroupOffsetsRequest, DescribeTopicPartitionsRequest, DescribeTransactionsRequest,
    DescribeUserScramCredentialsRequest, ElectLeadersRequest, EndTxnRequest,
    ExpireDelegationTokenRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest, LeaveGroupRequest,
    ListConfigResourcesRequest, ListGroupsRequest, ListOffsetsRequest,
    ListPartitionReassignmentsRequest, ListTransactionsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest,
    ProduceRequest, RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, SyncGroupRequest, TxnOffsetCommitRequest, UnregisterBrokerRequest,
    UpdateFeaturesRequest,
};
use floe_kafka_codec::{
    ApiKey, DecodeError, Decoded, EncodeError, Frame, Message as _, Request, RequestHeader,
    SeparateBatch,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::api;
use crate::api::offset_commit::CommitRequest;
use crate::api::produce::{Outcome, Producer};
use crate::connection::element_budget::ElementShare;
use crate::context::RequestContext;
use crate::lookup::kafka_ids::Translation;

/// A response up to this size fits the buffer of any socket, and needs no share of the memory budget.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;

/// A request before its body is decoded.
pub(crate) struct RawRequest {
    pub(crate) header: RequestHeader,
    pub(crate) body: Bytes,
    /// The large batches of a Produce request, which `body` lacks.
    pub(crate) batches: Vec<SeparateBatch>,
}

impl RawRequest {
    /// The size of the body as it was sent.
    fn size_bytes(&self) -> usize {
        let batches = self.batches.iter().map(|batch| batch.records.len());
        self.body.len() + batches.sum::<usize>()
    }

    /// Whether the request changes nothing, and spends its time waiting for a majority to confirm a leader.
    ///
    /// Fetch is no query: an end offset that follows its response must not lie below the records in that response.
    pub(crate) fn is_query(&self) -> bool {
        matches!(
            self.header.api(),
            Some(ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch | ApiKey::OffsetFetch)
        )
    }

    /// Whether the request is an OffsetCommit in a supported version, which belongs to [`answer_commits`].
    pub(crate) fn is_commit(&self) -> bool {
        let api = ApiKey::OffsetCommit;
        self.header.api() == Some(api) && api.versions().serves(self.header.api_version)
    }
}

/// An OffsetCommit request that waits for the turn of its batch.
pub(crate) struct WaitingCommit {
    pub(crate) cx: RequestContext,
    pub(crate) received: RawRequest,
}

/// What the connection does in response to a request.
pub(crate) enum Answer {
    /// Sends a response.
    Frame(Frame),
    /// Sends a response, and then releases its share of the memory budget.
    Reserved(Frame, ResponseKind, OwnedSemaphorePermit),
    /// Sends a response and then closes the connection.
    Last(Frame),
    /// Sends nothing, as for a Produce request with `acks=0`.
    Nothing,
    /// Closes the connection, because there is no response that the client could understand.
    Close,
}

macro_rules! served {
    ($($key:ident $($request:ident $module:ident)?;)*) => {
        /// The supported APIs, in ascending key order. Produce and OffsetCommit are dispatched separately; see
        /// [`begin`] and [`answer_commits`].
        pub(crate) const SERVED: &[ApiKey] = &[ApiKey::Produce, $(ApiKey::$key,)*];

        fn name_of(api: ApiKey) -> &'static str {
            match api {
                ApiKey::Produce => "Produce",
                $(ApiKey::$key => stringify!($key),)*
            }
        }

        /// Returns `None` if the request must first wait for its `share`.
        async fn try_handle(
            api: ApiKey,
            cx: &RequestContext,
            received: &RawRequest,
            share: &mut ElementShare<'_>,
        ) -> Option<Answer> {
            match api {
                $($(ApiKey::$key => {
                    let mut request = match decode_counting::<$request>(cx, received) {
                        Some(decoded) if share.try_reserve(decoded.elements) => decoded.message,
                        Some(_) => return None,
                        None => return Some(Answer::Close),
                    };
                    let version = received.header.api_version;
                    let translation = Translation::of_request(cx, &mut request);
                    // Box the handler, so that the largest handler does not determine the size of
                    // every future.
                    let handling = Box::pin(api::$module::handle(cx, version, request));
                    let mut response = cx.timed(handling).await;
                    translation.apply_to_response(cx, &mut response);
                    Some(encode::<$request>(&response, &received.header))
                })?)*
                _ => Some(Answer::Close),
            }
        }
    };
}

served! {
    Fetch FetchRequest fetch;
    ListOffsets ListOffsetsRequest list_offsets;
    Metadata MetadataRequest metadata;
    OffsetCommit;
    OffsetFetch OffsetFetchRequest offset_fetch;
    FindCoordinator FindCoordinatorRequest find_coordinator;
    JoinGroup JoinGroupRequest join_group;
    Heartbeat HeartbeatRequest heartbeat;
    LeaveGroup LeaveGroupRequest leave_group;
    SyncGroup SyncGroupRequest sync_group;
    DescribeGroups DescribeGroupsRequest describe_groups;
    ListGroups ListGroupsRequest list_groups;
    SaslHandshake SaslHandshakeRequest sasl_handshake;
    ApiVersions ApiVersionsRequest api_versions;
    CreateTopics CreateTopicsRequest create_topics;
    DeleteTopics DeleteTopicsRequest delete_topics;
    DeleteRecords DeleteRecordsRequest delete_records;
    InitProducerId InitProducerIdRequest init_producer_id;
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest offset_for_leader_epoch;
    AddPartitionsToTxn AddPartitionsToTxnRequest add_partitions_to_txn;
    AddOffsetsToTxn AddOffsetsToTxnRequest add_offsets_to_txn;
    EndTxn EndTxnRequest end_txn;
    TxnOffsetCommit TxnOffsetCommitRequest txn_offset_commit;
    DescribeAcls DescribeAclsRequest describe_acls;
    CreateAcls CreateAclsRequest create_acls;
    DeleteAcls DeleteAclsRequest delete_acls;
    DescribeConfigs DescribeConfigsRequest describe_configs;
    AlterConfigs AlterConfigsRequest alter_configs;
    AlterReplicaLogDirs AlterReplicaLogDirsRequest alter_replica_log_dirs;
    DescribeLogDirs DescribeLogDirsRequest describe_log_dirs;
    SaslAuthenticate SaslAuthenticateRequest sasl_authenticate;
    CreatePartitions CreatePartitionsRequest create_partitions;
    CreateDelegationToken CreateDelegationTokenRequest create_delegation_token;
    RenewDelegationToken RenewDelegationTokenRequest renew_delegation_token;
    ExpireDelegationToken ExpireDelegationTokenRequest expire_delegation_token;
    DescribeDelegationToken DescribeDelegationTokenRequest describe_delegation_token;
    DeleteGroups DeleteGroupsRequest delete_groups;
    ElectLeaders ElectLeadersRequest elect_leaders;
    IncrementalAlterConfigs IncrementalAlterConfigsRequest incremental_alter_configs;
    AlterPartitionReassignments AlterPartitionReassignmentsRequest alter_partition_reassignments;
    ListPartitionReassignments ListPartitionReassignmentsRequest list_partition_reassignments;
    OffsetDelete OffsetDeleteRequest offset_delete;
    DescribeClientQuotas DescribeClientQuotasRequest describe_client_quotas;
    AlterClientQuotas AlterClientQuotasRequest alter_client_quotas;
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest
        describe_user_scram_credentials;
    AlterUserScramCredentials AlterUserScramCredentialsRequest alter_user_scram_credentials;
    DescribeQuorum DescribeQuorumRequest describe_quorum;
    UpdateFeatures UpdateFeaturesRequest update_features;
    DescribeCluster DescribeClusterRequest describe_cluster;
    DescribeProducers DescribeProducersRequest describe_producers;
    UnregisterBroker UnregisterBrokerRequest unregister_broker;
    DescribeTransactions DescribeTransactionsRequest describe_transactions;
    ListTransactions ListTransactionsRequest list_transactions;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest consumer_group_heartbeat;
    ConsumerGroupDescribe ConsumerGroupDescribeRequest consumer_group_describe;
    ListConfigResources ListConfigResourcesRequest list_config_resources;
    DescribeTopicPartitions DescribeTopicPartitionsRequest describe_topic_partitions;
    ShareGroupHeartbeat ShareGroupHeartbeatRequest share_group_heartbeat;
    ShareGroupDescribe ShareGroupDescribeRequest share_group_describe;
    ShareFetch ShareFetchRequest share_fetch;
    ShareAcknowledge ShareAcknowledgeRequest share_acknowledge;
    DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest describe_share_group_offsets;
    AlterShareGroupOffsets AlterShareGroupOffsetsRequest alter_share_group_offsets;
    DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest delete_share_group_offsets;
}

async fn handle(api: ApiKey, cx: &RequestContext, received: &RawRequest) -> Answer {
    let mut share = cx.shared.elements.share(api);
    loop {
        if let Some(answer) = try_handle(api, cx, received, &mut share).await {
            return answer;
        }
        Box::pin(share.wait()).await;
    }
}

fn answer(api: ApiKey, cx: &RequestContext, received: &RawRequest) -> impl Future<Output = Answer> {
    cx.broker().for_client(handle(api, cx, received))
}

/// Updates the request metrics for a request that is answered without a call to [`begin`].
pub(crate) fn count(cx: &RequestContext, api: ApiKey, received: &RawRequest) {
    let metrics = cx.broker().gateway_metrics();
    metrics.request(name_of(api), received.size_bytes());
}

/// Starts handling a request. Any work that must happen in the order of arrival is complete when this function
/// returns. The remaining work happens when the returned future is polled.
///
/// A request that may start early has a `turn`, which is cancelled when all earlier requests have been answered.
pub(crate) async fn begin(
    cx: RequestContext,
    received: RawRequest,
    producer: &Producer,
    turn: Option<CancellationToken>,
) -> BoxFuture<'static, Answer> {
    let number = received.header.api_key;
    let version = received.header.api_version;
    let served = received.header.api().filter(|api| SERVED.contains(api));
    let Some(api) = served else {
        refuse(&cx, number, version);
        return std::future::ready(Answer::Close).boxed();
    };

    count(&cx, api, &received);
    if !api.versions().serves(version) {
        let answer = if api == ApiKey::ApiVersions {
            downgrade(&received.header)
        } else {
            refuse(&cx, number, version);
            Answer::Close
        };
        return std::future::ready(answer).boxed();
    }

    // If this node's metadata is no longer being updated, the client must send these lookups to another node.
    // Their responses have no error code for that, so close the connection instead.
    let is_lookup = matches!(
        api,
        ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::DescribeCluster
            | ApiKey::DescribeTopicPartitions
    );
    // After a response without brokers, librdkafka's admin client would not ask again.
    let knows_no_broker = api == ApiKey::Metadata && cx.broker().cluster_id().is_none();
    if knows_no_broker || (is_lookup && cx.broker().is_metadata_frozen()) {
        return std::future::ready(Answer::Close).boxed();
    }

    if api == ApiKey::Produce {
        // Boxed, because the state of a validation would otherwise enlarge every idle connection.
        return Box::pin(begin_produce(&cx, received, producer)).await;
    }
    if lists_state(api) {
        return answer_within_budget(api, cx, received, turn).boxed();
    }
    async move { answer(api, &cx, &received).await }.boxed()
}

/// Whether a small request of this API can have a large response, and can safely be handled twice.
fn lists_state(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::Metadata
            | ApiKey::OffsetFetch
            | ApiKey::DescribeGroups
            | ApiKey::ListGroups
            | ApiKey::DescribeAcls
            | ApiKey::DescribeConfigs
            | ApiKey::DescribeLogDirs
            | ApiKey::ListPartitionReassignments
            | ApiKey::DescribeClientQuotas
            | ApiKey::DescribeUserScramCredentials
            | ApiKey::DescribeProducers
            | ApiKey::DescribeTransactions
            | ApiKey::ListTransactions
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::ShareGroupDescribe
            | ApiKey::DescribeShareGroupOffsets
            | ApiKey::ListConfigResources
            | ApiKey::DescribeTopicPartitions
    )
}

/// The size of a response is known only once it is built. If there is no memory for it, it is therefore dropped, and
/// built again after the wait. The wait is limited, so that a long line of clients that do not read leaves together.
async fn answer_within_budget(
    api: ApiKey,
    cx: RequestContext,
    received: RawRequest,
    turn: Option<CancellationToken>,
) -> Answer {
    let kind = match api {
        ApiKey::Metadata | ApiKey::OffsetFetch => ResponseKind::Lookup,
        _ => ResponseKind::Description,
    };
    let describing = match api {
        // The semaphore is never closed.
        ApiKey::DescribeGroups
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupDescribe
        | ApiKey::ListGroups => cx.shared.group_descriptions.acquire().await.ok(),
        _ => None,
    };

    // Memory that is reserved early could be the memory for which an earlier response of this connection waits.
    let is_early = || turn.as_ref().is_some_and(|turn| !turn.is_cancelled());
    let bytes = match answer(api, &cx, &received).await {
        Answer::Frame(frame) if frame.size_bytes() > UNRESERVED_BYTES_MAX && is_early() => {
            frame.size_bytes()
        }
        Answer::Frame(frame) if frame.size_bytes() > UNRESERVED_BYTES_MAX => {
            match cx.broker().try_reserve_response(kind, frame.size_bytes()) {
                Some(memory) => return Answer::Reserved(frame, kind, memory),
                None => frame.size_bytes(),
            }
        }
        other => return other,
    };
    drop(describing);
    if let Some(turn) = &turn {
        turn.cancelled().await;
    }

    let reserving = cx.broker().reserve_response(kind, bytes);
    let Ok(memory) = tokio::time::timeout(cx.shared.response_wait_limit, reserving).await else {
        if let Some(left_out) = cx.shared.may_warn() {
            let peer_addr = cx.peer_addr;
            tracing::warn!(%peer_addr, ?api, bytes, left_out, "no memory for a Kafka response; connection closed");
        }
        // Not all of these responses have a retriable error, but every client retries after a disconnect.
        return Answer::Close;
    };
    match answer(api, &cx, &received).await {
        Answer::Frame(frame) => Answer::Reserved(frame, kind, memory),
        other => other,
    }
}

/// Queues the batches before returning, so that they are appended in request order.
async fn begin_produce(
    cx: &RequestContext,
    received: RawRequest,
    producer: &Producer,
) -> BoxFuture<'static, Answer> {
    let Some(mut request) = decode::<ProduceRequest>(cx, &received) else {
        return std::future::ready(Answer::Close).boxed();
    };

    let has_separate_batches = !received.batches.is_empty();
    if has_separate_batches {
        request.restore_batches(received.batches);
    }

    let mut admission = producer.admit(cx, &request).await;
    if has_separate_batches {
        admission.set_separate_bytes_max(usize::MAX);
    }

    let version = received.header.api_version;
    let produced = api::produce::begin(cx.clone(), version, request, admission).await;
    let header = received.header;
    let answer = produced.map(move |outcome| match outcome {
        Outcome::Respond(response) => encode::<ProduceRequest>(&response, &header),
        Outcome::Silent => Answer::Nothing,
        Outcome::Close => Answer::Close,
    });
    answer.boxed()
}

/// Decodes commits up to the first malformed one. Returns `None` if `share` must wait for their elements.
fn try_decode_commits<'a>(
    waiting: &'a [WaitingCommit],
    share: &mut ElementShare<'_>,
) -> Option<Vec<CommitRequest<'a>>> {
    let api = ApiKey::OffsetCommit;
    let mut batch = Vec::with_capacity(waiting.len());
    let mut elements = 0;
    for WaitingCommit { cx, received } in waiting {
        let Some(decoded) = decode_counting::<OffsetCommitRequest>(cx, received) else {
            break;
        };

        // A batch that exceeds the whole budget takes all of it.
        elements = (elements + decoded.elements).min(cx.shared.elements.elements_max(api));
        batch.push(CommitRequest {
            cx,
            version: received.header.api_version,
            request: decoded.message,
        });
    }
    share.try_reserve(elements).then_some(batch)
}

/// Handles consecutive commits of a connection. Returns the answers to those before the first malformed one.
pub(crate) async fn answer_commits(waiting: Vec<WaitingCommit>) -> VecDeque<Answer> {
    let Some(first) = waiting.first() else {
        return VecDeque::new();
    };
    let broker = first.cx.broker();

    let mut share = first.cx.shared.elements.share(ApiKey::OffsetCommit);
    let batch = loop {
        if let Some(batch) = try_decode_commits(&waiting, &mut share) {
            break batch;
        }
        share.wait().await;
    };

    let count = u32::try_from(batch.len()).unwrap_or(u32::MAX);
    let handling = Box::pin(api::offset_commit::handle(batch));
    let (responses, busy) = broker.for_client(broker.timed(handling)).await;

    let mut answers = VecDeque::with_capacity(responses.len());
    for (mut response, commit) in responses.into_iter().zip(&waiting) {
        if broker.has_quotas() {
            response.throttle(commit.cx.charge_time(busy / count));
        }
        let header = &commit.received.header;
        answers.push_back(encode::<OffsetCommitRequest>(&response, header));
    }
    answers
}

/// Logs a request for an unsupported API or version, for which no response can be encoded.
fn refuse(cx: &RequestContext, api_key: i16, version: i16) {
    let (peer_addr, client_id) = (cx.peer_addr, cx.client_id.as_deref().unwrap_or(""));
    if let Some(left_out) = cx.shared.may_warn() {
        tracing::warn!(
            %peer_addr, client_id, api_key, version, left_out,
            "unsupported API or version; connection closed"
        );
    }
}

/// Answers an ApiVersions request whose version is too new with the versions that the client may use.
fn downgrade(header: &RequestHeader) -> Answer {
    let response = api::api_versions::downgrade();
    frame::<ApiVersionsRequest>(&response, 0, header.correlation_id)
}

pub(crate) fn decode<R: Request>(cx: &RequestContext, received: &RawRequest) -> Option<R> {
    decode_counting(cx, received).map(|decoded| decoded.message)
}

fn decode_counting<R: Request>(cx: &RequestContext, received: &RawRequest) -> Option<Decoded<R>> {
    let version = received.header.api_version;
    let elements_max = cx
        .shared
        .elements
        .request_elements_max(R::API, received.size_bytes());
    R::decode_within(&received.body, version, elements_max)
        .inspect_err(|error| log_malformed(cx, R::API, version, error))
        .ok()
}

/// This function is not generic, so that the logging code is not compiled again for each API.
#[cold]
fn log_malformed(cx: &RequestContext, api: ApiKey, version: i16, error: &DecodeError) {
    let (peer_addr, client_id) = (cx.peer_addr, cx.client_id.as_deref().unwrap_or(""));
    if let Some(left_out) = cx.shared.may_warn() {
        tracing::warn!(
            %peer_addr, client_id, ?api, version, %error, left_out,
            "malformed request; connection closed"
        );
    }
}

pub(crate) fn encode<R: Request>(response: &R::Response, header: &RequestHeader) -> Answer {
    frame::<R>(response, header.api_version, header.correlation_id)
}

fn frame<R: Request>(response: &R::Response, version: i16, correlation_id: i32) -> Answer {
    let encoded = R::response_frame(response, version, correlation_id);
    send_or_close(R::API, version, encoded)
}

fn send_or_close(api: ApiKey, version: i16, encoded: Result<Frame, EncodeError>) -> Answer {
    match encoded {
        Ok(frame) => Answer::Frame(frame),
        Err(error) => {
            tracing::error!(?api, version, %error, "failed to encode a Kafka response");
            Answer::Close
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_ascends_and_so_has_no_api_twice() {
        assert!(SERVED.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn an_idle_connection_reserves_little_memory_for_starting_a_request() {
        fn size_of_result<A, B, C, D, R>(_: impl Fn(A, B, C, D) -> R) -> usize {
            size_of::<R>()
        }

        let size_bytes = size_of_result(begin);
        assert!(size_bytes <= 1024, "{size_bytes}");
    }
}
