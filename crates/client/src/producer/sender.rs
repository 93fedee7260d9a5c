//! The task that sends buffered batches to partition leaders and handles the responses.
//!
//! The task owns all partition queues and all requests in flight. Batches for the same node share
//! one request. If a node has no request in flight, its batches are sent immediately. Otherwise
//! they accumulate until they are full, the linger time passes, or a response arrives.
//!
//! If a request is overdue, the task refreshes the metadata and resends the batches to the new
//! leader. Sequence numbers prevent duplicates.

mod answers;
mod failures;
mod leaders;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Acks, Backoff, NodeId, PartitionIndex};
use floe_rpc::{Produce, ProducePartReply, ProducerIdentity, TransactionalProduce};
use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use self::plan::Draft;
use super::ProducerCore;
use super::partition_queue::PartitionQueue;
use crate::client::warn_limited;
use crate::connection::Connections;
use crate::error::Cause;
use crate::layout::Layout;
use crate::routing::Call;
use crate::{Error, ErrorKind};

/// The minimum interval between two metadata refreshes.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The topic's metadata is refreshed when it reaches this age, to discover new partitions.
const LAYOUT_AGE_MAX: Duration = Duration::from_secs(60);
/// How often a deleted topic is looked up. Records are refused for up to this long after its return.
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may work on a produce request. The request is retried after that.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Extra time for the response to arrive, in addition to the request's timeout.
const ANSWER_SLACK: Duration = Duration::from_secs(1);
/// The pauses between requests for a producer id while no batch is acknowledged. A node can refuse the request at once,
/// and a partition can refuse each new id.
const IDENTITY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The sender's state.
pub(super) struct Sender {
    shared: Arc<ProducerCore>,
    connections: Connections,
    layout: Arc<Layout>,
    /// The nodes that lead at least one partition of the topic, according to the metadata in `layout`.
    leaders: BTreeSet<NodeId>,
    /// The current producer id and epoch. `None` unless `acks` is quorum, which idempotence
    /// requires.
    identity: Option<ProducerIdentity>,
    queues: BTreeMap<PartitionIndex, PartitionQueue>,
    /// Partitions that have batches waiting in `queues` and no request in flight.
    again: BTreeSet<PartitionIndex>,
    requests: BTreeMap<u64, Request>,
    next_request: u64,
    /// Requests in flight by node.
    busy: BTreeMap<NodeId, usize>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    is_topic_missing: bool,
    is_refreshing: bool,
    wants_layout: bool,
    refresh_not_before: Duration,
    refreshed_at: Duration,
    is_fetching_identity: bool,
    wants_identity: bool,
    identity_backoff: Backoff,
    identity_not_before: Duration,
    /// Why the last request for a producer id failed, if it did.
    identity_error: Option<Error>,
}

struct Request {
    node: NodeId,
    sent_at: Duration,
    partitions: Vec<PartitionIndex>,
}

enum Event {
    Answered(u64, Result<Vec<ProducePartReply>, Error>),
    Layout(Result<Arc<Layout>, Error>),
    Identity(Result<ProducerIdentity, Error>),
}

impl Sender {
    pub(super) fn new(
        shared: Arc<ProducerCore>,
        layout: Arc<Layout>,
        identity: Option<ProducerIdentity>,
    ) -> Self {
        let core = &shared.client.core;
        Self {
            connections: shared.resources.connections.clone(),
            refreshed_at: core.env.clock.now(),
            leaders: layout.leaders(),
            layout,
            identity,
            queues: BTreeMap::new(),
            again: BTreeSet::new(),
            requests: BTreeMap::new(),
            next_request: 0,
            busy: BTreeMap::new(),
            events: FuturesUnordered::new(),
            is_topic_missing: false,
            is_refreshing: false,
            wants_layout: false,
            refresh_not_before: Duration::ZERO,
            is_fetching_identity: false,
            wants_identity: false,
            identity_backoff: IDENTITY_BACKOFF,
            identity_not_before: Duration::ZERO,
            identity_error: None,
            shared,
        }
    }

    /// Runs until the producer is closed or dropped; from then on nothing more is sent.
    pub(super) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        while !stop.is_cancelled() {
            let due = self.work();
            let wait = due.saturating_sub(self.now());
            let event = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(event) = self.events.next() => Some(event),
                () = self.shared.wake.notified() => None,
                () = tokio::time::sleep(wait) => None,
            };
            let mut next = event;
            while let Some(event) = next {
                self.handle(event);
                next = self.events.next().now_or_never().flatten();
            }
        }
        self.give_up(&Cause::Closed.into());
    }

    /// Starts all work that is due. Returns when to run again if no event arrives first.
    fn work(&mut self) -> Duration {
        let now = self.now();
        if now >= self.expiry_due() {
            self.expire(now);
        }
        self.fail_stopped();
        let mut due = self.send_ready(now);
        due = due.min(self.watch_slow(now));
        if !self.is_refreshing {
            let age_max = if self.is_topic_missing {
                MISSING_TOPIC_INTERVAL
            } else {
                LAYOUT_AGE_MAX
            };
            let stale_at = self.refreshed_at + age_max;
            self.wants_layout |= now >= stale_at;
            if !self.wants_layout {
                due = due.min(stale_at);
            } else if now >= self.refresh_not_before {
                self.start_refresh();
            } else {
                due = due.min(self.refresh_not_before);
            }
        }
        if self.wants_identity && !self.is_fetching_identity {
            if now >= self.identity_not_before {
                self.fetch_identity();
            } else {
                due = due.min(self.identity_not_before);
            }
        }
        due.min(self.expiry_due())
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Answered(id, outcome) => self.answered(id, outcome, now),
            Event::Layout(outcome) => {
                self.is_refreshing = false;
                self.refresh_not_before = now + REFRESH_INTERVAL_MIN;
                self.refreshed_at = now;
                match outcome {
                    Ok(layout) => self.take_layout(layout, now),
                    Err(error) if error.kind() == ErrorKind::NotFound => self.lose_topic(&error),
                    // A partition that still needs the metadata triggers another refresh.
                    Err(error) => tracing::debug!(%error, "failed to refresh topic metadata"),
                }
            }
            Event::Identity(outcome) => self.take_identity(outcome, now),
        }
    }

    fn take_identity(&mut self, outcome: Result<ProducerIdentity, Error>, now: Duration) {
        let client = &self.shared.client;
        let delay = self.identity_backoff.next_delay();
        self.identity_not_before = now + client.core.env.rng.equal_jitter(delay);
        self.is_fetching_identity = false;
        // After a failure, only a batch that needs the id asks again.
        self.wants_identity = false;

        match &outcome {
            Ok(identity) => self.identity = Some(*identity),
            Err(error) => warn_limited!(client, "failed to get a producer id", %error),
        }
        self.identity_error = outcome.err();
    }

    fn fetch_identity(&mut self) {
        if self.shared.transaction.is_some() {
            // The sequence numbers have a gap, and only the end of the transaction can provide a new epoch.
            self.wants_identity = false;
            self.give_up(&Cause::TransactionInterrupted.into());
            return;
        }
        self.is_fetching_identity = true;
        let (client, timeout) = (self.shared.client.clone(), self.shared.delivery_timeout);
        let fetch = async move { Event::Identity(client.new_producer(timeout).await) };
        self.events.push(fetch.boxed());
    }

    fn start_request(&mut self, node: NodeId, draft: Draft, now: Duration) {
        let Draft {
            id, addr, parts, ..
        } = draft;
        let shared = &self.shared;
        let given = REQUEST_TIMEOUT.min(shared.delivery_timeout);
        let partitions = parts.iter().map(|part| part.key.partition);
        let request = Request {
            node,
            sent_at: now,
            partitions: partitions.collect(),
        };
        let produce = Produce {
            acks: shared.acks,
            timeout_ms: u32::try_from(given.as_millis()).unwrap_or(u32::MAX),
            parts,
        };
        let connections = self.connections.clone();
        let transaction = shared.transaction.as_ref();
        let transactional_id = transaction.map(|state| state.transactional_id.clone());
        let send = async move {
            let ask = |call: Call| async move {
                let Some(transactional_id) = transactional_id else {
                    return call.api.produce(call.context, produce).await;
                };
                let request = TransactionalProduce {
                    transactional_id,
                    produce,
                };
                call.api.produce_in_transaction(call.context, request).await
            };
            let outcome = connections
                .ask(&addr, given + ANSWER_SLACK, false, ask)
                .await;
            Event::Answered(id, outcome)
        };
        self.requests.insert(id, request);
        *self.busy.entry(node).or_default() += 1;
        self.events.push(send.boxed());
    }

    fn is_idempotent(&self) -> bool {
        self.shared.acks == Acks::Quorum
    }

    fn now(&self) -> Duration {
        self.shared.client.core.env.clock.now()
    }
}

#[cfg(test)]
mod tests;
