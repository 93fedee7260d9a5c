//! The task of a queue consumer, which owns its locks. It fetches, renews, acknowledges and sends heartbeats.
//!
//! Invariants:
//! - It fetches only while the application waits for a job, and gives back what the application does not take soon.
//!   So a slow job keeps no other records from other consumers.
//! - An outcome goes to the node that has granted the lock, and is sent once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, GroupName, Offset, TopicName};
use floe_rpc::{
    ClientConnection, Failure, JobOutcome, PartitionKey, PeerIdentity, QueueAcknowledge,
    QueueFetch, QueueHeartbeat, QueueMember, QueuePart, QueueRecords,
};
use futures::StreamExt as _;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::Job;
use super::fetches::{Fetches, Planned};
use super::listing::Listing;
use super::routes::Routes;
use crate::connection::Connections;
use crate::consumer::records_of;
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call, Coordinator, is_final};
use crate::{Client, Error, ErrorKind, Message};

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const FETCH_BYTES_MAX: u32 = 4 << 20;
/// The interval at which renewals and other deadlines are checked, and the pause after a failed fetch.
const TICK: Duration = Duration::from_millis(100);
const UNSEEN_FOR_MAX: Duration = Duration::from_secs(1);
const RENEWED_FOR_MAX: Duration = Duration::from_secs(3600);
/// Added partitions are noticed at this interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Topics that were added to the queue are noticed at this interval.
const TOPICS_INTERVAL: Duration = Duration::from_secs(30);

type Reply<T> = oneshot::Sender<Result<T, Error>>;

#[derive(Debug)]
pub(super) enum Command {
    Next(Reply<Job>),
    Finish(u64, JobOutcome, Option<Reply<()>>),
    Close,
}

enum Event {
    Fetched(
        String,
        Option<Arc<ClientConnection>>,
        Result<QueueRecords, Error>,
    ),
    Acknowledged,
    Beaten(Result<u32, Error>),
    /// With the queue's topics, if they were asked for.
    Refreshed(Result<(), Error>, Option<Vec<TopicName>>),
}

struct Lock {
    addr: Arc<str>,
    key: PartitionKey,
    offset: Offset,
    since: Duration,
    renew_at: Duration,
    renewal_interval: Duration,
    /// The lock would end with its connection, which the pool replaces when a token is renewed.
    _connection: Option<Arc<ClientConnection>>,
}

type Outcomes = Vec<((PartitionKey, Offset, JobOutcome), Option<Reply<()>>)>;

pub(super) struct Driver {
    client: Client,
    connections: Connections,
    coordinator: Arc<Coordinator>,
    member: QueueMember,
    topics: Vec<TopicName>,
    /// When to ask for the queue's topics again, if the application has named none.
    pub(super) topics_due_at: Option<Duration>,
    in_flight: usize,
    commands: mpsc::Sender<Command>,
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
    fetches: Fetches,
    routes: Routes,
    /// By the address of a node. Each is locked by the one fetch that is in progress there.
    listings: BTreeMap<String, Arc<Mutex<Listing<PeerIdentity>>>>,
    locks: BTreeMap<u64, Lock>,
    last_id: u64,
    unseen: VecDeque<(u64, Message, u16)>,
    waiting: Option<Reply<Job>>,
    failure: Option<Error>,
    unsent: BTreeMap<Arc<str>, Outcomes>,
    acknowledging: usize,
    /// When the next heartbeat is due, or `None` while one is in progress.
    beat_at: Option<Duration>,
    /// When the last metadata refresh ended, or `None` while one is in progress.
    refreshed_at: Option<Duration>,
    is_layout_suspect: bool,
    is_closing: bool,
}

impl Driver {
    pub(super) async fn join(
        client: Client,
        member: QueueMember,
        topics: Vec<TopicName>,
        in_flight: usize,
        commands: mpsc::Sender<Command>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let mut driver = Self {
            connections: Connections::new(Arc::clone(&client.core.dialler)),
            coordinator: Arc::new(Coordinator::new(member.group.clone())),
            refreshed_at: Some(client.core.env.clock.now()),
            client,
            member,
            topics,
            topics_due_at: None,
            in_flight,
            commands,
            calls: FuturesUnordered::new(),
            fetches: Fetches::default(),
            routes: Routes::default(),
            listings: BTreeMap::new(),
            locks: BTreeMap::new(),
            last_id: 0,
            unseen: VecDeque::new(),
            waiting: None,
            failure: None,
            unsent: BTreeMap::new(),
            acknowledging: 0,
            beat_at: None,
            is_layout_suspect: false,
            is_closing: false,
        };
        let interval_ms = driver
            .heartbeat(Some(driver.topics.clone()), timeout)
            .await?;
        driver.handle(Event::Beaten(Ok(interval_ms)));
        Ok(driver)
    }

    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let (mut tick, mut received) = (tokio::time::interval(TICK), Vec::new());
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !(self.is_closing && self.acknowledging == 0 && self.fetches.is_idle()) {
            tokio::select! {
                biased;
                _ = tick.tick() => self.keep_deadlines(),
                Some(event) = self.calls.next() => self.handle(event),
                _ = commands.recv_many(&mut received, self.in_flight + 2) => received.drain(..).for_each(|it| self.obey(it)),
            }
            self.deliver();
            self.acknowledge();
            self.fetch();
        }
        // A heartbeat in progress could join again after the departure.
        let beating = async {
            while self.beat_at.is_none()
                && let Some(event) = self.calls.next().await
            {
                self.handle(event);
            }
        };
        drop(tokio::time::timeout(ATTEMPT_TIMEOUT, beating).await);
        drop(self.heartbeat(None, ATTEMPT_TIMEOUT).await);
    }

    fn now(&self) -> Duration {
        self.client.core.env.clock.now()
    }

    fn heartbeat(
        &self,
        topics: Option<Vec<TopicName>>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<u32, Error>> {
        let (client, coordinator) = (self.client.clone(), Arc::clone(&self.coordinator));
        let request = QueueHeartbeat {
            member: self.member.clone(),
            topics,
        };
        let ask = move |call: Call| {
            let request = request.clone();
            async move { call.api.queue_heartbeat(call.context, request).await }
        };
        Box::pin(async move { client.ask_coordinator(&coordinator, timeout, ask).await })
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Next(reply) => self.waiting = Some(reply),
            Command::Finish(id, outcome, reply) => self.finish(id, outcome, reply),
            Command::Close => (self.is_closing, self.waiting) = (true, None),
        }
    }

    fn finish(&mut self, id: u64, outcome: JobOutcome, reply: Option<Reply<()>>) {
        if let Some(lock) = self.locks.remove(&id) {
            self.unsent
                .entry(lock.addr)
                .or_default()
                .push(((lock.key, lock.offset, outcome), reply));
        }
    }

    fn deliver(&mut self) {
        while !self.unseen.is_empty() && (self.is_closing || self.locks.len() > self.in_flight) {
            if let Some((id, ..)) = self.unseen.pop_back() {
                self.finish(id, JobOutcome::Return, None);
            }
        }
        if let Some(reply) = self
            .waiting
            .take_if(|_| self.failure.is_some() || !self.unseen.is_empty())
        {
            let job = |(id, message, deliveries)| {
                Ok(Job::new(id, message, deliveries, self.commands.clone()))
            };
            if let Some(next) = self
                .failure
                .take()
                .map(Err)
                .or_else(|| self.unseen.pop_front().map(job))
            {
                drop(reply.send(next));
            }
        }
    }

    fn keep_deadlines(&mut self) {
        let now = self.now();
        while let Some((id, ..)) = self.unseen.front()
            && self
                .locks
                .get(id)
                .is_none_or(|lock| now >= lock.renew_at.min(lock.since + UNSEEN_FOR_MAX))
        {
            self.finish(*id, JobOutcome::Return, None);
            self.unseen.pop_front();
        }
        for lock in self
            .locks
            .values_mut()
            .filter(|it| now >= it.renew_at && now < it.since + RENEWED_FOR_MAX)
        {
            lock.renew_at = now + lock.renewal_interval;
            self.unsent
                .entry(Arc::clone(&lock.addr))
                .or_default()
                .push(((lock.key, lock.offset, JobOutcome::Renew), None));
        }
        if self
            .beat_at
            .take_if(|at| now >= *at && !self.is_closing)
            .is_some()
        {
            let beat = self.heartbeat(Some(self.topics.clone()), CALL_TIMEOUT);
            self.calls
                .push(Box::pin(async move { Event::Beaten(beat.await) }));
        }
        let is_suspect = self.is_layout_suspect || self.fetches.has_late(now);
        if self
            .refreshed_at
            .take_if(|at| is_suspect || now >= *at + REFRESH_INTERVAL)
            .is_some()
        {
            self.is_layout_suspect = false;
            let (client, topics) = (self.client.clone(), self.topics.clone());
            if is_suspect {
                client.core.want_second_opinion();
            }
            let is_due = self.topics_due_at.is_some_and(|at| now >= at);
            let queue = is_due.then(|| self.member.group.clone());
            self.topics_due_at = is_due.then(|| now + TOPICS_INTERVAL).or(self.topics_due_at);
            self.calls.push(Box::pin(async move {
                let described = OptionFuture::from(queue.map(|it| topics_of(&client, it))).await;
                let described = described.and_then(Result::ok).filter(|it| !it.is_empty());
                let outcome = refresh(&client, described.as_ref().unwrap_or(&topics)).await;
                Event::Refreshed(outcome, described)
            }));
        }
    }

    fn acknowledge(&mut self) {
        for (addr, outcomes) in std::mem::take(&mut self.unsent) {
            let (outcomes, replies): (Vec<_>, Vec<_>) = outcomes.into_iter().unzip();
            let (connections, request) = (
                self.connections.clone(),
                QueueAcknowledge {
                    member: self.member.clone(),
                    outcomes,
                },
            );
            self.acknowledging += 1;
            self.calls.push(Box::pin(async move {
                let ask = |call: Call| async move {
                    call.api.queue_acknowledge(call.context, request).await
                };
                let results = connections.ask(&addr, CALL_TIMEOUT, false, ask).await;
                for (index, reply) in replies.into_iter().enumerate() {
                    let result = results
                        .as_ref()
                        .map_err(Error::clone)
                        .and_then(|it| it.get(index).ok_or(Cause::Answer.into()));
                    let result =
                        result.and_then(|it| it.as_ref().copied().map_err(refused_outcome));
                    drop(reply.map(|reply| reply.send(result)));
                }
                Event::Acknowledged
            }));
        }
    }

    fn fetch(&mut self) {
        let room = self.in_flight.saturating_sub(self.locks.len());
        // The last condition bounds the outcomes that wait for a slow node.
        if self.waiting.is_none() || room == 0 || self.acknowledging > 2 * self.in_flight + 2 {
            return;
        }

        let layouts = &self.client.core.layouts;
        let mut led = BTreeMap::new();
        for (leader, keys) in self.routes.by_leader(layouts, &self.topics) {
            match leader.and_then(|node| layouts.addr(node)) {
                Some(addr) => drop(led.insert(addr, Arc::clone(keys))),
                None => self.is_layout_suspect = true,
            }
        }

        self.listings
            .retain(|addr, _| led.contains_key(addr) || layouts.addrs().contains(addr));
        for planned in self.fetches.plan(led, room, self.now()) {
            self.start_fetch(planned);
        }
    }

    fn start_fetch(&mut self, planned: Planned) {
        let mut request = QueueFetch {
            member: self.member.clone(),
            partitions: Vec::new(),
            records_max: planned.records_max as u32,
            bytes_max: FETCH_BYTES_MAX,
            wait_ms_max: planned.wait.as_millis() as u32,
        };
        let Planned {
            addr, partitions, ..
        } = planned;
        let connections = self.connections.clone();
        let listing = Arc::clone(self.listings.entry(addr.clone()).or_default());

        self.calls.push(Box::pin(async move {
            let send = |request, timeout| {
                let ask =
                    |call: Call| async move { call.api.queue_fetch(call.context, request).await };
                connections.ask(&addr, timeout, false, ask)
            };
            let Ok(connection) = connections.get_within(&addr, ATTEMPT_TIMEOUT).await else {
                *listing.lock().await = Listing::default();
                request.partitions = partitions.to_vec();
                let records = send(request, TICK).await;
                return Event::Fetched(addr, None, records);
            };

            let process = connection.server().clone();
            let mut listing = listing.lock().await;
            let records = listing
                .fetch(process, request, partitions, |it| send(it, CALL_TIMEOUT))
                .await;
            Event::Fetched(addr, Some(Arc::new(connection)), records)
        }));
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Acknowledged => self.acknowledging -= 1,
            Event::Beaten(outcome) => {
                self.beat_at = Some(
                    now + Duration::from_millis(outcome.as_ref().map_or(1_000, |&it| it.into())),
                );
                outcome.err().into_iter().for_each(|error| self.note(error));
            }
            Event::Refreshed(outcome, topics) => {
                if let Some(topics) = topics {
                    self.topics = topics;
                }
                self.refreshed_at = Some(now);
                self.failure = self.failure.take().or(outcome.err().filter(is_final));
            }
            Event::Fetched(addr, connection, outcome) => {
                let (held, mut pause) = (self.locks.len(), Duration::ZERO);
                let (lock_ms, parts) = match outcome {
                    Ok(records) => (records.lock_ms, records.parts),
                    Err(error) => {
                        self.note(error);
                        pause = TICK;
                        (0, Vec::new())
                    }
                };
                let (shared_addr, renewal_interval) = (
                    Arc::<str>::from(addr.as_str()),
                    Duration::from_millis(lock_ms.into()) / 3,
                );
                for (key, part) in parts {
                    let lock = |offset| Lock {
                        addr: Arc::clone(&shared_addr),
                        key,
                        offset,
                        since: now,
                        renew_at: now + renewal_interval,
                        renewal_interval,
                        _connection: connection.clone(),
                    };
                    match part {
                        Ok(part) => self.hold(key, part, lock),
                        Err(failure)
                            if failure
                                .leader
                                .as_ref()
                                .is_some_and(|hint| self.client.core.layouts.learn(key, hint)) => {}
                        Err(failure) => {
                            self.note(Error::refused(&failure, None));
                            pause = TICK;
                        }
                    }
                }
                let records = self.locks.len().saturating_sub(held);
                self.fetches
                    .ended(&addr, records, if records == 0 { now + pause } else { now });
            }
        }
    }

    fn note(&mut self, error: Error) {
        tracing::debug!(%error, "a request of a queue consumer has failed");
        self.is_layout_suspect = true;
        // The refresh finds out whether a topic is really gone, or a node has left the cluster.
        let is_stale = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        if is_final(&error) && !is_stale {
            self.failure = Some(error);
        }
    }

    fn hold(&mut self, key: PartitionKey, part: QueuePart, lock: impl Fn(Offset) -> Lock) {
        let mut layouts = self
            .topics
            .iter()
            .filter_map(|topic| self.client.core.layouts.topic(topic));
        let Some(topic) = layouts
            .find(|it| it.topic_id == key.topic_id)
            .map(|it| Arc::new(it.topic.clone()))
        else {
            return;
        };
        for batch in part.batches {
            let decoded = batch
                .into_batch()
                .and_then(|batch| Ok((batch.leader_epoch(), records_of(&batch)?)));
            let (leader_epoch, records) = match decoded {
                Ok(decoded) => decoded,
                // The locks of these records expire, so they become dead letters in the end.
                Err(source) => {
                    let offset = part.locked.first().map_or(Offset::ZERO, |it| it.0.start);
                    self.failure = Some(
                        Error::from(Cause::Corrupt { offset, source })
                            .in_partition(&topic, key.partition),
                    );
                    continue;
                }
            };
            for (offset, record) in records {
                let locked = part
                    .locked
                    .get(part.locked.partition_point(|it| it.0.end <= offset));
                let Some(&(_, deliveries)) = locked.filter(|it| it.0.contains(&offset)) else {
                    continue;
                };
                let floe_record::Record {
                    timestamp_ms,
                    key: record_key,
                    value,
                    headers,
                    ..
                } = record;
                let (topic, partition) = (Arc::clone(&topic), key.partition);
                let message = Message {
                    topic,
                    partition,
                    offset,
                    leader_epoch,
                    timestamp_ms,
                    key: record_key,
                    value,
                    headers,
                };
                self.last_id += 1;
                self.locks.insert(self.last_id, lock(offset));
                self.unseen.push_back((self.last_id, message, deliveries));
            }
        }
    }
}

fn refused_outcome(failure: &Failure) -> Error {
    match failure.code {
        ErrorCode::NotLeader => Cause::LockLost.into(),
        _ => Error::refused(failure, None),
    }
}

/// The topics of a queue that the client may describe.
pub(super) async fn topics_of(client: &Client, queue: GroupName) -> Result<Vec<TopicName>, Error> {
    let queue = client.admin().describe_queue(queue.as_str()).await?;
    Ok(queue.topics.into_iter().map(|topic| topic.name).collect())
}

async fn refresh(client: &Client, topics: &[TopicName]) -> Result<(), Error> {
    let answer = client.refresh(topics, false, ATTEMPT_TIMEOUT).await?;
    for topic in topics
        .iter()
        .filter(|topic| answer.topics.iter().all(|it| it.name != **topic))
    {
        match client.fresh_layout_of(topic, false, CALL_TIMEOUT).await {
            // The queue reads a deleted topic again once it is re-created.
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}
