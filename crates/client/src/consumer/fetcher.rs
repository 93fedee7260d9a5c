//! The task that prefetches records for all assigned partitions, within the consumer's memory
//! limit.
//!
//! Partitions with the same leader share one long-polling fetch request. If a fetch is overdue, the
//! task refreshes the metadata and fetches from the new leader, if there is one.
//!
//! Invariant: a partition is in at most one fetch at a time, so its batches arrive in order.

mod answers;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, Offset, TopicName};
use floe_rpc::{
    Failure, Fetch, FetchPart, Ownership, PartitionKey, SessionFetch, SessionRecords, Topics,
    UnsupportedMethod,
};
use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tarpc::client::RpcError;

use self::sessions::{Session, Sessions};
use super::assignment::HeldPartitions;
use super::{ConsumerCore, Start};
use crate::Error;
use crate::connection::Connections;
use crate::routing::Call;

/// The maximum number of fetches in flight to one node, including long polls.
const FETCHES_PER_NODE_MAX: usize = 4;
/// The size limits of one fetch, and of one partition within a fetch.
const FETCH_BYTES_MAX: usize = 4 << 20;
const PARTITION_BYTES_MAX: usize = 1 << 20;
/// A fetch that exceeds its long-poll time by this much triggers a metadata refresh.
const SLOW_AFTER: Duration = Duration::from_millis(300);
/// A fetch times out when it exceeds its long-poll time by this much.
const ANSWER_SLACK: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(50);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// This leaves time for the longest attempt at a leader that waits for slow disks.
const OFFSET_LOOKUP_TIMEOUT: Duration = Duration::from_secs(45);

/// The fetcher's state.
pub(super) struct Fetcher {
    shared: Arc<ConsumerCore>,
    connections: Connections,
    fetches: BTreeMap<u64, InFlight>,
    sessions: Sessions,
    /// Fetches in flight by node.
    busy: BTreeMap<NodeId, usize>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Topics whose metadata must be refreshed.
    unknown: BTreeSet<TopicName>,
    is_refreshing: bool,
    refresh_not_before: Duration,
    /// For each topic that metadata responses omit, the time of the first such response.
    missing_since: BTreeMap<TopicName, Duration>,
    /// A counter that rotates the order of partitions from one fetch to the next, so that no partition is starved.
    turn: usize,
}

struct InFlight {
    node: NodeId,
    sent_at: Duration,
    wait: Duration,
    keys: BTreeSet<PartitionKey>,
    kind: FetchKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchKind {
    Full,
    BeginsSession,
    ContinuesSession,
}

enum Event {
    Fetched(u64, Result<SessionRecords, Error>),
    Layout(Vec<TopicName>, Result<Topics, Error>),
    LookedUp(
        u64,
        Vec<PartitionKey>,
        Result<BTreeMap<PartitionKey, Offset>, Error>,
    ),
}

impl Fetcher {
    pub(super) fn new(shared: Arc<ConsumerCore>) -> Self {
        Self {
            connections: Connections::new(Arc::clone(&shared.client.core.dialler)),
            fetches: BTreeMap::new(),
            sessions: Sessions::default(),
            busy: BTreeMap::new(),
            events: FuturesUnordered::new(),
            unknown: BTreeSet::new(),
            is_refreshing: false,
            refresh_not_before: Duration::ZERO,
            missing_since: BTreeMap::new(),
            turn: 0,
            shared,
        }
    }

    /// Runs until the consumer is closed or dropped.
    pub(super) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        loop {
            let due = self.work();
            let wait = due.saturating_sub(self.now());
            let event = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(event) = self.events.next() => Some(event),
                () = self.shared.fetch_wake.notified() => None,
                () = tokio::time::sleep(wait) => None,
            };
            let mut next = event;
            while let Some(event) = next {
                self.handle(event);
                next = self.events.next().now_or_never().flatten();
            }
        }
    }

    /// Starts all work that is due. Returns when to run again if no event arrives first.
    fn work(&mut self) -> Duration {
        let now = self.now();
        let fetch_due = self.start_fetches(now);
        let slow_due = self.watch_slow(now);
        let mut due = fetch_due.min(slow_due);
        if !self.unknown.is_empty() && !self.is_refreshing {
            if now >= self.refresh_not_before {
                self.start_refresh();
            } else {
                due = due.min(self.refresh_not_before);
            }
        }
        due
    }

    /// Starts a fetch or an offset lookup for every partition that needs one.
    fn start_fetches(&mut self, now: Duration) -> Duration {
        let shared = Arc::clone(&self.shared);
        let mut holding = shared.holding.lock();
        let mut due = Duration::MAX;
        let mut lookups: BTreeMap<TopicName, Vec<(PartitionKey, Start)>> = BTreeMap::new();
        let mut fetches: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        let has_budget = holding.ahead_bytes < shared.fetch.prefetch_bytes;
        for (key, partition) in &holding.partitions {
            if !partition.needs_fetch(now, PARTITION_BYTES_MAX) {
                if partition.not_before > now {
                    due = due.min(partition.not_before);
                }
                continue;
            }
            if let Some(start) = partition.look_up {
                let starts = lookups
                    .entry(TopicName::clone(&partition.topic))
                    .or_default();
                starts.push((*key, start));
                continue;
            }
            let leader = shared.client.core.layouts.leader(*key);
            let Some((node, ..)) = leader else {
                self.unknown.insert(TopicName::clone(&partition.topic));
                continue;
            };
            let busy = self.busy.get(&node).copied().unwrap_or(0);
            if has_budget && busy < FETCHES_PER_NODE_MAX {
                fetches.entry(node).or_default().push(*key);
            }
        }
        for (topic, starts) in lookups {
            let id = holding.number();
            for (key, _) in &starts {
                if let Some(partition) = holding.partitions.get_mut(key) {
                    partition.asked = Some(id);
                }
            }
            self.start_lookup(id, &topic, starts);
        }
        if has_budget {
            for node in self.sessions.idle_nodes() {
                fetches.entry(node).or_default();
            }
        }
        for (node, keys) in fetches {
            self.start_fetch(&mut holding, node, keys, now);
        }
        due
    }

    fn start_fetch(
        &mut self,
        holding: &mut HeldPartitions,
        node: NodeId,
        mut keys: Vec<PartitionKey>,
        now: Duration,
    ) {
        let idle = self.sessions.take(node);
        let Some(addr) = self.shared.client.core.layouts.addr(node) else {
            if let Some(session) = idle {
                session.end(holding);
            }
            return;
        };

        let kind = match idle {
            Some(_) => FetchKind::ContinuesSession,
            None if keys.len() > 1 => FetchKind::BeginsSession,
            None => FetchKind::Full,
        };
        let mut session = idle.unwrap_or_else(|| Session {
            id: holding.number(),
            keys: BTreeSet::new(),
        });
        let id = session.id;

        self.turn += 1;
        let turn = self.turn % keys.len().max(1);
        keys.rotate_left(turn);
        let parts = self.ask_for(holding, id, &keys);
        let forgotten = session.update(holding, &parts);
        if session.keys.is_empty() {
            return;
        }

        let wait = self.shared.fetch.wait;
        let request = SessionFetch {
            session_id: id,
            is_new: kind == FetchKind::BeginsSession,
            changes: Fetch {
                wait_ms_max: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
                min_bytes: 1,
                bytes_max: narrow(FETCH_BYTES_MAX.min(self.shared.fetch.prefetch_bytes)),
                parts,
            },
            forgotten,
        };
        let in_flight = InFlight {
            node,
            sent_at: now,
            wait,
            keys: session.keys,
            kind,
        };
        self.fetches.insert(id, in_flight);
        *self.busy.entry(node).or_default() += 1;

        let connections = self.connections.clone();
        let fetch = async move {
            let ask = |call| send(call, kind, request);
            let outcome = connections.ask(&addr, wait + ANSWER_SLACK, false, ask);
            Event::Fetched(id, outcome.await)
        };
        self.events.push(fetch.boxed());
    }

    /// Assigns partitions to the fetch `id`, and returns their positions.
    fn ask_for(
        &self,
        holding: &mut HeldPartitions,
        id: u64,
        keys: &[PartitionKey],
    ) -> Vec<FetchPart> {
        let generation = holding.generation;
        let group = self
            .shared
            .group
            .as_ref()
            .map(|group| &group.coordinator.group);
        let mut parts = Vec::with_capacity(keys.len());
        for key in keys {
            let Some(partition) = holding.partitions.get_mut(key) else {
                continue;
            };
            let Some(offset) = partition.fetch_from else {
                continue;
            };
            let leader = self.shared.client.core.layouts.leader(*key);
            partition.asked = Some(id);
            partition.asked_epoch = leader.map_or(partition.asked_epoch, |(_, epoch, _)| epoch);
            let owner = group.zip(partition.token).map(|(group, token)| Ownership {
                group: group.clone(),
                generation,
                token,
            });
            parts.push(FetchPart {
                key: *key,
                offset,
                bytes_max: narrow(PARTITION_BYTES_MAX.min(self.shared.fetch.prefetch_bytes)),
                owner,
            });
        }
        parts
    }

    /// Asks each leader separately, so that an unavailable partition does not delay the others.
    fn start_lookup(&mut self, id: u64, topic: &TopicName, starts: Vec<(PartitionKey, Start)>) {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for start in starts {
            let leader = self.shared.client.core.layouts.leader(start.0);
            let addr = leader.map(|(_, _, addr)| addr);
            by_leader.entry(addr).or_default().push(start);
        }
        for starts in by_leader.into_values() {
            self.look_up(id, topic.clone(), starts);
        }
    }

    fn look_up(&mut self, id: u64, topic: TopicName, starts: Vec<(PartitionKey, Start)>) {
        let client = self.shared.client.clone();
        let send = async move {
            let outcome = client
                .begin_offsets(&topic, &starts, OFFSET_LOOKUP_TIMEOUT)
                .await;
            Event::LookedUp(
                id,
                starts.into_iter().map(|(key, _)| key).collect(),
                outcome,
            )
        };
        self.events.push(send.boxed());
    }

    /// Schedules a metadata refresh for the topics of overdue fetches, whose leader may have
    /// failed.
    fn watch_slow(&mut self, now: Duration) -> Duration {
        let mut due = Duration::MAX;
        let mut doubted = BTreeSet::new();
        for fetch in self.fetches.values() {
            let slow_at = fetch.sent_at + fetch.wait + SLOW_AFTER;
            if now < slow_at {
                due = due.min(slow_at);
            } else {
                doubted.extend(fetch.keys.iter().copied());
            }
        }
        if doubted.is_empty() {
            return due;
        }
        let holding = self.shared.holding.lock();
        let asked = doubted.iter().filter_map(|key| holding.partitions.get(key));
        let topics = asked.filter(|partition| partition.asked.is_some());
        self.unknown
            .extend(topics.map(|partition| TopicName::clone(&partition.topic)));
        due.min(now + SLOW_AFTER / 2)
    }

    fn start_refresh(&mut self) {
        self.is_refreshing = true;
        let topics: Vec<TopicName> = std::mem::take(&mut self.unknown).into_iter().collect();
        let client = self.shared.client.clone();
        let refresh = async move {
            let outcome = client.refresh(&topics, false, REFRESH_TIMEOUT).await;
            Event::Layout(topics, outcome)
        };
        self.events.push(refresh.boxed());
    }

    fn now(&self) -> Duration {
        self.shared.client.core.env.clock.now()
    }
}

async fn send(
    call: Call,
    kind: FetchKind,
    request: SessionFetch,
) -> Result<Result<SessionRecords, Failure>, RpcError> {
    if kind != FetchKind::Full {
        match call
            .api
            .fetch_in_session(call.context, request.clone())
            .await
        {
            // An older node is treated like one that keeps no session.
            Err(error) if UnsupportedMethod::is_cause_of(&error) => {}
            reply => return reply,
        }
    }
    if kind == FetchKind::ContinuesSession {
        return Ok(Ok(SessionRecords::default()));
    }

    let reply = call.fetch(request.changes).await?;
    Ok(reply.map(|parts| SessionRecords {
        is_kept: false,
        parts,
    }))
}

fn narrow(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
