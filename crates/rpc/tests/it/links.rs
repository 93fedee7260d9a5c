//! Links between nodes.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use floe_env::{Env, RealNet, ReservedPort, ResolvingNet};
use floe_model::{Incarnation, LogId, LogIndex, NodeId, NodeUuid, RaftGroupId, ReplicaId, Term};
use floe_rpc::{
    AppendEntries, AppendOutcome, AppendReply, Beat, BeatReply, Channel, LinkError, LinkLimits,
    LinkState, Payload, PeerApiRequest, PeerApiResponse, PeerLink, PeerTarget, Refusal, Route,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::support::{PATIENCE, env, eventually, extra_slots, identity, peer_node};

pub(crate) fn append(group: u64, index: u64) -> AppendEntries {
    AppendEntries {
        route: Route {
            group: RaftGroupId(group),
            from: ReplicaId(1),
            to: ReplicaId(2),
            to_node_uuid: NodeUuid([2; 16]),
        },
        vote: Payload::from(vec![0; 16]),
        prev: None,
        commit: Some(LogId {
            term: Term(1),
            index: LogIndex(index),
        }),
        entries: Vec::new(),
    }
}

pub(crate) fn appended(requests: &[AppendEntries]) -> PeerApiResponse {
    let replies = requests.iter().map(|request| AppendReply {
        group: request.route.group,
        outcome: AppendOutcome::Appended,
    });
    PeerApiResponse::Append(replies.collect())
}

pub(crate) async fn answer(channel: Channel, request: PeerApiRequest) -> PeerApiResponse {
    match (channel, request) {
        (Channel::Data, PeerApiRequest::Append { requests }) => appended(&requests),
        (Channel::Control, PeerApiRequest::Beat { .. }) => PeerApiResponse::Beat(BeatReply::Heard),
        (Channel::Bulk, PeerApiRequest::Beat { .. }) => PeerApiResponse::Beat(BeatReply::Restart),
        (channel, request) => panic!("{channel:?} {request:?}"),
    }
}

fn link_to(addr: &str, node: u32, limits: LinkLimits) -> PeerLink {
    link_in(&env(), addr, node, limits)
}

/// The link of node 1 on this machine.
pub(crate) fn link_in(env: &Env, addr: &str, node: u32, limits: LinkLimits) -> PeerLink {
    let target = PeerTarget {
        other_addr: None,
        node_id: NodeId(node),
        addr: addr.to_owned(),
        node_uuid: None,
    };
    let (_, me) = watch::channel(identity(1));
    PeerLink::start(env, &me, &target, limits, &extra_slots(3))
}

pub(crate) async fn state(link: &PeerLink, wanted: impl FnMut(&LinkState) -> bool) -> LinkState {
    let mut states = link.state();
    let reached = tokio::time::timeout(PATIENCE, states.wait_for(wanted)).await;
    reached.unwrap().unwrap().clone()
}

pub(crate) fn is_up(state: &LinkState) -> bool {
    matches!(state, LinkState::Up { .. })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_call_goes_over_its_own_channel() {
    let node = peer_node("127.0.0.1:0", identity(2), answer).await;
    let link = link_to(&node.addr.to_string(), 2, LinkLimits::default());
    let beat = || Beat {
        incarnation: Incarnation(1),
        seq: 0,
        claims: Vec::new(),
        withdrawn: Vec::new(),
    };
    let reply = link.append(append(5, 0)).await.unwrap();
    assert_eq!(reply.group, RaftGroupId(5));
    let heard = link
        .control(PATIENCE, |api, context| async move {
            api.beat(context, beat()).await
        })
        .await;
    assert_eq!(heard, Ok(BeatReply::Heard));
    let heard = link
        .bulk(PATIENCE, |api, context| async move {
            api.beat(context, beat()).await
        })
        .await;
    assert_eq!(heard, Ok(BeatReply::Restart));
    assert_eq!(
        state(&link, is_up).await,
        LinkState::Up {
            identity: identity(2)
        }
    );
    link.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_are_closed_after_the_control_connection_was_lost() {
    let received = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&received);
    let node = peer_node("127.0.0.1:0", identity(2), move |_, _| {
        counted.fetch_add(1, Ordering::Relaxed);
        pending()
    })
    .await;
    let limits = LinkLimits {
        append_timeout: PATIENCE,
        ..LinkLimits::default()
    };
    let link = link_to(&node.addr.to_string(), 2, limits);
    let beat = async |api: floe_rpc::PeerCalls, context| {
        let beat = Beat {
            incarnation: Incarnation(1),
            seq: 0,
            claims: Vec::new(),
            withdrawn: Vec::new(),
        };
        api.beat(context, beat).await
    };
    state(&link, is_up).await;
    let outage = async {
        eventually("the bulk call and the append", async || {
            received.load(Ordering::Relaxed) == 2
        })
        .await;
        // A timeout on a silent connection closes it.
        let unanswered = link.control(Duration::from_millis(50), beat).await;
        assert_eq!(unanswered, Err(LinkError::Timeout));
    };
    let appended = link.append(append(1, 0));
    let (transfer, appended, ()) = tokio::join!(link.bulk(PATIENCE, beat), appended, outage);
    assert_eq!(transfer, Err(LinkError::Closed));
    assert_eq!(appended, Err(LinkError::Closed));
    link.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_of_many_groups_share_calls_and_keep_their_order() {
    let calls = Arc::new(AtomicU32::new(0));
    let seen: Arc<Mutex<BTreeMap<RaftGroupId, Vec<u64>>>> = Arc::default();
    let (counted, seeing) = (Arc::clone(&calls), Arc::clone(&seen));
    let node = peer_node("127.0.0.1:0", identity(2), move |_, request| {
        let (counted, seeing) = (Arc::clone(&counted), Arc::clone(&seeing));
        async move {
            let PeerApiRequest::Append { requests } = request else {
                panic!("only appends are sent");
            };
            let call = counted.fetch_add(1, Ordering::Relaxed);
            for request in &requests {
                let index = request.commit.map_or(0, |commit| commit.index.0);
                seeing
                    .lock()
                    .entry(request.route.group)
                    .or_default()
                    .push(index);
            }
            // Calls end out of order.
            tokio::time::sleep(Duration::from_millis(u64::from(7 - call % 4))).await;
            appended(&requests)
        }
    })
    .await;
    let link = link_to(&node.addr.to_string(), 2, LinkLimits::default());
    let mut outcomes = Vec::new();
    for index in 0..50 {
        for group in 0..200 {
            outcomes.push(link.append(append(group, index)));
        }
        tokio::task::yield_now().await;
    }
    for outcome in outcomes {
        assert_eq!(outcome.await.unwrap().outcome, AppendOutcome::Appended);
    }
    let in_order: Vec<u64> = (0..50).collect();
    assert_eq!(seen.lock().len(), 200);
    assert!(seen.lock().values().all(|indexes| *indexes == in_order));
    let calls = calls.load(Ordering::Relaxed);
    assert!((10_000 / 512..1000).contains(&calls), "{calls} calls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_comes_back_with_its_peer() {
    let port = ReservedPort::any().unwrap();
    let addr = port.addr().to_string();
    let node = peer_node(&addr, identity(2), answer).await;
    let link = link_to(&addr, 2, LinkLimits::default());
    assert!(link.append(append(1, 0)).await.is_ok());
    state(&link, is_up).await;

    node.stop().await;
    let down = |state: &LinkState| matches!(state, LinkState::Down { refused: true, .. });
    state(&link, down).await;
    let failed = link.append(append(1, 1)).await;
    assert!(matches!(failed, Err(LinkError::Down | LinkError::Closed)));

    let mut risen = identity(2);
    risen.incarnation = Incarnation(2);
    let node = peer_node(&addr, risen.clone(), answer).await;
    link.redial_now();
    let up = state(&link, is_up).await;
    assert_eq!(up, LinkState::Up { identity: risen });
    let again = async {
        while link.append(append(1, 2)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, again).await.unwrap();
    link.shutdown().await;
    node.stop().await;
}

/// Over a long round trip, two calls at a time would limit a link to a few megabytes per second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_full_calls_are_in_flight_after_quick_replies() {
    const ANSWERED_CALLS: u32 = 50;
    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let node = peer_node("127.0.0.1:0", identity(2), move |channel, request| {
        let is_answered = counted.fetch_add(1, Ordering::Relaxed) < ANSWERED_CALLS;
        async move {
            match is_answered {
                true => answer(channel, request).await,
                false => pending().await,
            }
        }
    })
    .await;
    let limits = LinkLimits {
        call_bytes: 3 * append(1, 0).size_bytes(),
        full_calls: 6,
        append_timeout: PATIENCE * 2,
        ..LinkLimits::default()
    };
    let link = link_to(&node.addr.to_string(), 2, limits);
    let append = |index| link.append(append(1, index));
    let _waiting: Vec<_> = (0..300).map(append).collect();
    let has_grown = async || calls.load(Ordering::Relaxed) > ANSWERED_CALLS + 2;
    eventually("more than two unanswered calls", has_grown).await;
    assert!(calls.load(Ordering::Relaxed) <= ANSWERED_CALLS + 6);
    link.shutdown().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_link_reports_saturation_and_sends_the_metadata_before_queued_records() {
    let node = peer_node("127.0.0.1:0", identity(2), |channel, request| async move {
        tokio::time::sleep(Duration::from_millis(450)).await;
        answer(channel, request).await
    })
    .await;
    let limits = LinkLimits {
        call_bytes: append(1, 0).size_bytes(),
        ..LinkLimits::default()
    };
    let link = link_to(&node.addr.to_string(), 2, limits);
    assert_eq!(link.saturated_at(), None);
    let partition = RaftGroupId::PARTITIONS_FIRST.0;
    let mut records: Vec<_> = (0..40).map(|n| link.append(append(partition, n))).collect();
    let last = records.pop().unwrap();
    let metadata = link.append(append(RaftGroupId::METADATA.0, 0));
    tokio::select! {
        _ = last => panic!("the metadata waited behind all records"),
        reply = metadata => assert!(reply.is_ok()),
    }
    eventually("the link is saturated", async || {
        link.saturated_at().is_some()
    })
    .await;
    link.shutdown().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_peer_fills_the_link_and_no_more() {
    let node = peer_node("127.0.0.1:0", identity(2), |_, _| pending()).await;
    let limits = LinkLimits {
        append_bytes: 10_000,
        append_timeout: Duration::from_millis(300),
        ..LinkLimits::default()
    };
    let link = link_to(&node.addr.to_string(), 2, limits);
    let size_bytes = append(1, 0).size_bytes();
    let room = 10_000 / size_bytes;
    let waiting: Vec<_> = (0..room as u64)
        .map(|n| link.append(append(n, 0)))
        .collect();
    assert_eq!(link.append(append(1, 1)).await, Err(LinkError::Full));
    for outcome in waiting {
        let outcome = outcome.await;
        assert!(matches!(
            outcome,
            Err(LinkError::Timeout | LinkError::Closed | LinkError::Down)
        ));
    }
    // The room is free again; the call itself fares no better.
    assert_ne!(link.append(append(1, 2)).await, Err(LinkError::Full));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_append_call_leaves_the_others_alone() {
    let stuck_calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&stuck_calls);
    let node = peer_node("127.0.0.1:0", identity(2), move |_, request| {
        let counted = Arc::clone(&counted);
        async move {
            let PeerApiRequest::Append { requests } = request else {
                panic!("only appends are sent");
            };
            let mut groups = requests.iter().map(|request| request.route.group);
            if groups.any(|group| group == RaftGroupId(13)) {
                counted.fetch_add(1, Ordering::Relaxed);
                pending::<()>().await;
            }
            appended(&requests)
        }
    })
    .await;
    let limits = LinkLimits {
        append_timeout: Duration::from_millis(400),
        ..LinkLimits::default()
    };
    let link = link_to(&node.addr.to_string(), 2, limits);
    assert!(link.append(append(1, 0)).await.is_ok());
    let stuck = link.append(append(13, 0));
    tokio::pin!(stuck);
    // Not in the same call, where they would share its fate.
    eventually("it is stuck", async || {
        stuck_calls.load(Ordering::Relaxed) == 1
    })
    .await;
    for index in 0.. {
        tokio::select! {
            biased;
            outcome = &mut stuck => {
                assert_eq!(outcome, Err(LinkError::Timeout));
                break;
            }
            quick = link.append(append(1, index)) => assert!(quick.is_ok()),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The connection was heard all the while, so it is still the same one.
    assert!(link.append(append(1, 200)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_at_the_address_is_refused() {
    let node = peer_node("127.0.0.1:0", identity(2), answer).await;
    let link = link_to(&node.addr.to_string(), 3, LinkLimits::default());
    let refusal = Refusal::WrongNode {
        expected: NodeId(3),
        actual: NodeId(2),
    };
    let down = LinkState::Down {
        refused: false,
        refusal: Some(refusal.clone()),
    };
    assert_eq!(state(&link, |state| *state == down).await, down);
    let refused = link.append(append(1, 0)).await;
    assert_eq!(refused, Err(LinkError::Refused(refusal)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_disk_and_a_foreign_cluster_are_refused() {
    let node = peer_node("127.0.0.1:0", identity(2), answer).await;
    let (_, me) = watch::channel(identity(1));
    let target = PeerTarget {
        other_addr: None,
        node_id: NodeId(2),
        addr: node.addr.to_string(),
        node_uuid: Some(NodeUuid([99; 16])),
    };
    let link = PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3));
    let refused = |state: &LinkState| {
        matches!(
            state,
            LinkState::Down {
                refusal: Some(Refusal::ForeignDisk { .. }),
                ..
            }
        )
    };
    state(&link, refused).await;

    let mut of_other_cluster = identity(1);
    of_other_cluster.cluster_name = "other".to_owned();
    let (_, me) = watch::channel(of_other_cluster);
    let target = PeerTarget {
        other_addr: None,
        node_uuid: None,
        ..target
    };
    let link = PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3));
    let refused = |state: &LinkState| {
        matches!(
            state,
            LinkState::Down {
                refusal: Some(Refusal::WrongClusterName { .. }),
                ..
            }
        )
    };
    state(&link, refused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_moved_is_found_if_it_has_its_disk() {
    let moved = peer_node("127.0.0.1:0", identity(2), answer).await;
    let unused = ReservedPort::any().unwrap();
    let former = unused.addr().to_string();
    let link = |disk| {
        let target = PeerTarget {
            node_id: NodeId(2),
            addr: former.clone(),
            other_addr: Some((moved.addr.to_string(), disk)),
            node_uuid: None,
        };
        let (_, me) = watch::channel(identity(1));
        PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3))
    };
    state(&link(identity(2).node_uuid), is_up).await;
    // A machine of before that still runs under the former address is no way to the peer.
    let refused = |state: &LinkState| {
        assert!(!is_up(state));
        matches!(
            state,
            LinkState::Down {
                refusal: Some(Refusal::ForeignDisk { .. }),
                ..
            }
        )
    };
    state(&link(NodeUuid([99; 16])), refused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_moved_is_found_also_where_its_former_address_is_silent() {
    let moved = peer_node("127.0.0.1:0", identity(2), answer).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let target = PeerTarget {
        node_id: NodeId(2),
        addr: silent.local_addr().unwrap().to_string(),
        other_addr: Some((moved.addr.to_string(), identity(2).node_uuid)),
        node_uuid: None,
    };
    let (_, me) = watch::channel(identity(1));
    let link = PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3));
    // The peer dials in now and then.
    let found = async {
        while !is_up(&link.state().borrow()) {
            link.redial_now();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_report_another_cluster_also_after_an_attempt_at_the_former_address() {
    let mut stranger = identity(2);
    stranger.cluster_id = Some(floe_model::ClusterId([8; 16]));
    let foreign = peer_node("127.0.0.1:0", stranger, answer).await;
    let former = ReservedPort::any().unwrap();
    let target = PeerTarget {
        node_id: NodeId(2),
        addr: former.addr().to_string(),
        other_addr: Some((foreign.addr.to_string(), identity(2).node_uuid)),
        node_uuid: None,
    };
    let (_, me) = watch::channel(identity(1));
    let link = PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3));

    let has_tried_both = |state: &LinkState| {
        matches!(
            state,
            LinkState::Down {
                refused: true,
                refusal: Some(_)
            }
        )
    };
    state(&link, has_tried_both).await;

    let reply = link
        .control(PATIENCE, |api, context| async move {
            api.append(context, Vec::new()).await
        })
        .await;
    assert!(
        matches!(reply, Err(LinkError::Refused(Refusal::WrongCluster { .. }))),
        "{reply:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_the_link_ends_its_connections() {
    let mut node = peer_node("127.0.0.1:0", identity(2), answer).await;
    let link = link_to(&node.addr.to_string(), 2, LinkLimits::default());
    let outcome = link.append(append(1, 0));
    assert!(outcome.await.is_ok());
    state(&link, is_up).await;
    drop(link);
    for _ in [Channel::Data, Channel::Control] {
        let ended = tokio::time::timeout(PATIENCE, node.ended.recv()).await;
        assert!(ended.unwrap().is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dns_lookup_may_take_longer_than_a_connect() {
    let node = peer_node("127.0.0.1:0", identity(2), answer).await;
    let addr = node.addr;
    let lookup = move |_: &str| {
        #[expect(clippy::disallowed_methods, reason = "a lookup blocks its thread")]
        std::thread::sleep(Duration::from_secs(2));
        Ok(vec![addr])
    };
    let env = Env {
        net: Arc::new(ResolvingNet::new(Arc::new(RealNet), lookup)),
        ..env()
    };
    let link = link_in(&env, "db2.test:9292", 2, LinkLimits::default());
    // This fails if the first attempt to connect does.
    link.append(append(5, 0)).await.unwrap();
    link.shutdown().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_calls_that_wait_for_a_disk_do_not_block_later_ones() {
    const CALLS: usize = 2000;
    let barrier = Arc::new(tokio::sync::Barrier::new(CALLS));
    let node = peer_node("127.0.0.1:0", identity(2), move |_, _| {
        let barrier = Arc::clone(&barrier);
        async move {
            barrier.wait().await;
            appended(&[])
        }
    })
    .await;
    let link = link_to(&node.addr.to_string(), 2, LinkLimits::default());
    let calls = (0..CALLS).map(|_| {
        link.control(PATIENCE, |api, context| async move {
            api.append(context, Vec::new()).await
        })
    });
    let replies = futures::future::join_all(calls).await;
    assert!(replies.iter().all(Result::is_ok));
}
