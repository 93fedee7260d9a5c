#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use floe_env::{Env, Rng, SimVfs};
use floe_journal::{Journal, RaftGroupLog};
use floe_model::{Incarnation, NodeId, NodeUuid};
use floe_rpc::{
    AppendOutcome, Channel, Context, PeerApiRequest, PeerApiResponse, PeerIdentity, PeerTarget,
    ServerError, ServerLimits, VoteReply, serve_peer,
};
use openraft::storage::RaftLogStorage as _;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::binding::log_store::LogStore;
use crate::binding::sim_log::{self, GROUP, entry, id, reopened, sim_env};
use crate::binding::type_config::LogEntry;

const PATIENCE: Duration = Duration::from_secs(20);

fn identity(node: u32) -> PeerIdentity {
    PeerIdentity {
        cluster_id: None,
        cluster_name: "test".to_owned(),
        node_id: NodeId(node),
        node_uuid: NodeUuid([node as u8; 16]),
        incarnation: Incarnation(1),
        levels: floe_rpc::Levels::default(),
        peer_addr: String::new(),
    }
}

/// The appends that node 2 received.
type ReceivedAppends = mpsc::Receiver<AppendEntries>;

/// Node 2, whose log ends with entry 9 of the first term. It answers every append with `outcome`.
async fn voter(
    env: &Env,
    stop: CancellationToken,
    outcome: AppendOutcome,
) -> (String, ReceivedAppends) {
    let mut listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().to_string();
    let spawn = env.spawn.clone();
    let (appended, got) = mpsc::channel(64);
    drop(env.spawn.task(async move {
        while let Ok(connection) = listener.accept().await {
            let (stop, outcome, appended) = (stop.clone(), outcome.clone(), appended.clone());
            drop(spawn.task(async move {
                let make_handler = |_: PeerIdentity, _: Channel| {
                    let (outcome, appended) = (outcome.clone(), appended.clone());
                    move |_: Context, request: PeerApiRequest| {
                        let reply = reply(request, &outcome, &appended);
                        async move { Ok::<_, ServerError>(reply) }
                    }
                };
                let (me, limits) = (identity(2), ServerLimits::default());
                let verify = |_: &PeerIdentity, _: Channel| Ok(());
                drop(serve_peer(connection, None, &me, limits, verify, make_handler, stop).await);
            }));
        }
    }));
    (addr, got)
}

fn reply(
    request: PeerApiRequest,
    outcome: &AppendOutcome,
    appended: &mpsc::Sender<AppendEntries>,
) -> PeerApiResponse {
    match request {
        PeerApiRequest::Append { requests } => {
            let replies = requests.into_iter().map(|request| {
                let group = request.route.group;
                appended.try_send(request).unwrap();
                let outcome = outcome.clone();
                AppendReply { group, outcome }
            });
            PeerApiResponse::Append(replies.collect())
        }
        PeerApiRequest::Vote { request } => PeerApiResponse::Vote(VoteReply::Voted {
            vote: request.vote,
            granted: true,
            last_log_id: Some(id(9)),
        }),
        other => panic!("{other:?}"),
    }
}

/// The leader of the first term on node 1, and what it sent to node 2.
struct Pair {
    client: ReplicaClient,
    got: ReceivedAppends,
    _journal: Journal,
    _stopped: DropGuard,
}

async fn pair(outcome: AppendOutcome, (journal, log): (Journal, RaftGroupLog)) -> Pair {
    let (env, stop) = (Env::real().unwrap(), CancellationToken::new());
    let (addr, got) = voter(&env, stop.clone(), outcome).await;
    Pair {
        client: client(&env, addr, log).await,
        got,
        _journal: journal,
        _stopped: stop.drop_guard(),
    }
}

async fn log_of(entries: Range<u64>) -> (Journal, RaftGroupLog) {
    let journal = sim_log::open(&sim_env(&SimVfs::new(Rng::from_seed(1), 1 << 30))).await;
    let log = sim_log::create(&journal).await;
    sim_log::append(&log, entries).await;
    (journal, log)
}

async fn client(env: &Env, addr: String, log: RaftGroupLog) -> ReplicaClient {
    let mut store = LogStore::new(log);
    store.save_vote(&leader()).await.unwrap();
    let limits = floe_rpc::LinkLimits::default();
    let links = Arc::new(Links::new(env.clone(), identity(1), limits, 0));
    let target = PeerTarget {
        other_addr: None,
        node_id: NodeId(2),
        addr,
        node_uuid: None,
    };
    links.set(BTreeMap::from([(NodeId(2), target)]));
    let mut network = RaftGroupNetwork {
        group: GROUP,
        replica_id: ReplicaId(1),
        links,
        transfers: Arc::default(),
        recovery: Arc::new(Recovery::new(env.clock.clone(), 16 << 20)),
        readers: Arc::default(),
        acknowledged: Arc::default(),
        store,
        clock: env.clock.clone(),
        may_request_votes: Arc::new(|_| true),
        quorum_role_of: Arc::new(|_| QuorumRole::Voter),
        purge_overdue: Arc::new(|| false),
        is_member: Arc::new(|_| true),
        retry_turn: Arc::new(|_| Box::pin(std::future::ready(()))),
        closed: CancellationToken::new(),
    };
    let location = ReplicaLocation {
        node_id: NodeId(2),
        node_uuid: NodeUuid([2; 16]),
    };
    network.new_client(2, &location).await
}

fn leader() -> RaftVote {
    RaftVote::new_committed(1, 1)
}

/// What openraft sends after entry `prev`.
fn request(prev: u64, entries: Range<u64>) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote: leader(),
        prev_log_id: Some(to_raft(id(prev))),
        leader_commit: None,
        entries: entries
            .map(|index| LogEntry::from_entry(entry(index)).unwrap())
            .collect(),
    }
}

type Replies<'a> = BoxStream<'a, RpcResult<AppendResult<Types>>>;

async fn send(
    client: &mut ReplicaClient,
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
) -> Replies<'_> {
    let opened = client.stream_append(Box::pin(requests), RPCOption::new(PATIENCE));
    opened.await.unwrap()
}

async fn next<T>(stream: impl Future<Output = Option<T>>) -> T {
    tokio::time::timeout(PATIENCE, stream)
        .await
        .unwrap()
        .unwrap()
}

/// An input stream that outlives a failed reply could hold openraft's log reader, and stall replication to that follower
/// forever.
#[tokio::test]
async fn the_input_of_appends_is_gone_once_a_reply_failed() {
    let mut pair = pair(AppendOutcome::Busy, log_of(0..10).await).await;
    let held = Arc::new(());
    let holds = held.clone();
    // Like openraft, send one request and then wait for new entries.
    let input = stream::iter([request(9, 10..10)]).chain(stream::pending());
    let input = input.inspect(move |_| assert!(Arc::strong_count(&holds) > 0));
    let mut replies = send(&mut pair.client, input).await;
    let reply = next(replies.next()).await;
    assert!(matches!(reply, Err(RPCError::Unreachable(_))));
    assert_eq!(Arc::strong_count(&held), 1, "the input lives on");
    assert!(replies.next().await.is_none());
}

/// How many of three streams in a row wait for a turn, if the link is up and each gets `outcome`.
async fn turns_taken(outcome: AppendOutcome) -> u64 {
    let mut pair = pair(outcome, log_of(0..12).await).await;
    pair.client.links.up(NodeId(2)).await;

    let turns = Arc::new(AtomicU64::new(0));
    let counted = turns.clone();
    pair.client.retry_turn = Arc::new(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(()))
    });

    for _ in 0..3 {
        let mut replies = send(&mut pair.client, stream::iter([request(9, 10..12)])).await;
        drop(next(replies.next()).await);
    }
    turns.load(Ordering::Relaxed)
}

#[tokio::test]
async fn a_stream_waits_for_a_turn_only_after_a_failure() {
    assert_eq!(turns_taken(AppendOutcome::Appended).await, 0);
    assert_eq!(turns_taken(AppendOutcome::Conflict).await, 0);
    assert_eq!(turns_taken(AppendOutcome::UnknownReplica).await, 2);
}

async fn vote(client: &mut ReplicaClient) {
    let request = VoteRequest::new(RaftVote::new(1, 1), Some(to_raft(id(9))));
    let reply = client.vote(request, RPCOption::new(PATIENCE)).await;
    assert!(reply.unwrap().vote_granted);
}

#[tokio::test]
async fn entries_that_a_voter_has_are_not_sent_to_it() {
    let mut pair = pair(AppendOutcome::Appended, log_of(0..12).await).await;
    vote(&mut pair.client).await;
    let mut replies = send(&mut pair.client, stream::iter([request(5, 6..9)])).await;
    let reply = next(replies.next()).await.unwrap().unwrap();
    assert_eq!(reply, Some(to_raft(id(8))));
    drop(replies);
    let mut replies = send(&mut pair.client, stream::iter([request(8, 9..12)])).await;
    let reply = next(replies.next()).await.unwrap().unwrap();
    assert_eq!(reply, Some(to_raft(id(11))));
    let (known, new) = (next(pair.got.recv()).await, next(pair.got.recv()).await);
    assert_eq!((known.prev, known.entries.len()), (Some(id(8)), 0));
    assert_eq!((new.prev, new.entries.len()), (Some(id(9)), 2));
}

/// A new leader first probes the end of its own log.
#[tokio::test]
async fn a_conflict_tells_openraft_where_the_log_of_a_lagging_voter_ends() {
    let mut pair = pair(AppendOutcome::Conflict, log_of(0..14).await).await;
    vote(&mut pair.client).await;
    let mut replies = send(&mut pair.client, stream::iter([request(12, 13..14)])).await;
    let expected = AppendError::Conflict {
        log_id: to_raft(id(12)),
        hint: Some(ConflictHint::new(vec![to_raft(id(9))])),
    };
    assert_eq!(next(replies.next()).await.unwrap(), Err(expected));
}

/// The replica has lost entries, and the loss has not been detected yet.
#[tokio::test]
async fn a_voter_that_lacks_what_it_had_is_asked_as_openraft_would() {
    let mut pair = pair(AppendOutcome::Conflict, log_of(0..12).await).await;
    vote(&mut pair.client).await;
    for _ in 0..2 {
        let mut replies = send(&mut pair.client, stream::iter([request(5, 6..9)])).await;
        let reply = next(replies.next()).await.unwrap();
        assert!(matches!(
            reply,
            Err(AppendError::Conflict { hint: None, .. })
        ));
    }
    let (known, asked) = (next(pair.got.recv()).await, next(pair.got.recv()).await);
    assert_eq!((known.prev, known.entries.len()), (Some(id(8)), 0));
    assert_eq!((asked.prev, asked.entries.len()), (Some(id(5)), 3));
}

/// The replica's log may differ from the leader's anywhere before its end.
#[tokio::test]
async fn a_voter_whose_last_entry_the_leader_lacks_is_sent_everything() {
    let mut pair = pair(AppendOutcome::Appended, log_of(0..9).await).await;
    vote(&mut pair.client).await;
    let mut replies = send(&mut pair.client, stream::iter([request(5, 6..8)])).await;
    next(replies.next()).await.unwrap().unwrap();
    assert_eq!(next(pair.got.recv()).await.entries.len(), 2);
}

#[tokio::test]
async fn a_commit_goes_with_the_entries_that_follow_it() {
    let mut pair = pair(AppendOutcome::Appended, log_of(0..12).await).await;
    let requests = stream::iter([request(9, 10..10), request(9, 10..12), request(11, 12..12)]);
    let mut replies = send(&mut pair.client, requests.chain(stream::pending())).await;
    for _ in 0..2 {
        let matching = next(replies.next()).await.unwrap().unwrap();
        assert_eq!(matching, Some(to_raft(id(11))));
    }
    // No entry follows the last commit position, so it is sent on its own.
    assert_eq!(next(pair.got.recv()).await.entries.len(), 2);
    assert_eq!(next(pair.got.recv()).await.entries.len(), 0);
}

#[tokio::test]
async fn a_commit_is_not_delayed_for_a_follower_with_readers() {
    let mut pair = pair(AppendOutcome::Appended, log_of(0..12).await).await;
    let now = pair.client.clock.now();
    pair.client.readers.extend(GROUP, NodeId(2), now, PATIENCE);
    let requests = stream::iter([request(9, 10..10), request(9, 10..12)]);
    let mut replies = send(&mut pair.client, requests.chain(stream::pending())).await;
    for last in [9, 11] {
        let matching = next(replies.next()).await.unwrap().unwrap();
        assert_eq!(matching, Some(to_raft(id(last))));
    }
    assert_eq!(next(pair.got.recv()).await.entries.len(), 0);
    assert_eq!(next(pair.got.recv()).await.entries.len(), 2);
}

/// The leader's client for a node that is down, and the journal of its log.
async fn client_without_link() -> (ReplicaClient, Journal) {
    let (journal, log) = log_of(0..10).await;
    let client = client(&Env::real().unwrap(), String::new(), log).await;
    for (_, link) in client.links.set(BTreeMap::new()).stopped {
        link.shutdown().await;
    }
    (client, journal)
}

/// Whether a stream with one request ends within an hour.
async fn ends(client: &mut ReplicaClient) -> bool {
    let replies = send(client, stream::iter([request(9, 10..10)])).await;
    tokio::time::pause();
    let ended = tokio::time::timeout(Duration::from_secs(3600), replies.count()).await;
    tokio::time::resume();
    ended.is_ok()
}

/// Openraft polls a closed stream to its end, so each would otherwise leak a task for as long as the node is down.
#[tokio::test]
async fn a_stream_waits_for_its_link_only_while_it_is_needed() {
    let (mut client, _journal) = client_without_link().await;
    assert!(!ends(&mut client).await);
    client.is_member = Arc::new(|_| false);
    assert!(ends(&mut client).await, "the replica was removed");

    let (mut client, _journal) = client_without_link().await;
    client.store.save_vote(&RaftVote::new(2, 2)).await.unwrap();
    assert!(ends(&mut client).await, "the leader was deposed");

    let (mut client, _journal) = client_without_link().await;
    client.closed.cancel();
    assert!(ends(&mut client).await, "the leader was closed");
}

#[tokio::test]
async fn an_unanswered_heartbeat_makes_way_for_the_next_one() {
    let (mut client, _journal) = client_without_link().await;
    client.is_for_heartbeats = true;
    assert!(ends(&mut client).await);
}

fn unread(first: u64, last: u64) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        entries: Vec::from([first, last].map(|index| LogEntry::unread(id(index)))),
        ..request(first - 1, 0..0)
    }
}

#[tokio::test]
async fn what_was_left_on_disk_is_read_for_a_replica_that_lacks_it() {
    let reopened = reopened(&SimVfs::new(Rng::from_seed(1), 1 << 30)).await;
    // The first read ends where the in-memory tail begins, and a second read fetches the rest.
    sim_log::append(&reopened.1, 10..14).await;
    let mut pair = pair(AppendOutcome::Appended, reopened).await;
    let requests = stream::iter([unread(4, 11), request(11, 12..14)]);
    let mut replies = send(&mut pair.client, requests).await;
    for last in [9, 11, 13] {
        let matching = next(replies.next()).await.unwrap().unwrap();
        assert_eq!(matching, Some(to_raft(id(last))));
    }
    for indexes in [4..10, 10..12, 12..14] {
        let append = next(pair.got.recv()).await;
        assert_eq!(append.prev, Some(id(indexes.start - 1)));
        let sent = append.entries.iter().map(|entry| entry.0.index.0);
        assert!(sent.eq(indexes));
    }
}

#[tokio::test]
async fn what_is_read_after_a_successor_was_elected_is_not_sent() {
    let mut pair = pair(AppendOutcome::Appended, log_of(0..12).await).await;
    let mut store = pair.client.store.clone();
    store.save_vote(&RaftVote::new(2, 2)).await.unwrap();
    let mut replies = send(&mut pair.client, stream::iter([unread(4, 9)])).await;
    assert!(replies.next().await.is_none());
    assert!(pair.got.try_recv().is_err());
}

/// Openraft gives a new leader's stream no commit position until the follower reaches the log end.
#[tokio::test]
async fn a_new_leader_reports_what_it_has_applied_as_committed() {
    let (journal, log) = log_of(0..12).await;
    (0..=8).for_each(|index| log.applied(id(index), &mut Bytes::new));
    let mut pair = pair(AppendOutcome::Appended, (journal, log)).await;
    let mut replies = send(&mut pair.client, stream::iter([request(3, 4..6)])).await;
    next(replies.next()).await.unwrap().unwrap();
    drop(replies);
    assert_eq!(next(pair.got.recv()).await.commit, Some(id(8)));

    let mut store = pair.client.store.clone();
    store.save_vote(&RaftVote::new(2, 2)).await.unwrap();
    assert_eq!(pair.client.commit_to_send(None, Term(1)), None, "deposed");
}
