//! What a closed cluster answers to a user without rights, request by request.

mod debugging;
mod groups;
mod queues;
mod stale_users;
mod transactions;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, ResourceKind, Rule, Secret,
    UserName, password_edits,
};
use floe_broker::testing::{DirectClient, distrust_access, failure_of};
use floe_broker::{Broker, Node, NodeConfig, start_node};
use floe_env::Env;
use floe_model::{
    Acks, Generation, GroupName, NodeId, Offset, PartitionIndex, RequestId, TopicId, TopicName,
};
use floe_rpc::{
    AccessEdits, AccessQuestion, AlterTopic, Assignor, Caller, ChaosRequest,
    ClientApiRequest as Request, ClientApiResponse as Response, CommitOffsets, CommittedOffset,
    CreateTopic, ElectLeaders, Failure, Fetch, FetchOffsets, FetchPart, GroupHeartbeat, JoinGroup,
    LeaveGroup, ListOffsets, ListOffsetsPart, MoveOrder, OffsetAt, OrderMoves, PartitionKey,
    PositionsRequest, Produce, ProducePart, RecordTimes, SetReplication, TopicsRequest, Trim,
    UpgradeCluster,
};

const TOPIC: &str = "secret";

/// The response that a user without any permission receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// What everybody may know.
    Anything,
    /// A list from which the entries that the user may not see are omitted.
    Nothing,
    Refusal,
}

/// The match is exhaustive, so a new request needs an expected response for a user without permissions.
#[expect(clippy::too_many_lines, reason = "a table")]
fn expected(request: &Request) -> Answer {
    match request {
        Request::DescribeCluster { .. }
        | Request::InitCluster { .. }
        | Request::DescribeCaller { .. }
        | Request::AcceptLargeFrames { .. } => Answer::Anything,
        Request::ListGroups { .. }
        | Request::ListQueues { .. }
        | Request::DeletedTopics { .. }
        | Request::GroupPositions { .. }
        | Request::ListTransactions { .. }
        | Request::ReplicaSizes { .. }
        | Request::OpenTransactions { .. } => Answer::Nothing,
        Request::Topics { request } if request.names.is_none() => Answer::Nothing,
        Request::Topics { .. }
        | Request::CreateTopic { .. }
        | Request::ValidateTopic { .. }
        | Request::AlterTopic { .. }
        | Request::PreviewAlterTopic { .. }
        | Request::DeleteTopic { .. }
        | Request::ElectLeaders { .. }
        | Request::InitProducer { .. }
        | Request::Produce { .. }
        | Request::Fetch { .. }
        | Request::FetchInSession { .. }
        | Request::ListOffsets { .. }
        | Request::Trim { .. }
        | Request::FindCoordinator { .. }
        | Request::JoinGroup { .. }
        | Request::GroupHeartbeat { .. }
        | Request::LeaveGroup { .. }
        | Request::CommitOffsets { .. }
        | Request::FetchOffsets { .. }
        | Request::DescribeGroup { .. }
        | Request::MemberHosts { .. }
        | Request::SavedOffsets { .. }
        | Request::ReplaceOffsets { .. }
        | Request::DeleteGroup { .. }
        | Request::NodeStats { .. }
        | Request::Chaos { .. }
        | Request::CurrentTopic { .. }
        | Request::UpgradeCluster { .. }
        | Request::Findings { .. }
        | Request::RackTolerance { .. }
        | Request::ExplainBalance { .. }
        | Request::DescribeRollback { .. }
        | Request::NodeStates { .. }
        | Request::LastKnownNodes { .. }
        | Request::DescribeUndo { .. }
        | Request::SaveRecords { .. }
        | Request::DrainRack { .. }
        | Request::RecoverCluster { .. }
        | Request::OrderMoves { .. }
        | Request::SetReplication { .. }
        | Request::RecordTimes { .. }
        | Request::DescribeAccess { .. }
        | Request::DescribeUser { .. }
        | Request::ListAcls { .. }
        | Request::ReplicationThrottle { .. }
        | Request::Latest { .. }
        | Request::LocateKeys { .. }
        | Request::CompactionBounds { .. }
        | Request::LatestInHistory { .. }
        | Request::FindTransactionCoordinator { .. }
        | Request::InitTransactions { .. }
        | Request::ProduceInTransaction { .. }
        | Request::StageOffsets { .. }
        | Request::EndTransaction { .. }
        | Request::DescribeTransaction { .. }
        | Request::AbortTransaction { .. }
        | Request::AbortInPartition { .. }
        | Request::TopicSettings { .. }
        | Request::StopTurn { .. }
        | Request::Readiness { .. }
        | Request::NodeSettings { .. }
        | Request::ClientReport { .. }
        | Request::UnreadRecords { .. }
        | Request::WriteBackup { .. }
        | Request::DescribeBackup { .. }
        | Request::RemoteStatus { .. }
        | Request::TakeOverBucket { .. }
        | Request::Mirrors { .. }
        | Request::CheckSource { .. }
        | Request::MirrorAccess { .. }
        | Request::ReconcileAcls { .. }
        | Request::MirrorOmissions { .. }
        | Request::ChangeMirror { .. }
        | Request::SchemaRegistry { .. }
        | Request::RestoreTopic { .. }
        | Request::RestoreTopicWith { .. }
        | Request::AwaitTopicRestore { .. }
        | Request::QueueHeartbeat { .. }
        | Request::QueueFetch { .. }
        | Request::QueueAcknowledge { .. }
        | Request::QueueReopen { .. }
        | Request::QueueClaim { .. }
        | Request::QueueRedrive { .. }
        | Request::MarkRedrive { .. }
        | Request::LookUpRecords { .. }
        | Request::QueuePurge { .. }
        | Request::ResetQueue { .. }
        | Request::AlterQueue { .. }
        | Request::RemoveQueueTopics { .. }
        | Request::DescribeQueue { .. }
        | Request::NodeTraffic { .. }
        | Request::LogLevel { .. }
        | Request::SetLogLevel { .. }
        | Request::RecentLog { .. }
        | Request::NodeDiagnostics { .. }
        | Request::TopicDefaults { .. }
        | Request::PreviewTopicDefaults { .. }
        | Request::AlterTopicDefaults { .. }
        | Request::AlterAcls { .. }
        | Request::AlterAccess { .. } => Answer::Refusal,
    }
}

#[expect(clippy::too_many_lines, reason = "one of each request")]
fn requests(topic: &TopicName, topic_id: TopicId) -> Vec<Request> {
    let group = GroupName::new("billing").unwrap();
    let key = PartitionKey {
        topic_id,
        partition: PartitionIndex(0),
    };
    let committed = CommittedOffset {
        key,
        offset: Offset(1),
        leader_epoch: floe_model::LeaderEpoch(-1),
    };
    let member_id = || "member".to_owned();
    let names = |names| TopicsRequest {
        names,
        auto_create: true,
    };
    let mut requests = vec![
        Request::DescribeCluster {},
        Request::Topics {
            request: names(None),
        },
        Request::Topics {
            request: names(Some(vec![topic.clone()])),
        },
        Request::CreateTopic {
            request: CreateTopic {
                name: TopicName::new("new").unwrap(),
                ..a_topic()
            },
        },
        Request::ValidateTopic {
            request: CreateTopic {
                name: TopicName::new("validated").unwrap(),
                ..a_topic()
            },
        },
        Request::AlterTopic {
            request: AlterTopic {
                name: topic.clone(),
                configs: BTreeMap::new(),
                partitions: Some(3),
                request_id: RequestId([1; 16]),
            },
        },
        Request::AlterTopic {
            request: AlterTopic {
                name: topic.clone(),
                configs: [("retention.ms".to_owned(), None)].into(),
                partitions: None,
                request_id: RequestId([2; 16]),
            },
        },
        Request::PreviewAlterTopic {
            request: AlterTopic {
                name: topic.clone(),
                configs: [("retention.ms".to_owned(), None)].into(),
                partitions: None,
                request_id: RequestId([2; 16]),
            },
        },
        Request::DeleteTopic { topic_id },
        Request::ElectLeaders {
            request: ElectLeaders {
                topic: None,
                partition: None,
                to: None,
            },
        },
        Request::InitProducer {},
        Request::Produce {
            request: Produce {
                acks: Acks::Quorum,
                timeout_ms: 1000,
                parts: vec![ProducePart {
                    key,
                    batches: Vec::new(),
                }],
            },
        },
        Request::Fetch {
            request: fetch_of(key),
        },
        Request::FetchInSession {
            request: floe_rpc::SessionFetch {
                session_id: 1,
                is_new: true,
                changes: fetch_of(key),
                forgotten: Vec::new(),
            },
        },
        Request::ListOffsets {
            request: ListOffsets {
                parts: vec![ListOffsetsPart {
                    key,
                    at: OffsetAt::End,
                }],
            },
        },
        Request::Trim {
            request: Trim {
                parts: vec![(key, Offset(0))],
            },
        },
        Request::FindCoordinator {
            group: group.clone(),
        },
        Request::JoinGroup {
            request: JoinGroup {
                group: group.clone(),
                member_id: member_id(),
                instance_id: None,
                topics: vec![topic.clone()],
                session_timeout_ms: 10_000,
                rebalance_timeout_ms: 10_000,
                assignor: Assignor::default(),
            },
        },
        Request::GroupHeartbeat {
            request: GroupHeartbeat {
                group: group.clone(),
                member_id: member_id(),
                generation: Generation(1),
                held: Vec::new(),
            },
        },
        Request::LeaveGroup {
            request: LeaveGroup {
                group: group.clone(),
                member_id: member_id(),
            },
        },
        Request::CommitOffsets {
            request: CommitOffsets {
                group: group.clone(),
                member_id: String::new(),
                number: 0,
                offsets: vec![(committed, None)],
            },
        },
        Request::FetchOffsets {
            request: FetchOffsets {
                group: group.clone(),
                partitions: None,
            },
        },
        Request::ListGroups {},
        Request::DescribeGroup {
            group: group.clone(),
        },
        Request::SavedOffsets {
            request: floe_rpc::FindSavedOffsets {
                group: group.clone(),
                at_ms: None,
                topic: None,
            },
        },
        Request::ReplaceOffsets {
            request: floe_rpc::ReplaceOffsets {
                group: group.clone(),
                offsets: Vec::new(),
            },
        },
        Request::MemberHosts {
            group: group.clone(),
        },
        Request::DeleteGroup { group },
        Request::NodeStats {},
        Request::Chaos {
            request: ChaosRequest::Describe,
        },
        Request::CurrentTopic {
            name: topic.clone(),
        },
        Request::UpgradeCluster {
            request: UpgradeCluster {
                is_question: true,
                without: Vec::new(),
            },
        },
        Request::Findings {},
        Request::RackTolerance {},
        Request::DescribeCaller {
            request: floe_rpc::tagged::Tagged::new(&()),
        },
        Request::LastKnownNodes {
            request: floe_rpc::tagged::Tagged::new(&()),
        },
        Request::DescribeUndo {
            request: floe_rpc::tagged::Tagged::new(&floe_rpc::UndoQuery::default()),
        },
        Request::SaveRecords {
            request: floe_rpc::tagged::Tagged::new(&{
                let mut request = floe_rpc::SaveRecords::default();
                request.topic = Some(topic.clone());
                request
            }),
        },
        Request::DeletedTopics {
            request: floe_rpc::tagged::Tagged::new(&()),
        },
        Request::ExplainBalance {
            request: floe_rpc::tagged::Tagged::new(&()),
        },
        Request::DescribeRollback {
            request: floe_rpc::tagged::Tagged::new(&()),
        },
        Request::RecoverCluster {
            request: floe_rpc::tagged::Tagged::new(&floe_rpc::RecoverCluster::default()),
        },
        Request::DrainRack {
            request: floe_rpc::DrainRack {
                rack: "a".to_owned(),
                is_question: true,
                request_id: RequestId([3; 16]),
            },
        },
        Request::NodeStates {},
        Request::OrderMoves {
            request: OrderMoves {
                what: MoveOrder::Balance { is_on: true },
                is_question: true,
                request_id: RequestId([3; 16]),
            },
        },
        Request::SetReplication {
            request: SetReplication {
                topic: topic.clone(),
                replication: 1,
            },
        },
        Request::GroupPositions {
            request: PositionsRequest::default(),
        },
        Request::RecordTimes {
            request: RecordTimes {
                places: vec![(key, Offset(0))],
            },
        },
        Request::DescribeAccess {
            question: AccessQuestion::default(),
        },
        Request::AlterAccess {
            request: AccessEdits {
                edits: vec![AccessEdit::SetWithoutRules { is_allowed: true }],
            },
        },
        Request::ListAcls {},
        Request::ReplicationThrottle {},
        Request::StopTurn { takes_turn: false },
        Request::StopTurn { takes_turn: true },
        Request::Readiness {},
        Request::NodeSettings {},
        Request::ClientReport { group: None },
        Request::UnreadRecords {
            queries: vec![floe_rpc::UnreadQuery {
                key,
                offset: Offset(0),
                only_expiring: false,
            }],
        },
        Request::NodeTraffic {},
        Request::RemoteStatus {},
        Request::TakeOverBucket {},
        Request::InitCluster {},
        Request::TopicDefaults {},
        Request::PreviewTopicDefaults {
            edits: [("retention.ms".to_owned(), None)].into(),
        },
        Request::AlterTopicDefaults {
            edits: [("retention.ms".to_owned(), None)].into(),
        },
        Request::AcceptLargeFrames {},
        Request::RestoreTopic {
            request: floe_rpc::RestoreTopic {
                name: topic.clone(),
                topic_id: key.topic_id,
                at_ms: None,
                is_dry_run: true,
                accepts_loss: false,
                verifies_records: true,
            },
        },
        Request::RestoreTopicWith {
            request: floe_rpc::RestoreTopicWith {
                name: topic.clone(),
                topic_id: key.topic_id,
                at_ms: None,
                is_dry_run: true,
                accepts_loss: false,
                verifies_records: true,
                source_id: None,
                new_name: Some(TopicName::new("copy").unwrap()),
                replaces: false,
            },
        },
        Request::AwaitTopicRestore {
            topic_id: key.topic_id,
        },
        Request::ReplicaSizes { topic: None },
        Request::TopicSettings {
            request: floe_rpc::TopicSettingsRequest {
                topic: topic.clone(),
                metadata_version: 0,
            },
        },
        Request::LocateKeys {
            request: floe_rpc::LocateKeys {
                topic_id: key.topic_id,
                partitions: vec![key.partition],
                keys: Vec::new(),
            },
        },
        Request::CompactionBounds { key },
        Request::LatestInHistory {
            request: floe_rpc::Latest::new(key, floe_rpc::KeySelection::Prefix(Vec::new().into())),
            history: 0,
        },
        Request::Latest {
            request: floe_rpc::Latest::new(key, floe_rpc::KeySelection::Prefix(Vec::new().into())),
        },
        Request::AlterAcls {
            edits: vec![floe_access::AclEdit::Add(floe_access::Acl {
                kind: floe_access::ResourceKind::Topic,
                name: floe_access::NamePattern::Any,
                user: None,
                permission: floe_access::Permission::Allow,
                operation: None,
                host: "10.0.0.0/8".parse().unwrap(),
            })],
        },
        Request::DescribeUser {
            name: floe_access::UserName::new("alice").unwrap(),
        },
    ];
    requests.extend(transactions::requests(key));
    requests.extend(queues::requests(key));
    requests.extend(debugging::requests());
    requests
}

fn a_topic() -> CreateTopic {
    CreateTopic {
        name: TopicName::new(TOPIC).unwrap(),
        partitions: 1,
        replication: None,
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 10_000,
        topic_id: None,
    }
}

/// Classifies a response by the result of the whole request or of its only part.
fn answer_of(response: &Response) -> Answer {
    let judge = |failure: &Failure| {
        assert!(failure.denial().is_some(), "{failure}");
        Answer::Refusal
    };
    if let Some(failure) = failure_of(response) {
        return judge(failure);
    }
    let failure = match response {
        Response::Produce(Ok(parts)) => parts[0].outcome.as_ref().err(),
        Response::Fetch(Ok(parts)) => parts[0].outcome.as_ref().err(),
        Response::FetchInSession(Ok(records)) => records.parts[0].outcome.as_ref().err(),
        Response::ListOffsets(Ok(parts)) => parts[0].outcome.as_ref().err(),
        Response::RecordTimes(Ok(parts)) => parts[0].outcome.as_ref().err(),
        Response::Topics(Ok(found)) if found.topics.is_empty() => return Answer::Nothing,
        Response::ListQueues(Ok(found)) if found.is_empty() => return Answer::Nothing,
        Response::ListGroups(Ok(found)) if found.is_empty() => return Answer::Nothing,
        Response::GroupPositions(Ok(page)) if page.groups.is_empty() => return Answer::Nothing,
        Response::ListTransactions(Ok(page)) if page.transactions.is_empty() => {
            return Answer::Nothing;
        }
        Response::OpenTransactions(Ok(open)) if open.is_empty() => return Answer::Nothing,
        Response::ReplicaSizes(Ok(sizes)) if sizes.is_empty() => return Answer::Nothing,
        Response::DeletedTopics(Ok(found)) if found.read().unwrap().topics.is_empty() => {
            return Answer::Nothing;
        }
        Response::TopicSettings(Ok(None)) => return Answer::Nothing,
        _ => None,
    };
    failure.map_or(Answer::Anything, judge)
}

async fn node(dir: &std::path::Path) -> Node {
    let mut config = NodeConfig::single(NodeId(1), dir.to_owned());
    config.journal.journal_bytes = 64 << 20;
    config.journal.journal_segment_bytes = 8 << 20;
    config.journal.prewrite = false;
    let node = start_node(config, Env::real().unwrap()).await.unwrap();
    while !node.broker().readiness().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    node
}

fn owner() -> Principal {
    Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    }
}

fn user(name: &str) -> Principal {
    Principal::user(UserName::new(name).unwrap(), Ipv4Addr::LOCALHOST.into())
}

async fn ask(client: &DirectClient, request: Request) -> Response {
    client.call(request).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one cluster, from open to closed")]
async fn a_user_without_rights_gets_nothing_and_learns_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let broker = node.broker();
    let topic = broker.create_topic(a_topic()).await.unwrap();
    let requests = || requests(&topic.name, topic.topic_id);

    transactions::create_id(&broker).await;

    let mut edits = Vec::new();
    for name in ["admin", "alice"] {
        let name = UserName::new(name).unwrap();
        edits.extend(password_edits(&name, &Secret::new("x"), [[1; 16], [2; 16]]));
    }
    edits.push(AccessEdit::SetSuperuser {
        user: UserName::new("admin").unwrap(),
        is_superuser: true,
    });
    // Until ACLs are enforced, only changes of users and ACLs are denied.
    let anonymous = DirectClient::new(&broker, Caller::Anonymous);
    broker.alter_access(&owner(), edits).await.unwrap();
    let listed = ask(&anonymous, requests().remove(2)).await;
    assert_eq!(answer_of(&listed), Answer::Anything);
    assert!(
        broker
            .let_through()
            .iter()
            .any(|one| one.principal == "User:ANONYMOUS")
    );

    let close_as = async |caller| {
        let edits = vec![AccessEdit::SetClosed { is_closed: true }];
        let request = AccessEdits { edits };
        let response = ask(
            &DirectClient::new(&broker, caller),
            Request::AlterAccess { request },
        )
        .await;
        failure_of(&response).map(Failure::to_string)
    };
    let by_owner = close_as(Caller::LocalAdministrator).await;
    assert!(by_owner.unwrap().contains("locked out"));
    let by_admin = close_as(Caller::User(UserName::new("admin").unwrap())).await;
    assert_eq!(by_admin, None);
    assert!(!anonymous.is_admitted());

    let alice = DirectClient::new(&broker, Caller::User(UserName::new("alice").unwrap()));
    assert!(alice.is_admitted());
    for request in requests() {
        let (expected, shown) = (expected(&request), format!("{request:?}"));
        assert_eq!(answer_of(&ask(&alice, request).await), expected, "{shown}");
    }
    // Whether a topic exists makes no difference.
    let missing = TopicName::new("missing").unwrap();
    for request in self::requests(&missing, topic.topic_id) {
        let (expected, shown) = (expected(&request), format!("{request:?}"));
        assert_eq!(answer_of(&ask(&alice, request).await), expected, "{shown}");
    }

    let read = AccessEdit::AddRule(Rule {
        kind: ResourceKind::Topic,
        name: NamePattern::Prefix("sec".to_owned()),
        user: Some(UserName::new("alice").unwrap()),
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Read),
            address: None,
        },
    });
    broker
        .alter_access(&user("admin"), vec![read])
        .await
        .unwrap();
    let is_allowed = |request: &Request| {
        matches!(
            request,
            Request::Topics { .. }
                | Request::Fetch { .. }
                | Request::FetchInSession { .. }
                | Request::ListOffsets { .. }
                | Request::RecordTimes { .. }
                | Request::UnreadRecords { .. }
                | Request::ReplicaSizes { .. }
                | Request::CurrentTopic { .. }
        )
    };
    // Read implies Describe, but not DescribeConfigs.
    let is_settings = |request: &Request| matches!(request, Request::TopicSettings { .. });
    let settings = requests().into_iter().find(is_settings).unwrap();
    assert_eq!(answer_of(&ask(&alice, settings).await), Answer::Nothing);
    for request in requests().into_iter().filter(is_allowed) {
        let shown = format!("{request:?}");
        assert_eq!(
            answer_of(&ask(&alice, request).await),
            Answer::Anything,
            "{shown}"
        );
    }
    let gone = vec![AccessEdit::RemoveUser {
        user: UserName::new("alice").unwrap(),
    }];
    broker.alter_access(&user("admin"), gone).await.unwrap();
    assert!(!alice.is_admitted());
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_only_describe_the_cluster_sees_no_positions_and_writes_no_metadata() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let broker = node.broker();
    let topic = broker.create_topic(a_topic()).await.unwrap();
    let is_commit = |request: &Request| matches!(request, Request::CommitOffsets { .. });
    let commit = || {
        requests(&topic.name, topic.topic_id)
            .into_iter()
            .find(is_commit)
            .unwrap()
    };
    let anonymous = DirectClient::new(&broker, Caller::Anonymous);
    let committing = async {
        while !matches!(
            ask(&anonymous, commit()).await,
            Response::CommitOffsets(Ok(()))
        ) {
            drop(
                broker
                    .find_coordinator(GroupName::new("billing").unwrap())
                    .await,
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), committing)
        .await
        .unwrap();
    let describe = AccessEdit::AddRule(Rule {
        kind: ResourceKind::Cluster,
        name: NamePattern::Any,
        user: None,
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Describe),
            address: None,
        },
    });
    let close = AccessEdit::SetClosed { is_closed: true };
    broker
        .alter_access(&owner(), vec![AccessEdit::OnlyFirst, describe, close])
        .await
        .unwrap();

    let alice = DirectClient::new(&broker, Caller::Certified(UserName::new("alice").unwrap()));
    let listed = ask(&alice, Request::ListGroups {}).await;
    assert_eq!(answer_of(&listed), Answer::Anything);
    let request = PositionsRequest::default();
    let positions = ask(&alice, Request::GroupPositions { request }).await;
    assert_eq!(answer_of(&positions), Answer::Nothing);

    let version = broker.access().version();
    for edits in [Vec::new(), vec![AccessEdit::OnlyFirst]] {
        drop(broker.alter_access(&user("alice"), edits).await);
    }
    assert_eq!(broker.newest_access().await.unwrap().version(), version);
    node.shutdown(Duration::from_secs(5)).await.unwrap();
}

fn fetch_of(key: PartitionKey) -> Fetch {
    Fetch {
        wait_ms_max: 0,
        min_bytes: 0,
        bytes_max: 1000,
        parts: vec![FetchPart {
            key,
            offset: Offset(0),
            bytes_max: 1000,
            owner: None,
        }],
    }
}
