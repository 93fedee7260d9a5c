//! The task of a queue consumer, which owns its locks. It fetches, renews, acknowledges and sends heartbeats.
//!
//! Invariants:
//! - It fetches only while the application waits for a job, and gives back what the application does not take soon.
//!   So a slow job keeps no other records from other consumers.
//! - While a record's last delivery waits or runs, it fetches nothing, and gives back what still arrives.

mod receiving;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, GroupName, TopicName, timeouts};
use floe_rpc::{JobOutcome, PeerIdentity, QueueHeartbeat, QueueMember};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::Options;
use super::calls::{Answers, CALL_TIMEOUT, Claimed, Fetched, Leaders};
use super::fetches::{Fetches, PlannedFetch};
use super::isolation::Isolation;
use super::job::{Offer, Unseen};
use super::listing::Listing;
use super::locks::{LockOperation, Locks};
use super::routes::Routes;
use crate::routing::{ATTEMPT_TIMEOUT, Call, Coordinator, is_final};
use crate::{Client, Error, ErrorKind};

/// The interval at which renewals and other deadlines are checked, and the pause after a failed fetch.
const TICK: Duration = Duration::from_millis(100);
/// The pause after a failed heartbeat.
const HEARTBEAT_RETRY_MS: u32 = 1_000;
/// A fetched record that the application has not taken after this time goes back to the queue.
const UNSEEN_FOR_MAX: Duration = Duration::from_secs(1);
/// Fetched records wait for the delivery limit without being renewed, so this is below the shortest lock.
const LIMIT_TIMEOUT: Duration = Duration::from_millis(500);
const _: () = assert!(LIMIT_TIMEOUT.as_millis() < timeouts::RECORD_LOCK_MIN.as_millis());
/// A node refuses a request with more outcomes or claims.
const OPERATIONS_MAX: usize = 10_000;
/// Added partitions are noticed at this interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Topics that were added to the queue are noticed at this interval.
const TOPICS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) type Reply<T> = oneshot::Sender<Result<T, Error>>;

#[derive(Debug)]
pub(super) enum Command {
    Next(Reply<()>),
    Finish(u64, JobOutcome, Option<Reply<()>>),
    Close,
}

enum Event {
    /// With the queue's delivery limit, if it was asked for.
    Fetched(Fetched, Option<u16>),
    Acknowledged(Vec<LockOperation>, Answers),
    Claimed(Vec<LockOperation>, Claimed),
    Heartbeat(Result<u32, Error>),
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
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
    fetches: Fetches,
    routes: Routes,
    /// By the address of a node. Each is locked by the one fetch that is in progress there.
    listings: BTreeMap<String, Arc<Mutex<Listing<PeerIdentity>>>>,
    locks: Locks,
    /// The locked records that the application has not taken yet, oldest first.
    unseen: VecDeque<Unseen>,
    pub(super) offer: Offer,
    unseen_for: Duration,
    /// A last delivery that waits for the other jobs to end.
    last_delivery: Option<Unseen>,
    isolation: Isolation,
    /// The application's request for its next job.
    waiting: Option<Reply<()>>,
    /// An error that the application receives instead of its next job.
    failure: Option<Error>,
    /// The number of acknowledgement requests in progress.
    acknowledging: usize,
    /// When the next heartbeat is due, or `None` while one is in progress.
    heartbeat_at: Option<Duration>,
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
            calls: FuturesUnordered::new(),
            fetches: Fetches::default(),
            routes: Routes::default(),
            listings: BTreeMap::new(),
            locks: Locks::new(options.renew_for),
            unseen: VecDeque::new(),
            offer: Offer::default(),
            unseen_for: UNSEEN_FOR_MAX,
            last_delivery: None,
            isolation: Isolation::new(options.isolate_for),
            waiting: None,
            failure: None,
            acknowledging: 0,
            heartbeat_at: None,
            is_layout_suspect: false,
            is_closing: false,
        };

        let interval_ms = driver
            .heartbeat(Some(driver.topics.clone()), timeout)
            .await?;
        driver.handle_event(Event::Heartbeat(Ok(interval_ms)));
        Ok(driver)
    }

    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut received = Vec::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        while !self.is_done() {
            tokio::select! {
                biased;
                _ = tick.tick() => self.on_tick(),
                Some(event) = self.calls.next() => self.handle_event(event),
                _ = commands.recv_many(&mut received, self.in_flight + 2) => {
                    for command in received.drain(..) {
                        self.handle_command(command);
                    }
                }
            }

            let now = self.now();
            self.give_back_unwanted(now);
            self.deliver(now);
            self.send_operations();
            self.fetch(self.room());
        }

        self.leave().await;
    }

    /// Whether the consumer is closing, and no outcome or fetch is in progress any more.
    fn is_done(&self) -> bool {
        self.is_closing && self.locks.pending_outcomes() == 0 && self.fetches.is_idle()
    }

    async fn leave(&mut self) {
        // A heartbeat in progress could join again after the departure.
        let heartbeat_ended = async {
            while self.heartbeat_at.is_none()
                && let Some(event) = self.calls.next().await
            {
                self.handle_event(event);
            }
        };
        drop(tokio::time::timeout(ATTEMPT_TIMEOUT, heartbeat_ended).await);

        drop(self.heartbeat(None, ATTEMPT_TIMEOUT).await);
    }

    fn now(&self) -> Duration {
        self.client.core.env.clock.now()
    }

    /// Sends a heartbeat, which leaves the group if `topics` is `None`. Returns the heartbeat interval in milliseconds.
    fn heartbeat(
        &self,
        topics: Option<Vec<TopicName>>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<u32, Error>> {
        let client = self.client.clone();
        let coordinator = Arc::clone(&self.coordinator);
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

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Next(reply) => self.waiting = Some(reply),
            Command::Finish(id, outcome, reply) => {
                self.locks.finish(id, outcome, reply, self.now())
            }
            Command::Close => {
                self.is_closing = true;
                self.waiting = None;
            }
        }
    }

    fn is_isolating(&self) -> bool {
        self.last_delivery.is_some() || self.isolation.is_running()
    }

    /// Returns the records that the application will not take soon, so that other consumers can have them.
    fn give_back_unwanted(&mut self, now: Duration) {
        let is_locked = |id| self.locks.contains(id);
        if self.isolation.end_if_over(is_locked, now) {
            self.fetches.hurry(now);
        }

        // The newest records go back if there are too many.
        let wants_none = self.is_closing || self.is_isolating();
        while (wants_none || self.locks.undecided() > self.in_flight)
            && let Some(record) = self.unseen.pop_back()
        {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
        }

        // The oldest go back if they have waited too long or lost their locks.
        while let Some(record) = self.unseen.front()
            && (now >= record.fetched_at + self.unseen_for || record.lost.is_cancelled())
        {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
            self.unseen.pop_front();
        }

        // So does a record that was offered to a call that has been cancelled.
        let is_abandoned = |record: &mut Unseen| {
            let is_stale = now >= record.fetched_at + self.unseen_for;
            self.is_closing || is_stale || record.lost.is_cancelled()
        };
        let abandoned = self.offer.lock().take_if(is_abandoned);
        if let Some(record) = abandoned {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
        }

        // A last delivery may wait longer, as long as the application wants a job and has room for it.
        let has_taker = self.waiting.is_some() && self.locks.undecided() <= self.in_flight;
        let is_unwanted = |record: &mut Unseen| {
            let is_stale = !has_taker && now >= record.fetched_at + self.unseen_for;
            self.is_closing || is_stale || record.lost.is_cancelled()
        };
        if let Some(record) = self.last_delivery.take_if(is_unwanted) {
            self.locks.finish(record.id, JobOutcome::Return, None, now);
        }
    }

    /// Answers the application's request with an error or a job, if there is one.
    fn deliver(&mut self, now: Duration) {
        let Some(reply) = self.waiting.take() else {
            return;
        };

        if let Some(error) = self.failure.take() {
            drop(reply.send(Err(error)));
        } else if let Some(record) = self.next_record(now) {
            let earlier = self.offer.lock().replace(record);
            debug_assert!(earlier.is_none(), "a request follows the last offer");
            drop(reply.send(Ok(())));
        } else {
            self.waiting = Some(reply);
        }
    }

    /// Takes the record for the next job. A last delivery first waits for the consumer's other jobs to end.
    fn next_record(&mut self, now: Duration) -> Option<Unseen> {
        let Some(record) = &self.last_delivery else {
            return self.unseen.pop_front();
        };

        // A crash would also fail the records that are on their way from or to a leader.
        let is_alone = self.locks.count_after(self.isolation.outlasted_id) == 1
            && !self.fetches.expects_response(now);
        let has_room = self.locks.undecided() <= self.in_flight;
        let has_waited = now >= record.fetched_at + self.isolation.drain_timeout();
        if !(has_room && (is_alone || has_waited)) {
            return None;
        }

        if !is_alone {
            self.isolation.outlasted_id = record.id;
        }
        self.isolation.begin(record.id, now);

        // Its wait so far was not the application's doing.
        let mut record = self.last_delivery.take()?;
        record.fetched_at = now;
        Some(record)
    }

    fn review_locks(&mut self, now: Duration) {
        let layouts = &self.client.core.layouts;
        let leader_of = |key| layouts.leader(key).map(|(_, _, addr)| addr.into());
        let review = self.locks.review(leader_of, now);

        self.is_layout_suspect |= review.is_layout_suspect;
        if !self.is_closing || self.locks.pending_outcomes() > 0 {
            self.fetch(review.refetches);
        }
    }

    fn on_tick(&mut self) {
        let now = self.now();
        self.give_back_unwanted(now);
        self.review_locks(now);
        self.heartbeat_if_due(now);
        self.refresh_if_due(now);
    }

    fn heartbeat_if_due(&mut self, now: Duration) {
        let is_due = self.heartbeat_at.is_some_and(|at| now >= at);
        if !is_due || self.is_closing {
            return;
        }

        self.heartbeat_at = None;
        let heartbeat = self.heartbeat(Some(self.topics.clone()), CALL_TIMEOUT);
        self.calls
            .push(Box::pin(async move { Event::Heartbeat(heartbeat.await) }));
    }

    /// Refreshes the metadata periodically, and at once if a leader may have changed.
    fn refresh_if_due(&mut self, now: Duration) {
        let Some(refreshed_at) = self.refreshed_at else {
            return;
        };
        let is_suspect = self.is_layout_suspect || self.fetches.has_late(now);
        if !is_suspect && now < refreshed_at + REFRESH_INTERVAL {
            return;
        }

        self.refreshed_at = None;
        self.is_layout_suspect = false;
        if is_suspect {
            self.client.core.want_second_opinion();
        }

        let mut queue_to_describe = None;
        if self.topics_due_at.is_some_and(|at| now >= at) {
            self.topics_due_at = Some(now + TOPICS_INTERVAL);
            queue_to_describe = Some(self.leaders.member.group.clone());
        }

        let client = self.client.clone();
        let known_topics = self.topics.clone();
        self.calls.push(Box::pin(async move {
            let mut new_topics = None;
            if let Some(queue) = queue_to_describe
                && let Ok(topics) = topics_of(&client, queue).await
                && !topics.is_empty()
            {
                new_topics = Some(topics);
            }

            let outcome = refresh(&client, new_topics.as_ref().unwrap_or(&known_topics)).await;
            Event::Refreshed(outcome, new_topics)
        }));
    }

    fn send_operations(&mut self) {
        let outbox = self.locks.take_outbox();

        for (addr, operations) in split_into_requests(outbox.acknowledgements) {
            let leaders = Arc::clone(&self.leaders);
            self.acknowledging += 1;
            self.calls.push(Box::pin(async move {
                let answers = leaders.acknowledge(&addr, &operations).await;
                Event::Acknowledged(operations, answers)
            }));
        }

        for (addr, operations) in split_into_requests(outbox.claims) {
            let leaders = Arc::clone(&self.leaders);
            self.calls.push(Box::pin(async move {
                let claimed = leaders.claim(&addr, &operations).await;
                Event::Claimed(operations, claimed)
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

    /// Starts fetches for `room` records, which are divided among the leaders.
    fn fetch(&mut self, room: usize) {
        if room == 0 {
            return;
        }

        let layouts = &self.client.core.layouts;
        let mut by_leader = BTreeMap::new();
        for (leader, keys) in self.routes.by_leader(layouts, &self.topics) {
            match leader.and_then(|node| layouts.addr(node)) {
                Some(addr) => drop(by_leader.insert(addr, Arc::clone(keys))),
                None => self.is_layout_suspect = true,
            }
        }

        self.listings
            .retain(|addr, _| by_leader.contains_key(addr) || layouts.addrs().contains(addr));
        for planned in self.fetches.plan(by_leader, room, self.now()) {
            self.start_fetch(planned);
        }
    }

    fn start_fetch(&mut self, planned: PlannedFetch) {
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

    fn handle_event(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Acknowledged(operations, answers) => {
                self.acknowledging -= 1;
                for (index, operation) in operations.iter().enumerate() {
                    self.locks.acknowledged(operation, answers.get(index));
                }
            }
            Event::Claimed(operations, claimed) => {
                for (index, operation) in operations.iter().enumerate() {
                    let result = claimed.answers.get(index).map(|()| &claimed.grant);
                    self.locks
                        .claimed(operation, result, claimed.supports_claims, now);
                }
            }
            Event::Heartbeat(outcome) => {
                let interval_ms = outcome.as_ref().copied().unwrap_or(HEARTBEAT_RETRY_MS);
                self.heartbeat_at = Some(now + Duration::from_millis(interval_ms.into()));
                if let Err(error) = outcome {
                    self.note_error(error);
                }
            }
            Event::Refreshed(outcome, topics) => {
                if let Some(topics) = topics {
                    self.topics = topics;
                }
                self.refreshed_at = Some(now);
                if let Err(error) = outcome
                    && is_final(&error)
                    && self.failure.is_none()
                {
                    self.failure = Some(error);
                }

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

    /// Schedules a metadata refresh, and keeps the error for the application unless a retry can help.
    fn note_error(&mut self, error: Error) {
        tracing::debug!(%error, "a request of a queue consumer has failed");
        self.is_layout_suspect = true;

        // The refresh finds out whether a topic is really gone, or a node has left the cluster.
        let is_stale = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        if is_final(&error) && !is_stale {
            self.failure = Some(error);
        }
    }
}

/// Divides the operations for each node into requests. They are sent concurrently, so their order does not matter.
fn split_into_requests(
    by_node: BTreeMap<Arc<str>, Vec<LockOperation>>,
) -> Vec<(Arc<str>, Vec<LockOperation>)> {
    let mut requests = Vec::new();

    for (addr, mut operations) in by_node {
        while operations.len() > OPERATIONS_MAX {
            let last = operations.split_off(operations.len() - OPERATIONS_MAX);
            requests.push((Arc::clone(&addr), last));
        }
        requests.push((addr, operations));
    }

    requests
}

/// The topics of a queue that the client may describe.
pub(super) async fn topics_of(client: &Client, queue: GroupName) -> Result<Vec<TopicName>, Error> {
    let queue = client.admin().describe_queue(queue.as_str()).await?;
    Ok(queue.topics.into_iter().map(|topic| topic.name).collect())
}

/// Refreshes the metadata of the topics, and finds out why the response lacks any of them.
async fn refresh(client: &Client, topics: &[TopicName]) -> Result<(), Error> {
    let answer = client.refresh(topics, false, ATTEMPT_TIMEOUT).await?;

    for topic in topics {
        if answer.topics.iter().any(|found| found.name == *topic) {
            continue;
        }

        match client.fresh_layout_of(topic, false, CALL_TIMEOUT).await {
            // The queue reads a deleted topic again once it is re-created.
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}
