//! The task of a queue consumer, which owns its locks. It fetches, renews, acknowledges and sends heartbeats.
//!
//! Invariants:
//! - It fetches only while the application waits for a job, and gives back what the application does not take soon.
//!   So a slow job keeps no other records from other consumers.
//! - While a record's last delivery waits or runs, it fetches nothing, and gives back what still arrives.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, GroupName, Offset, TopicName};
use floe_rpc::{JobOutcome, PartitionKey, PeerIdentity, QueueHeartbeat, QueueMember, QueuePart};
use futures::StreamExt as _;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::calls::{Answers, CALL_TIMEOUT, Claimed, Fetched, Leaders};
use super::fetches::{Fetches, Planned};
use super::isolation::Isolation;
use super::job::Unseen;
use super::listing::Listing;
use super::locks::{Errand, Grant, Locks, Place};
use super::routes::Routes;
use super::{Job, Options};
use crate::consumer::records_of;
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call, Coordinator, is_final};
use crate::{Client, Error, ErrorKind, Message};

/// The interval at which renewals and other deadlines are checked, and the pause after a failed fetch.
const TICK: Duration = Duration::from_millis(100);
const UNSEEN_FOR_MAX: Duration = Duration::from_secs(1);
/// Fetched records wait for the delivery limit without being renewed, so this is below the shortest lock.
const LIMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// A node refuses a request with more outcomes or claims.
const ERRANDS_MAX: usize = 10_000;
/// Added partitions are noticed at this interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Topics that were added to the queue are noticed at this interval.
const TOPICS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) type Reply<T> = oneshot::Sender<Result<T, Error>>;

#[derive(Debug)]
pub(super) enum Command {
    Next(Reply<Job>),
    Finish(u64, JobOutcome, Option<Reply<()>>),
    Close,
}

enum Event {
    /// With the queue's delivery limit, if it was asked for.
    Fetched(Fetched, Option<u16>),
    Acknowledged(Vec<Errand>, Answers),
    Claimed(Vec<Errand>, Claimed),
    Beaten(Result<u32, Error>),
    /// With the queue's topics, if they were asked for.
    Refreshed(Result<(), Error>, Option<Vec<TopicName>>),
}

pub(super) struct Driver {
    client: Client,
    leaders: Arc<Leaders>,
    coordinator: Arc<Coordinator>,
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
    locks: Locks,
    unseen: VecDeque<Unseen>,
    unseen_for: Duration,
    /// A last delivery that waits for the other jobs to end.
    solitary: Option<Unseen>,
    isolation: Isolation,
    waiting: Option<Reply<Job>>,
    failure: Option<Error>,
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
        options: Options,
        commands: mpsc::Sender<Command>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let mut driver = Self {
            coordinator: Arc::new(Coordinator::new(member.group.clone())),
            leaders: Arc::new(Leaders::new(client.clone(), member)),
            refreshed_at: Some(client.core.env.clock.now()),
            client,
            topics,
            topics_due_at: None,
            in_flight: options.in_flight,
            commands,
            calls: FuturesUnordered::new(),
            fetches: Fetches::default(),
            routes: Routes::default(),
            listings: BTreeMap::new(),
            locks: Locks::new(options.renew_for),
            unseen: VecDeque::new(),
            unseen_for: UNSEEN_FOR_MAX,
            solitary: None,
            isolation: Isolation::new(options.isolate_for),
            waiting: None,
            failure: None,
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
        let mut received = Vec::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        while !(self.is_closing && self.locks.ending() == 0 && self.fetches.is_idle()) {
            tokio::select! {
                biased;
                _ = tick.tick() => self.keep_deadlines(),
                Some(event) = self.calls.next() => self.handle(event),
                _ = commands.recv_many(&mut received, self.in_flight + 2) => received.drain(..).for_each(|it| self.obey(it)),
            }

            let now = self.now();
            self.give_back_unwanted(now);
            self.deliver(now);
            self.send_errands();
            self.fetch(self.room());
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
            member: self.leaders.member.clone(),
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
            Command::Finish(id, outcome, reply) => {
                self.locks.finish(id, outcome, reply, self.now())
            }
            Command::Close => (self.is_closing, self.waiting) = (true, None),
        }
    }

    fn is_isolating(&self) -> bool {
        self.solitary.is_some() || self.isolation.is_running()
    }

    fn give_back_unwanted(&mut self, now: Duration) {
        if self
            .isolation
            .end_if_over(|id| self.locks.contains(id), now)
        {
            self.fetches.hurry(now);
        }

        let wants_none = self.is_closing || self.is_isolating();
        while (wants_none || self.locks.undecided() > self.in_flight)
            && let Some(record) = self.unseen.pop_back()
        {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
        }

        while let Some(record) = self.unseen.front()
            && (now >= record.fetched_at + self.unseen_for || record.lost.is_cancelled())
        {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
            self.unseen.pop_front();
        }

        let has_taker = self.waiting.is_some() && self.locks.undecided() <= self.in_flight;
        let is_unwanted = |it: &mut Unseen| {
            let is_stale = !has_taker && now >= it.fetched_at + self.unseen_for;
            self.is_closing || is_stale || it.lost.is_cancelled()
        };
        if let Some(record) = self.solitary.take_if(is_unwanted) {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
        }
    }

    fn deliver(&mut self, now: Duration) {
        let Some(reply) = self.waiting.take() else {
            return;
        };

        if let Some(error) = self.failure.take() {
            drop(reply.send(Err(error)));
        } else if let Some(record) = self.next_record(now) {
            drop(reply.send(Ok(Job::new(record, self.commands.clone()))));
        } else {
            self.waiting = Some(reply);
        }
    }

    fn next_record(&mut self, now: Duration) -> Option<Unseen> {
        let Some(record) = &self.solitary else {
            return self.unseen.pop_front();
        };

        // A crash would also fail the records that are on their way from or to a leader.
        let is_alone = self.locks.count_after(self.isolation.outlasted_id) == 1
            && !self.fetches.expects_response(now);
        let has_room = self.locks.undecided() <= self.in_flight;
        let has_waited = now >= record.fetched_at + self.isolation.patience();
        if !(has_room && (is_alone || has_waited)) {
            return None;
        }

        if !is_alone {
            self.isolation.outlasted_id = record.id;
        }
        self.isolation.begin(record.id, now);
        self.solitary.take()
    }

    fn review_locks(&mut self, now: Duration) {
        let layouts = &self.client.core.layouts;
        let leader_of = |key| layouts.leader(key).map(|(_, _, addr)| addr.into());
        let review = self.locks.review(leader_of, now);

        self.is_layout_suspect |= review.is_layout_suspect;
        if !self.is_closing || self.locks.ending() > 0 {
            self.fetch(review.refetches);
        }
    }

    fn keep_deadlines(&mut self) {
        let now = self.now();
        self.give_back_unwanted(now);
        self.review_locks(now);

        if self
            .beat_at
            .take_if(|at| now >= *at && !self.is_closing)
            .is_some()
        {
            let beat = self.heartbeat(Some(self.topics.clone()), CALL_TIMEOUT);
            self.calls
                .push(Box::pin(async move { Event::Beaten(beat.await) }));
        }

        self.refresh_if_due(now);
    }

    fn refresh_if_due(&mut self, now: Duration) {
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
            let queue = is_due.then(|| self.leaders.member.group.clone());
            self.topics_due_at = is_due.then(|| now + TOPICS_INTERVAL).or(self.topics_due_at);
            self.calls.push(Box::pin(async move {
                let described = OptionFuture::from(queue.map(|it| topics_of(&client, it))).await;
                let described = described.and_then(Result::ok).filter(|it| !it.is_empty());
                let outcome = refresh(&client, described.as_ref().unwrap_or(&topics)).await;
                Event::Refreshed(outcome, described)
            }));
        }
    }

    fn send_errands(&mut self) {
        let outbox = self.locks.take_outbox();

        for (addr, errands) in requests_of(outbox.acknowledgements) {
            let leaders = Arc::clone(&self.leaders);
            self.acknowledging += 1;
            self.calls.push(Box::pin(async move {
                let answers = leaders.acknowledge(&addr, &errands).await;
                Event::Acknowledged(errands, answers)
            }));
        }

        for (addr, errands) in requests_of(outbox.claims) {
            let leaders = Arc::clone(&self.leaders);
            self.calls.push(Box::pin(async move {
                let claimed = leaders.claim(&addr, &errands).await;
                Event::Claimed(errands, claimed)
            }));
        }
    }

    /// How many records the consumer wants now.
    fn room(&self) -> usize {
        // This bounds the outcomes that wait for a slow node.
        let is_congested = self.acknowledging > 2 * self.in_flight + 2;
        if self.waiting.is_none() || self.is_isolating() || is_congested {
            return 0;
        }

        self.in_flight.saturating_sub(self.locks.undecided())
    }

    fn fetch(&mut self, room: usize) {
        if room == 0 {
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
        let leaders = Arc::clone(&self.leaders);
        let listing = Arc::clone(self.listings.entry(planned.addr.clone()).or_default());
        let needs_limit = self.isolation.needs_limit(self.now());

        self.calls.push(Box::pin(async move {
            let fetched = leaders.fetch(planned, &mut *listing.lock().await).await;

            let mut deliveries_max = None;
            if needs_limit && fetched.has_retries() {
                let asked = leaders.deliveries_max(&fetched.grant.addr, LIMIT_TIMEOUT);
                deliveries_max = asked.await.ok();
            }
            Event::Fetched(fetched, deliveries_max)
        }));
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Acknowledged(errands, answers) => {
                self.acknowledging -= 1;
                for (index, errand) in errands.iter().enumerate() {
                    self.locks.acknowledged(errand, answers.get(index));
                }
            }
            Event::Claimed(errands, claimed) => {
                for (index, errand) in errands.iter().enumerate() {
                    let result = claimed.answers.get(index).map(|()| &claimed.grant);
                    self.locks.claimed(errand, result, claimed.has_claims, now);
                }
            }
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

                // After a crash, a claim races with the fetches of other consumers.
                self.review_locks(now);
            }
            Event::Fetched(fetched, deliveries_max) => {
                if let Some(limit) = deliveries_max {
                    self.isolation.set_limit(limit, now);
                }
                self.receive(fetched, now);
            }
        }
    }

    fn receive(&mut self, Fetched { grant, records }: Fetched, now: Duration) {
        let records = match records {
            Ok(records) => records,
            Err(error) => {
                self.note(error);
                return self.fetches.ended(&grant.addr, 0, now + TICK);
            }
        };

        let lock_duration = Duration::from_millis(records.lock_ms.into());
        self.locks.set_lock_duration(lock_duration);
        self.unseen_for = UNSEEN_FOR_MAX.min(lock_duration / 3);

        let held = self.locks.undecided();
        let mut pause = Duration::ZERO;
        for (key, part) in records.parts {
            match part {
                Ok(part) => self.hold(key, part, &grant, now),
                Err(failure) => {
                    let hint = failure.leader.as_ref();
                    if !hint.is_some_and(|it| self.client.core.layouts.learn(key, it)) {
                        self.note(Error::refused(&failure, None));
                        pause = TICK;
                    }
                }
            }
        }

        let count = self.locks.undecided() - held;
        let paused_until = if count == 0 { now + pause } else { now };
        self.fetches.ended(&grant.addr, count, paused_until);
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

    fn hold(&mut self, key: PartitionKey, part: QueuePart, grant: &Grant, now: Duration) {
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
                let place = Place { key, offset };
                let Some((id, lost)) = self.locks.fetched(place, deliveries, grant, now) else {
                    continue;
                };

                let message = Message {
                    topic: Arc::clone(&topic),
                    partition: key.partition,
                    offset,
                    leader_epoch,
                    timestamp_ms: record.timestamp_ms,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                };
                self.enqueue(Unseen {
                    id,
                    message,
                    deliveries,
                    fetched_at: now,
                    lost,
                });
            }
        }
    }

    fn enqueue(&mut self, record: Unseen) {
        if !self.isolation.applies_to(record.deliveries) {
            self.unseen.push_back(record);
        } else if self.is_isolating() {
            self.locks
                .finish(record.id, JobOutcome::Return, None, record.fetched_at);
        } else {
            self.solitary = Some(record);
        }
    }
}

/// Divides the errands for each node into requests.
fn requests_of(by_node: BTreeMap<Arc<str>, Vec<Errand>>) -> Vec<(Arc<str>, Vec<Errand>)> {
    let mut requests = Vec::new();

    for (addr, mut errands) in by_node {
        while errands.len() > ERRANDS_MAX {
            let last = errands.split_off(errands.len() - ERRANDS_MAX);
            requests.push((Arc::clone(&addr), last));
        }
        requests.push((addr, errands));
    }

    requests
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
