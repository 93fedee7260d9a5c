//! One of each kind of message, for tests of the wire.

mod acls;
mod peers;
mod responses;

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_access::*;
use floe_model::*;
use floe_record::{BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch};

use self::acls::range_acl;
pub(crate) use self::peers::{peer_requests, peer_responses};
pub(crate) use self::responses::client_responses;
use crate::*;

pub(crate) fn batch(value_bytes: usize) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: 1_700_000_000_000,
        key: None,
        value: Some(Bytes::from(vec![7; value_bytes])),
        headers: Vec::new(),
    });
    StampedBatch::split(builder.build()).unwrap()
}

pub(crate) fn entry(index: u64, body: EntryBody) -> WireEntry {
    let mut entry = Entry {
        term: Term(3),
        index: LogIndex(index),
        base_offset: Offset(0),
        appended_at_ms: 1_700_000_000_001,
        body,
    };
    entry.stamp_offsets(Offset(40));
    WireEntry(entry)
}

pub(crate) fn append(entries: Vec<WireEntry>) -> AppendEntries {
    AppendEntries {
        route: Route {
            group: RaftGroupId(1000),
            from: ReplicaId(1),
            to: ReplicaId(2),
            to_node_uuid: NodeUuid([2; 16]),
        },
        vote: Payload::from(vec![1, 2, 3]),
        prev: Some(LogId {
            term: Term(2),
            index: LogIndex(8),
        }),
        commit: None,
        entries,
    }
}

pub(crate) fn entries() -> Vec<WireEntry> {
    vec![
        entry(9, EntryBody::Blank),
        entry(10, EntryBody::Membership(Bytes::from_static(b"members"))),
        entry(11, EntryBody::Data(vec![batch(100), batch(70_000)])),
        entry(12, EntryBody::Control(Bytes::from_static(b"trim"))),
    ]
}

pub(crate) fn key() -> PartitionKey {
    PartitionKey {
        topic_id: TopicId([5; 16]),
        partition: PartitionIndex(3),
    }
}

fn producer() -> ProducerIdentity {
    ProducerIdentity {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(2),
    }
}

fn transaction_calls() -> Vec<TransactionCall> {
    let verification = Verification {
        transactional_id: TransactionalId::new("pay").unwrap(),
        producer: producer(),
        participant: Participant::Partition(key()),
        adds_participant: true,
    };
    let marker = TransactionMarker {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(3),
        number: TransactionNumber(9),
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: LeaderEpoch(4),
    };
    vec![
        TransactionCall::Verify(verification),
        TransactionCall::WriteMarker(Participant::Offsets(5), marker),
    ]
}

pub(crate) fn produce(batches: Vec<Payload>) -> ClientApiRequest {
    ClientApiRequest::Produce {
        request: Produce {
            acks: Acks::Quorum,
            timeout_ms: 5000,
            parts: vec![ProducePart {
                key: key(),
                batches,
            }],
        },
    }
}

#[expect(clippy::too_many_lines, reason = "one of each kind")]
pub(crate) fn client_requests() -> Vec<ClientApiRequest> {
    use ClientApiRequest as R;
    let topic = TopicName::try_from("orders".to_owned()).unwrap();
    let group = GroupName::try_from("billing".to_owned()).unwrap();
    vec![
        R::DescribeCluster {},
        R::Topics {
            request: TopicsRequest {
                names: Some(vec![topic.clone()]),
                auto_create: true,
            },
        },
        R::CreateTopic {
            request: CreateTopic {
                name: topic.clone(),
                partitions: 6,
                replication: None,
                configs: BTreeMap::from([("retention.ms".into(), "1000".into())]),
                if_not_exists: false,
                timeout_ms: 1,
                topic_id: None,
            },
        },
        R::AlterTopic {
            request: AlterTopic {
                name: topic.clone(),
                configs: BTreeMap::from([("retention.ms".into(), None)]),
                partitions: Some(7),
                request_id: RequestId([8; 16]),
            },
        },
        R::CurrentTopic {
            name: topic.clone(),
        },
        R::DeleteTopic {
            topic_id: key().topic_id,
        },
        R::ElectLeaders {
            request: ElectLeaders {
                topic: Some(topic),
                partition: None,
                to: Some(NodeId(2)),
            },
        },
        R::InitProducer {},
        produce(vec![Payload(batch(100).to_bytes())]),
        R::Fetch {
            request: Fetch {
                wait_ms_max: 500,
                min_bytes: 1,
                bytes_max: 1 << 20,
                parts: vec![FetchPart {
                    key: key(),
                    offset: Offset(-1),
                    bytes_max: 1 << 20,
                    owner: Some(Ownership {
                        group: group.clone(),
                        generation: Generation(4),
                        token: FencingToken(9),
                    }),
                }],
            },
        },
        R::ListOffsets {
            request: ListOffsets {
                parts: vec![ListOffsetsPart {
                    key: key(),
                    at: OffsetAt::Timestamp(-5),
                }],
            },
        },
        R::Trim {
            request: Trim {
                parts: vec![(key(), Offset(17))],
            },
        },
        R::FindCoordinator {
            group: group.clone(),
        },
        R::ListGroups {},
        R::DescribeGroup { group },
        R::NodeStats {},
        R::Chaos {
            request: ChaosRequest::Inject {
                fault: ChaosFault::Cut {
                    from: vec![NodeId(2), NodeId(3)],
                },
                length_ms: 1500,
            },
        },
        R::Findings {},
        R::GroupPositions {
            request: PositionsRequest {
                groups: None,
                after: Some(GroupName::try_from("billing".to_owned()).unwrap()),
            },
        },
        R::RecordTimes {
            request: RecordTimes {
                places: vec![(key(), Offset(17))],
            },
        },
        R::DescribeAccess {
            question: AccessQuestion { wants_rules: true },
        },
        R::AlterAccess {
            request: AccessEdits {
                edits: vec![AccessEdit::SetClosed { is_closed: true }],
            },
        },
        R::DescribeUser {
            name: UserName::new("alice").unwrap(),
        },
        R::ListAcls {},
        R::ReplicationThrottle {},
        R::Latest {
            request: crate::Latest::new(key(), crate::KeySelection::Keys(vec![vec![7].into()])),
        },
        R::AlterAcls {
            edits: vec![AclEdit::Remove(range_acl())],
        },
        R::NodeStates {},
        R::OrderMoves {
            request: OrderMoves {
                what: MoveOrder::Node {
                    node: NodeId(4),
                    order: NodeOrder::Drain,
                },
                is_question: true,
                request_id: RequestId([7; 16]),
            },
        },
        R::InitTransactions {
            request: InitTransactions {
                transactional_id: "pay".to_owned(),
                timeout_ms: 60_000,
                current: Some(producer()),
            },
        },
        R::EndTransaction {
            request: EndTransaction {
                transactional_id: "pay".to_owned(),
                producer: producer(),
                is_commit: true,
            },
        },
        R::ListTransactions {
            request: ListTransactions {
                includes_idle: true,
                after: Some("pay".to_owned()),
            },
        },
        R::AbortInPartition {
            request: AbortInPartition {
                key: key(),
                producer_id: ProducerId(7),
                first_offset: Offset(17),
            },
        },
        R::ReplicaSizes {
            topic: Some(key().topic_id),
        },
        R::TopicSettings {
            request: TopicSettingsRequest {
                topic: TopicName::new("orders").unwrap(),
                metadata_version: 9,
            },
        },
        R::StopTurn { takes_turn: true },
        R::Readiness {},
        R::NodeSettings {},
        R::NodeTraffic {},
        R::InitCluster {},
        R::TopicDefaults {},
        R::PreviewTopicDefaults {
            edits: [("retention.ms".to_owned(), None)].into(),
        },
        R::AlterTopicDefaults {
            edits: [("retention.ms".to_owned(), None)].into(),
        },
        R::AcceptLargeFrames {},
        R::LocateKeys {
            request: crate::LocateKeys {
                topic_id: key().topic_id,
                partitions: vec![key().partition],
                keys: vec![vec![7].into()],
            },
        },
        R::CompactionBounds { key: key() },
        R::LatestInHistory {
            request: crate::Latest::new(key(), crate::KeySelection::Prefix(Vec::new().into())),
            history: 2,
        },
        R::MemberHosts {
            group: GroupName::new("billing").unwrap(),
        },
        R::ClientReport { group: None },
        R::UnreadRecords {
            queries: vec![crate::UnreadQuery {
                key: key(),
                offset: floe_model::Offset(3),
                only_expiring: true,
            }],
        },
        R::RemoteStatus {},
        R::TakeOverBucket {},
        R::QueueHeartbeat {
            request: crate::QueueHeartbeat {
                member: queue_member(),
                topics: Some(vec![TopicName::new("emails").unwrap()]),
            },
        },
        R::QueueFetch {
            request: crate::QueueFetch {
                member: queue_member(),
                partitions: vec![key()],
                records_max: 8,
                bytes_max: 1000,
                wait_ms_max: 250,
            },
        },
        R::QueueAcknowledge {
            request: crate::QueueAcknowledge {
                member: queue_member(),
                outcomes: vec![(
                    key(),
                    floe_model::Offset(3),
                    crate::JobOutcome::Retry(Some(5)),
                )],
            },
        },
        R::QueueReopen {
            request: crate::QueueReopen {
                group: queue_member().group,
                key: key(),
                offsets: vec![floe_model::Offset(3)],
            },
        },
        R::AlterQueue {
            request: crate::AlterQueue {
                group: queue_member().group,
                creates: true,
                settings: [("a".to_owned(), None)].into(),
                topics: Vec::new(),
                is_dry_run: false,
            },
        },
        R::ListQueues {},
        R::DescribeQueue {
            group: queue_member().group,
        },
        R::Mirrors {},
        R::CheckSource {
            name: "old".parse().unwrap(),
            topics: vec!["*".to_owned()],
            groups: Vec::new(),
        },
        R::ChangeMirror {
            name: "old".parse().unwrap(),
            action: crate::MirrorAction::Delete,
        },
        R::SchemaRegistry {
            request: crate::SchemaQuery::Settings(None).into(),
        },
        R::WriteBackup {
            id: floe_model::RequestId([7; 16]),
        },
        R::DescribeBackup { before_ms: 12 },
        R::RestoreTopic {
            request: crate::RestoreTopic {
                name: TopicName::new("emails").unwrap(),
                topic_id: key().topic_id,
                at_ms: Some(5),
                is_dry_run: false,
                accepts_loss: true,
                verifies_records: true,
            },
        },
        R::AwaitTopicRestore {
            topic_id: key().topic_id,
        },
        R::FetchInSession {
            request: crate::SessionFetch {
                session_id: 7,
                is_new: false,
                changes: Fetch {
                    wait_ms_max: 500,
                    min_bytes: 1,
                    bytes_max: 1 << 20,
                    parts: Vec::new(),
                },
                forgotten: vec![key()],
            },
        },
        R::QueueClaim {
            request: crate::QueueClaim {
                member: queue_member(),
                jobs: vec![crate::ClaimedJob {
                    key: key(),
                    offset: Offset(3),
                    delivery: 1,
                }],
            },
        },
        R::QueueRedrive {
            request: crate::QueueRedrive {
                group: queue_member().group,
                key: key(),
                letters_key: key(),
                pass: 1,
                letters: vec![crate::RedrivenLetter {
                    letter_offset: Offset(0),
                    record_offset: Offset(3),
                }],
            },
        },
        R::PreviewAlterTopic {
            request: AlterTopic {
                name: TopicName::new("t").unwrap(),
                configs: BTreeMap::new(),
                partitions: None,
                request_id: RequestId([8; 16]),
            },
        },
        R::QueuePurge {
            request: crate::QueuePurge {
                group: queue_member().group,
                key: key(),
                before: Offset(9),
            },
        },
        R::ResetQueue {
            request: crate::ResetQueue {
                group: queue_member().group,
                offsets: vec![(key(), Offset(9))],
            },
        },
        R::MarkRedrive {
            request: crate::MarkRedrive {
                group: queue_member().group,
                key: key(),
                reached: Some(crate::RedriveMark {
                    pass: 1,
                    offset: Offset(9),
                }),
            },
        },
        R::MirrorAccess {
            name: "old".parse().unwrap(),
            copies_acls: true,
        },
        R::MirrorOmissions {
            name: "old".parse().unwrap(),
        },
        R::ValidateTopic {
            request: crate::CreateTopic {
                name: TopicName::new("t").unwrap(),
                partitions: 3,
                replication: None,
                configs: BTreeMap::new(),
                if_not_exists: false,
                timeout_ms: 1000,
                topic_id: None,
            },
        },
        R::RackTolerance {},
        R::DrainRack {
            request: DrainRack {
                rack: "a".to_owned(),
                is_question: true,
                request_id: RequestId([3; 16]),
            },
        },
        R::RestoreTopicWith {
            request: crate::RestoreTopicWith {
                name: TopicName::new("emails").unwrap(),
                topic_id: key().topic_id,
                at_ms: Some(5),
                is_dry_run: false,
                accepts_loss: true,
                verifies_records: true,
                source_id: Some(key().topic_id),
                new_name: Some(TopicName::new("old-emails").unwrap()),
                replaces: false,
            },
        },
        R::LookUpRecords {
            request: crate::LookUpRecords {
                key: key(),
                offsets: vec![Offset(3)],
            },
        },
        R::ReconcileAcls {
            name: "old".parse().unwrap(),
        },
        R::SavedOffsets {
            request: crate::FindSavedOffsets {
                group: queue_member().group,
                at_ms: Some(5),
                topic: None,
            },
        },
        R::ReplaceOffsets {
            request: crate::ReplaceOffsets {
                group: queue_member().group,
                offsets: vec![crate::GroupOffset {
                    key: key(),
                    offset: Offset(9),
                    metadata: "note".to_owned(),
                }],
            },
        },
        R::RemoveQueueTopics {
            request: crate::RemoveQueueTopics {
                group: queue_member().group,
                topics: vec![TopicName::new("emails").unwrap()],
                is_dry_run: true,
            },
        },
        R::DescribeRollback {
            request: tagged::Tagged::new(&()),
        },
        R::ExplainBalance {
            request: tagged::Tagged::new(&()),
        },
        R::DescribeCaller {
            request: tagged::Tagged::new(&()),
        },
        R::RecoverCluster {
            request: tagged::Tagged::new(&RecoverCluster {
                lost_nodes: vec![NodeId(2)],
                ..RecoverCluster::default()
            }),
        },
        R::LogLevel {
            request: tagged::Tagged::new(&()),
        },
        R::SetLogLevel {
            request: tagged::Tagged::new(&SetLogLevel {
                node: NodeId(2),
                log_override: Some(LogOverride::default()),
            }),
        },
        R::RecentLog {
            request: tagged::Tagged::new(&()),
        },
        R::LastKnownNodes {
            request: tagged::Tagged::new(&()),
        },
        R::NodeDiagnostics {
            request: tagged::Tagged::new(&()),
        },
        R::DescribeUndo {
            request: tagged::Tagged::new(&crate::UndoQuery::default()),
        },
        R::SaveRecords {
            request: tagged::Tagged::new(&crate::SaveRecords::default()),
        },
        R::DeletedTopics {
            request: tagged::Tagged::new(&()),
        },
    ]
}

fn queue_member() -> crate::QueueMember {
    crate::QueueMember {
        group: GroupName::new("mailer").unwrap(),
        member_id: "m".to_owned(),
    }
}

pub(crate) fn fetched(values: &[usize]) -> ClientApiResponse {
    let batches = values.iter().map(|bytes| batch(*bytes));
    ClientApiResponse::Fetch(Ok(vec![FetchPartReply {
        key: key(),
        log_start_offset: Offset(0),
        high_watermark: Offset(99),
        leader_epoch: LeaderEpoch(3),
        outcome: Ok(batches.map(|batch| WireBatch::from_batch(&batch)).collect()),
    }]))
}
