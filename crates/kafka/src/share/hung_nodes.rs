//! Frees librdkafka's share consumer from a node that hangs without closing its connections.
//!
//! That consumer fetches from one node at a time. It abandons a fetch before its socket timeout only when a Metadata response
//! no longer lists the node, and it does not ask for one while it waits. The other nodes therefore prompt the request:
//! - The coordinator adds an unknown topic id to one assignment, which the client looks up on the same connection.
//! - Because the coordinator may be the node that hangs, the others also close the consumer's idle connections. The client then
//!   asks any node, possibly the hung one, so its new connections are closed too until it uses them.
//! - That takes two other leaders. If the coordinator leads a part of a queue that has fewer, the consumer is given a node that
//!   leads none of it as its coordinator, and that node relays the heartbeats. Either node can become a leader, and can only send
//!   the consumer away in a response, so the consumers of such a queue send heartbeats often.
//!
//! Invariant: a connection is closed only if it has no request in progress, holds no lock and has served nothing but a queue.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::TopicIdPartitions;
use floe_model::{GroupName, Level, NodeId, TopicId};
use parking_lot::Mutex;

use crate::context::RequestContext;
use crate::lookup::endpoints::RECENT_FAILURE;

/// The id that prompts a Metadata request. Topics have random ids.
pub(crate) const UNKNOWN_TOPIC: TopicId = TopicId(*b"floe-refresh-ids");
/// librdkafka's default, after which it abandons the fetch by itself.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(60);
/// A consumer that is not stuck fetches from each node more often than this.
const IDLE_MIN: Duration = Duration::from_millis(1500);
const HURRIED_INTERVAL_MS: u32 = 100;
/// This is how often an idle consumer fetches anyway.
const WATCHFUL_INTERVAL_MS: u32 = 500;
const HURRIED_BEATS_MAX: u32 = 40;
/// A topic with more partitions has enough leaders, and looking at each for every heartbeat would be slow.
const RELAYED_PARTITIONS_MAX: usize = 64;
/// A consumer that was sent away repeats its lookup several times a second. An administrative client caches the result.
const LOOKUP_GAP_MAX: Duration = Duration::from_secs(2);
const CONSUMER_LOOKUPS_MIN: u32 = 3;
const ADDRESSES_MAX: usize = 10_000;

/// How long each node has been down that a client may still be waiting for.
fn failure_ages(cx: &RequestContext) -> impl Iterator<Item = Duration> {
    let failed = cx.nodes().into_iter().filter(|node| !node.is_alive);
    failed
        .map(|node| node.unreachable_for)
        .filter(|age| *age < SOCKET_TIMEOUT)
}

/// The nodes of a queue that has one or two leaders. Both are empty for other queues, and for other clients than librdkafka.
#[derive(Default)]
struct Placement {
    leaders: BTreeSet<NodeId>,
    /// The live nodes that lead no partition of the queue.
    relays: Vec<NodeId>,
}

impl Placement {
    fn of(cx: &RequestContext, group: &GroupName) -> Self {
        let broker = cx.broker();
        if !cx.is_librdkafka() || broker.feature_level() < Level::SCHEMAS {
            return Self::default();
        }
        let (state, mut leaders) = (broker.metadata_state(), BTreeSet::new());
        for id in state.shares().topics_of(group) {
            let topic = state.topic(&id);
            if topic.is_some_and(|it| it.partitions.len() > RELAYED_PARTITIONS_MAX) {
                return Self::default();
            }
            let partitions = broker
                .topic_with_id(&id)
                .into_iter()
                .flat_map(|it| it.partitions);
            leaders.extend(partitions.filter_map(|it| it.leader));
            if leaders.len() > 2 {
                return Self::default();
            }
        }
        let reachable = cx
            .nodes()
            .into_iter()
            .filter(|it| it.is_alive && it.advertised.is_some());
        let others = reachable
            .map(|it| it.node_id)
            .filter(|it| !leaders.is_empty() && !leaders.contains(it));
        Self {
            relays: others.collect(),
            leaders,
        }
    }

    /// The node that should receive the heartbeats instead of `node`, if any.
    fn relay_for(&self, node: NodeId) -> Option<NodeId> {
        let relay = self.relays.first().copied();
        relay.filter(|_| self.leaders.contains(&node))
    }
}

/// The latest lookups of one group's coordinator on a connection: the group, the time of the last one, and their number.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorLookups(Mutex<Option<(GroupName, Duration, u32)>>);

impl CoordinatorLookups {
    /// Counts a lookup, and returns how many have followed each other closely.
    fn note(&self, group: &GroupName, now: Duration) -> u32 {
        let mut last = self.0.lock();
        let recent = last
            .take()
            .filter(|(of, at, _)| of == group && now < *at + LOOKUP_GAP_MAX);
        let count = recent.map_or(1, |(.., count)| count.saturating_add(1));
        *last = Some((group.clone(), now, count));
        count
    }
}

/// The node that FindCoordinator names. Only a share consumer is given a relay, because no other request is relayed. It is
/// recognized by its session, or on a node from which it does not fetch, by its repeated lookups.
pub(crate) fn heartbeat_node(
    cx: &RequestContext,
    group: &GroupName,
    coordinator: NodeId,
) -> NodeId {
    let Some(relay) = Placement::of(cx, group).relay_for(coordinator) else {
        return coordinator;
    };
    let (memory, now) = (&cx.connection, cx.env().clock.now());
    let is_consumer = memory.share_sessions.has_group(group)
        || memory.coordinator_lookups.note(group, now) >= CONSUMER_LOOKUPS_MIN;
    if is_consumer { relay } else { coordinator }
}

/// How a heartbeat is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steering {
    Stay,
    /// The member is asked to send its next heartbeat within [`WATCHFUL_INTERVAL_MS`].
    Watch,
    /// The member is asked to send its next heartbeat after [`HURRIED_INTERVAL_MS`].
    Hurry,
    /// The heartbeat is refused, so that the member looks for a relay.
    Redirect,
}

impl Steering {
    /// The interval that the member is told, given that of its group.
    pub(crate) fn interval_ms(self, configured_ms: u32) -> u32 {
        match self {
            Self::Hurry => HURRIED_INTERVAL_MS,
            Self::Watch => configured_ms.min(WATCHFUL_INTERVAL_MS),
            Self::Stay | Self::Redirect => configured_ms,
        }
    }
}

/// Steers a member toward a relay. Unless its lookup happens to reach a leader, this takes a few attempts.
///
/// Two heartbeats in a row are never refused, so a member that is always sent back here stays in its group. After a failure, none
/// is refused, because it must carry the prompt.
pub(crate) fn steer(cx: &RequestContext, group: &GroupName, may_redirect: bool) -> Steering {
    let (broker, placement) = (cx.broker(), Placement::of(cx, group));
    let is_due = failure_ages(cx).all(|age| age > 2 * RECENT_FAILURE)
        && placement.relay_for(broker.node_id()).is_some();
    // The leaders of a new queue are known only after its first fetch.
    let is_new = cx.is_librdkafka()
        && broker
            .metadata_state()
            .shares()
            .topics_of(group)
            .next()
            .is_none();
    let beats = &mut cx.connection.assignment_prompt.lock().unsettled_beats;
    *beats = if is_due || is_new {
        beats.saturating_add(1)
    } else {
        0
    };
    match *beats {
        count if is_due && may_redirect && count.is_multiple_of(2) => Steering::Redirect,
        1..=HURRIED_BEATS_MAX => Steering::Hurry,
        _ if !placement.relays.is_empty() => Steering::Watch,
        _ => Steering::Stay,
    }
}

/// What the coordinator remembers about the member on one connection.
#[derive(Debug, Default)]
pub(crate) struct AssignmentPrompt {
    /// The topics of the last assignment, each with its number of partitions.
    topics: Vec<(TopicId, usize)>,
    prompted_at: Option<Duration>,
    has_unknown_topic: bool,
    /// The consecutive heartbeats at which this node was not known to be a good choice for the member.
    unsettled_beats: u32,
}

/// Returns the assignment for a heartbeat response. `changed` is the group's, if the member does not have it yet.
pub(crate) fn assignment(
    cx: &RequestContext,
    changed: Option<Vec<TopicIdPartitions>>,
) -> Option<Vec<TopicIdPartitions>> {
    if !cx.is_librdkafka() {
        return changed;
    }
    let (now, newest_age) = (cx.env().clock.now(), failure_ages(cx).min());
    let mut prompt = cx.connection.assignment_prompt.lock();
    if let Some(topics) = &changed {
        let shape = |it: &TopicIdPartitions| (it.topic_id, it.partitions.len());
        prompt.topics = topics.iter().map(shape).collect();
    }
    let is_news = |age| prompt.prompted_at.is_none_or(|at| at + age < now);
    let is_due = !prompt.topics.is_empty() && newest_age.is_some_and(is_news);
    let had_unknown_topic = std::mem::replace(&mut prompt.has_unknown_topic, is_due);
    if is_due {
        prompt.prompted_at = Some(now);
    } else if !had_unknown_topic {
        return changed;
    }
    let unknown = is_due.then_some((UNKNOWN_TOPIC, 1));
    let topics = prompt.topics.iter().copied().chain(unknown);
    let whole = |(topic_id, count)| TopicIdPartitions {
        topic_id,
        partitions: (0..).take(count).collect(),
    };
    Some(topics.map(whole).collect())
}

/// The addresses of the consumers that this node has disconnected, each with the last time that it did so.
#[derive(Debug, Default)]
pub(crate) struct DisconnectedConsumers(Mutex<BTreeMap<IpAddr, Duration>>);

impl DisconnectedConsumers {
    fn insert(&self, address: IpAddr, now: Duration) {
        let mut all = self.0.lock();
        if all.len() >= ADDRESSES_MAX {
            all.pop_first();
        }
        all.insert(address, now);
    }

    fn contains(&self, address: IpAddr, now: Duration) -> bool {
        let at = self.0.lock().get(&address).copied();
        at.is_some_and(|at| now < at + SOCKET_TIMEOUT)
    }
}

/// What a connection has been used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionUse {
    #[default]
    Handshake,
    /// Nothing but the handshake, by what may be a disconnected consumer.
    Reconnection,
    Queue,
    Other,
}

impl ConnectionUse {
    /// Takes a request into account.
    pub(crate) fn note(&mut self, cx: &RequestContext, api_key: i16) {
        use ApiKey::{ApiVersions, FindCoordinator, Metadata, ShareAcknowledge, ShareFetch};
        if *self == Self::Other {
            return;
        }
        let is_any_of = |apis: &[ApiKey]| apis.iter().any(|api| *api as i16 == api_key);
        let disconnected = &cx.shared.disconnected_consumers;
        *self = (*self).max(match () {
            () if is_any_of(&[ShareFetch, ShareAcknowledge]) => Self::Queue,
            () if !is_any_of(&[ApiVersions, Metadata, FindCoordinator]) => Self::Other,
            () if disconnected.contains(cx.peer_addr.ip(), cx.env().clock.now()) => {
                Self::Reconnection
            }
            () => Self::Handshake,
        });
    }

    /// The idle time after which [`Self::should_close`] is to be asked, if ever. It varies, so that the client still has
    /// a connection to one live node when it loses another.
    pub(crate) fn idle_check(self, cx: &RequestContext) -> Option<Duration> {
        // A new connection's ApiVersions request, which names the client, may still be in progress.
        (self == Self::Reconnection || self == Self::Queue && cx.is_librdkafka())
            .then(|| cx.env().rng.jitter(IDLE_MIN, IDLE_MIN))
    }

    /// Decides whether an idle connection is closed now. That is of no use while Metadata still lists the failed node.
    pub(crate) fn should_close(self, cx: &RequestContext) -> bool {
        let is_stuck = cx.is_librdkafka()
            && failure_ages(cx).any(|age| age >= RECENT_FAILURE)
            && !cx.connection.share_sessions.holds_locks();
        if is_stuck && self == Self::Queue {
            let disconnected = &cx.shared.disconnected_consumers;
            disconnected.insert(cx.peer_addr.ip(), cx.env().clock.now());
        }
        is_stuck
    }
}
