//! A link spreads its Raft groups over several data connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, LogIndex, NodeId, Offset, RaftGroupId, Term};
use floe_record::{Entry, EntryBody};
use floe_rpc::{
    AppendEntries, Channel, LinkLimits, Payload, PeerApiRequest, PeerApiResponse, PeerIdentity,
    PeerLink, PeerTarget, WireEntry,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::links::{append, appended};
use crate::support::{Node, PATIENCE, env, eventually, extra_slots, identity, peer_node};

const LARGE_BYTES: usize = 8 << 10;
const CALL_BYTES: usize = 16 << 10;
/// A busy group always has this many appends in flight.
const DEPTH: usize = 3;
/// Any choice by the remainder of the id would put these on one connection.
const GROUPS: [u64; 4] = [1000, 1012, 1024, 1036];

/// One append that the peer has received.
struct Arrival {
    channel: Channel,
    group: RaftGroupId,
    index: u64,
}

#[derive(Default)]
struct PeerState {
    arrivals: Vec<Arrival>,
    /// The next call on this channel gets a reply that makes the link end the connection.
    breaks: Option<Channel>,
    is_stuck: bool,
    /// The calls on this channel get no reply.
    silent: Option<Channel>,
    added_delay: Duration,
    unanswered_bytes: usize,
    /// Each connection carries one call at a time, like a limited flow.
    flows: BTreeMap<Channel, Arc<Semaphore>>,
}

async fn receive(
    state: Arc<Mutex<PeerState>>,
    channel: Channel,
    request: PeerApiRequest,
) -> PeerApiResponse {
    let PeerApiRequest::Append { requests } = request else {
        panic!("only appends are sent");
    };

    let flow = {
        let mut state = state.lock();
        if state.breaks.take_if(|it| *it == channel).is_some() {
            return appended(&[]);
        }

        for request in &requests {
            state.arrivals.push(Arrival {
                channel,
                group: request.route.group,
                index: request.commit.unwrap().index.0,
            });
        }

        if state.is_stuck || state.silent == Some(channel) {
            let sizes_bytes = requests.iter().map(AppendEntries::size_bytes);
            state.unanswered_bytes += sizes_bytes.sum::<usize>();
            None
        } else {
            let flow = state.flows.entry(channel);
            Some(Arc::clone(
                flow.or_insert_with(|| Arc::new(Semaphore::new(1))),
            ))
        }
    };
    let Some(flow) = flow else {
        return pending().await;
    };

    let _turn = flow.acquire().await.unwrap();
    let delay = state.lock().added_delay + Duration::from_millis(requests.len() as u64);
    tokio::time::sleep(delay).await;
    appended(&requests)
}

struct Pair {
    link: PeerLink,
    state: Arc<Mutex<PeerState>>,
    slots: Arc<Semaphore>,
    _node: Node,
}

fn limits() -> LinkLimits {
    LinkLimits {
        call_bytes: CALL_BYTES,
        connection_fill_bytes: LARGE_BYTES / 2,
        append_timeout: PATIENCE * 2,
        ..LinkLimits::default()
    }
}

fn blank_entry(index: u64) -> WireEntry {
    WireEntry(Entry {
        term: Term(1),
        index: LogIndex(index),
        base_offset: Offset(0),
        appended_at_ms: 0,
        body: EntryBody::Blank,
    })
}

fn node_at(id: u32, level: Level) -> PeerIdentity {
    let mut node = identity(id);
    node.levels.newest = level;
    node
}

impl Pair {
    async fn start(peer_level: Level, slot_count: usize, limits: LinkLimits) -> Self {
        let state = Arc::<Mutex<PeerState>>::default();
        let shared = Arc::clone(&state);
        let handler = move |channel, request| receive(Arc::clone(&shared), channel, request);
        let node = peer_node("127.0.0.1:0", node_at(2, peer_level), handler).await;

        let target = PeerTarget {
            node_id: NodeId(2),
            addr: node.addr.to_string(),
            other_addr: None,
            node_uuid: None,
        };
        let (_, me) = watch::channel(node_at(1, Level::NEWEST));
        let slots = extra_slots(slot_count);
        let link = PeerLink::start(&env(), &me, &target, limits, &slots);

        Self {
            link,
            state,
            slots,
            _node: node,
        }
    }

    /// Keeps appends of one group in flight, whatever their outcomes.
    async fn keep_busy(&self, group: u64, size_bytes: usize) -> Infallible {
        let mut in_flight = VecDeque::new();
        let mut index = 0;
        loop {
            let request = AppendEntries {
                vote: Payload::from(vec![0; size_bytes]),
                entries: vec![blank_entry(index)],
                ..append(group, index)
            };
            in_flight.push_back(self.link.append(request));
            index += 1;

            if in_flight.len() == DEPTH {
                drop(in_flight.pop_front().unwrap().await);
            }
        }
    }

    /// Keeps the groups busy until `until` completes.
    async fn load(&self, groups: &[u64], size_bytes: usize, until: impl Future<Output = ()>) {
        let busy = groups.iter().map(|&it| self.keep_busy(it, size_bytes));
        tokio::select! {
            _ = futures::future::join_all(busy) => unreachable!(),
            () = until => {}
        }
    }

    async fn received(&self, count: usize) {
        let has_all = async || self.state.lock().arrivals.len() >= count;
        eventually("the appends arrive", has_all).await;
    }

    /// Waits until each of `count` connections has carried nearly its share of the next appends.
    async fn evenly_spread(&self, count: usize) {
        const RECENT: usize = 200;

        let before = self.state.lock().arrivals.len();
        self.received(before + RECENT).await;

        let is_even = async || {
            let mut counts = BTreeMap::<Channel, usize>::new();
            for arrival in self.state.lock().arrivals.iter().rev().take(RECENT) {
                *counts.entry(arrival.channel).or_default() += 1;
            }
            counts.len() == count && counts.values().all(|it| it * count >= RECENT * 4 / 5)
        };
        eventually("the connections are used evenly", is_even).await;
    }

    fn channels(&self) -> BTreeSet<Channel> {
        let state = self.state.lock();
        state.arrivals.iter().map(|it| it.channel).collect()
    }

    /// The indexes that each group has delivered, in the order of their arrival.
    fn indexes(&self) -> BTreeMap<RaftGroupId, Vec<u64>> {
        let mut indexes = BTreeMap::<_, Vec<u64>>::new();
        for arrival in &self.state.lock().arrivals {
            let of_group = indexes.entry(arrival.group).or_default();
            of_group.push(arrival.index);
        }
        indexes
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_groups_move_to_four_connections_and_keep_their_order() {
    for groups in [GROUPS.to_vec(), (1000..1040).collect()] {
        let pair = Pair::start(Level::NEWEST, 3, limits()).await;
        pair.load(&groups, LARGE_BYTES, pair.evenly_spread(4)).await;

        for indexes in pair.indexes().into_values() {
            assert!(indexes.iter().copied().eq(0..indexes.len() as u64));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_appends_a_single_group_and_an_older_peer_need_no_extra_connection() {
    for (level, groups, size_bytes) in [
        (Level::NEWEST, &GROUPS[..], 100),
        (Level::NEWEST, &GROUPS[..1], LARGE_BYTES),
        (Level::LARGE_CLUSTERS.previous(), &GROUPS[..], LARGE_BYTES),
    ] {
        let pair = Pair::start(level, 3, limits()).await;
        pair.load(groups, size_bytes, pair.received(100)).await;

        assert_eq!(pair.channels(), BTreeSet::from([Channel::Data]));
        assert_eq!(pair.slots.available_permits(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_calls_open_an_extra_connection_without_a_backlog() {
    let limits = LinkLimits {
        connection_fill_bytes: 4 * LARGE_BYTES,
        ..limits()
    };
    let pair = Pair::start(Level::NEWEST, 3, limits).await;
    pair.state.lock().added_delay = Duration::from_millis(40);

    let is_spread = eventually("another is used", async || pair.channels().len() > 1);
    pair.load(&GROUPS, LARGE_BYTES, is_spread).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn less_than_a_full_call_stays_on_one_connection_even_if_the_peer_is_slow() {
    let limits = LinkLimits::default();
    let size_bytes = limits.call_bytes / (2 * GROUPS.len() * DEPTH);
    let pair = Pair::start(Level::NEWEST, 3, limits).await;
    pair.state.lock().added_delay = Duration::from_millis(40);

    pair.load(&GROUPS, size_bytes, pair.received(200)).await;
    assert_eq!(pair.channels(), BTreeSet::from([Channel::Data]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_broken_connection_is_opened_again() {
    let pair = Pair::start(Level::NEWEST, 3, limits()).await;
    let break_each = async {
        pair.evenly_spread(4).await;

        for channel in [Channel::ExtraData(2), Channel::Data] {
            pair.state.lock().breaks = Some(channel);
            eventually("it breaks", async || pair.state.lock().breaks.is_none()).await;
            pair.evenly_spread(4).await;
        }
    };
    pair.load(&GROUPS, LARGE_BYTES, break_each).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_its_siblings_overtake_is_replaced_before_its_calls_time_out() {
    for channel in [Channel::Data, Channel::ExtraData(2)] {
        let pair = Pair::start(Level::NEWEST, 3, limits()).await;
        let stall = async {
            pair.evenly_spread(4).await;
            pair.state.lock().silent = Some(channel);
            let has_calls = async || pair.state.lock().unanswered_bytes > 0;
            eventually("a call is stuck", has_calls).await;

            // Its group sends nothing more until that call has ended.
            pair.state.lock().silent = None;
            let before = pair.indexes();
            let all_continue = async || {
                let now = pair.indexes();
                let mut groups = before.iter();
                groups.all(|(group, sent)| now[group].len() > sent.len() + 2 * DEPTH)
            };
            eventually("every group continues", all_continue).await;
        };
        pair.load(&GROUPS, LARGE_BYTES, stall).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extra_connections_need_a_slot_and_return_it_when_idle() {
    let limits = LinkLimits {
        extra_idle_after: Duration::from_millis(200),
        ..limits()
    };
    let pair = Pair::start(Level::NEWEST, 1, limits).await;

    for _ in 0..2 {
        pair.load(&GROUPS, LARGE_BYTES, pair.evenly_spread(2)).await;
        let is_free = async || pair.slots.available_permits() == 1;
        eventually("the extra connection is closed", is_free).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_connections_share_one_window() {
    const FULL_CALLS: usize = 6;
    const WINDOW_BYTES: usize = FULL_CALLS * CALL_BYTES;

    let limits = LinkLimits {
        full_calls: FULL_CALLS,
        ..limits()
    };
    let pair = Pair::start(Level::NEWEST, 3, limits).await;
    let get_stuck = async {
        pair.evenly_spread(4).await;
        pair.state.lock().is_stuck = true;

        let has_calls = async || pair.state.lock().unanswered_bytes > 0;
        eventually("calls are stuck", has_calls).await;

        // A link that exceeds its window does so at once, so a slow machine can only hide the fault.
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    let groups: Vec<_> = (1000..1040).collect();
    pair.load(&groups, LARGE_BYTES, get_stuck).await;

    assert!(pair.state.lock().unanswered_bytes <= WINDOW_BYTES);
}
