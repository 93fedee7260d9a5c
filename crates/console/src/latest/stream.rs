//! Streams the current records of keys, and their changes, to one browser as server-sent events.
//!
//! Invariants:
//! - The next event is chosen only when the connection can take it, so nothing queues up for a slow browser.
//! - The cluster checks the user's ACLs, but it cannot see the browser's address. A denial by address is therefore
//!   checked here, before each event.
//! - The stream stays open through failovers. It ends, with an `end` event, only if retrying cannot help.
//! - An `unavailable` event names the partitions that the stream lacks, whenever that set changes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use floe_access::Principal;
use floe_broker::SESSION_ENDED;
use floe_client::{Change, Error, PartitionIndex, Table, Watch, WatchCursor};
use floe_env::RuntimeThread;
use floe_registry::DecodedRecord;
use floe_web::{Answer, Event, EventStream, Request, StatusCode};
use futures::stream::{self, BoxStream, PollNext, Stream, StreamExt as _};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::shared::{KeyState, SharedWatches, Subscription, Subscriptions};
use super::{Selection, TableTopic, open};
use crate::api::Api;
use crate::error::ApiError;
use crate::records::record_event;
use crate::snapshot::Poller;

/// The shortest time between two events of one key.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of one user's streams of a prefix. Each has its own request to every partition.
const PREFIX_STREAMS_MAX: usize = 64;
/// The longest key that can be watched. It keeps a full set of shared keys within the size limit of a request.
const KEY_BYTES_MAX: usize = 1024;
/// A longer cursor would not fit into the headers of the request that resumes the stream.
const ID_BYTES_MAX: usize = 8 << 10;
const REOPEN_PAUSE: Duration = Duration::from_millis(500);

/// The watches of one user.
pub(crate) struct Watches {
    pub(super) shared: SharedWatches,
    prefix_streams: Arc<Semaphore>,
}

impl Default for Watches {
    fn default() -> Self {
        Self {
            shared: SharedWatches::default(),
            prefix_streams: Arc::new(Semaphore::new(PREFIX_STREAMS_MAX)),
        }
    }
}

type States = BoxStream<'static, KeyState>;

/// The events of one browser. Its connection polls them, so a stream needs no task of its own.
struct BrowserEvents {
    states: States,
    /// Keeps the user's client and session for as long as the stream is open.
    api: Arc<Api>,
    principal: Principal,
    session_ended: Pin<Box<WaitForCancellationFutureOwned>>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    is_ended: bool,
}

impl BrowserEvents {
    fn poll_state(&mut self, context: &mut Context<'_>) -> Poll<Option<KeyState>> {
        let denied = |reason: &str| ended(&ApiError::new(StatusCode::FORBIDDEN, "denied", reason));
        if self.session_ended.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(denied(SESSION_ENDED)));
        }
        if self.stopped.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        let state = ready!(self.states.poll_next_unpin(context));
        let broker = &self.api.poller.broker;
        let principal = &self.principal;
        if broker.seems_closed() && broker.access().denies_by_address(principal) {
            let reason = format!(
                "an ACL denies {principal} access from {}",
                principal.address
            );
            return Poll::Ready(Some(denied(&reason)));
        }
        Poll::Ready(state)
    }
}

impl Stream for BrowserEvents {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        while !self.is_ended {
            match ready!(self.poll_state(context)) {
                Some(KeyState::Unknown) => {}
                Some(KeyState::Known(event)) => return Poll::Ready(Some(event)),
                Some(KeyState::Ended(event)) => {
                    self.is_ended = true;
                    return Poll::Ready(Some(event));
                }
                None => self.is_ended = true,
            }
        }
        Poll::Ready(None)
    }
}

impl Api {
    /// Starts an event stream. It never waits, so that thousands of browsers can connect at once.
    pub(super) fn watch(
        self: &Arc<Self>,
        principal: &Principal,
        request: &Request,
        topic: &TableTopic,
    ) -> Answer {
        let states = Selection::of(request).and_then(|selection| match selection {
            Selection::Keys(keys) => self.subscribe(topic, keys).map(states_with_outages),
            Selection::Prefix(prefix) => {
                let id = request.header("last-event-id");
                let cursor = id.and_then(|id| id.parse().ok());
                self.states_of_prefix(topic, prefix, cursor.unwrap_or_default())
            }
        });
        Answer::Watch(EventStream::new(BrowserEvents {
            states: states.unwrap_or_else(|error| stream::iter([ended(&error)]).boxed()),
            api: Arc::clone(self),
            principal: principal.clone(),
            session_ended: Box::pin(self.session_ended.clone().cancelled_owned()),
            stopped: Box::pin(self.stop.clone().cancelled_owned()),
            is_ended: false,
        }))
    }

    fn states_of_prefix(
        &self,
        topic: &TableTopic,
        prefix: String,
        cursor: WatchCursor,
    ) -> Result<States, ApiError> {
        let permit = Arc::clone(&self.watches.prefix_streams).try_acquire_owned();
        let permit = permit.map_err(|_| busy("too many prefixes are being watched"))?;
        let (poller, topic) = (Arc::clone(&self.poller), topic.clone());
        let opening = Box::pin(async move {
            let table = match open_with_retries(&poller, &topic).await {
                Ok(table) => table,
                Err(error) => return stream::iter([ended(&error.into())]).boxed(),
            };
            let builder = table.watch().prefix(prefix).interval(INTERVAL);
            let mut states = PrefixStates {
                watch: builder.resume(cursor.clone()).start(),
                sent_cursor: cursor,
                sent_unavailable: Vec::new(),
                next: None,
                _permit: permit,
            };
            stream::poll_fn(move |context| states.poll(context)).boxed()
        });
        Ok(stream::once(opening).flatten().boxed())
    }

    fn subscribe(
        &self,
        topic: &TableTopic,
        mut keys: Vec<Bytes>,
    ) -> Result<Subscriptions, ApiError> {
        keys.sort();
        keys.dedup();
        if keys.len() > Table::KEYS_MAX || keys.iter().any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(ApiError::invalid(format!(
                "a stream accepts at most {} keys of at most {KEY_BYTES_MAX} bytes each",
                Table::KEYS_MAX
            )));
        }
        let subscribed = self.watches.shared.subscribe(topic, keys);
        let (receivers, is_first) =
            subscribed.ok_or_else(|| busy("too many keys are being watched"))?;
        if is_first {
            self.start_watching(topic.clone());
        }
        Ok(receivers)
    }

    /// Anonymous streams share one client. A thousand users have a thousand, which all reconnect after a failover. They
    /// run on another thread, so that they do not delay the node's heartbeats.
    fn start_watching(&self, topic: TableTopic) {
        let poller = Arc::clone(&self.poller);
        let watches = Arc::clone(&self.watches);
        let watching = async move { Box::pin(watches.shared.run(&poller, &topic)).await };
        if self.session.is_none() {
            self.spawn(watching);
            return;
        }

        let thread = Arc::clone(&self.shared.watch_thread);
        self.spawn(async move {
            match thread.get_or_init(|| RuntimeThread::start("floe-watches").ok()) {
                Some(thread) => drop(thread.run(watching).await),
                None => watching.await,
            }
        });
    }
}

fn busy(reason: &str) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", reason)
}

/// The state of a stream that has failed.
pub(super) fn ended(error: &ApiError) -> KeyState {
    let data = json!({ "code": error.code(), "reason": error.to_string() });
    KeyState::Ended(Event::json("end", &data))
}

pub(super) fn event_of(change: &Change, decoded: &DecodedRecord) -> Event {
    match change {
        Change::Record(message) => record_event(message, decoded),
        Change::Deleted(key) => {
            let data = match std::str::from_utf8(key) {
                Ok(key) => json!({ "key": key }),
                Err(_) => json!({ "key": null, "key_hex": floe_model::to_hex(key) }),
            };
            Event::json("deleted", &data)
        }
        _ => Event::json("restart", &json!({})),
    }
}

/// Opens a table, and retries for as long as the cluster is unavailable.
pub(super) async fn open_with_retries(poller: &Poller, topic: &TableTopic) -> Result<Table, Error> {
    loop {
        match open(poller, topic).await {
            Err(error) if error.is_retriable() => tokio::time::sleep(REOPEN_PAUSE).await,
            opened => return opened,
        }
    }
}

fn unavailable(partitions: &[PartitionIndex]) -> KeyState {
    KeyState::Known(Event::json(
        "unavailable",
        &json!({ "partitions": partitions }),
    ))
}

/// The states of the keys, and with priority the changes of the topic's unavailable partitions.
fn states_with_outages(subscriptions: Subscriptions) -> States {
    let next = |mut partitions: watch::Receiver<Vec<PartitionIndex>>| async move {
        partitions.changed().await.ok()?;
        let state = unavailable(&partitions.borrow_and_update());
        Some((state, partitions))
    };
    let outages = stream::unfold(subscriptions.unavailable, next);
    let keys = states_of_keys(subscriptions.keys);
    stream::select_with_strategy(outages, keys, |(): &mut ()| PollNext::Left).boxed()
}

/// The state of each key, at first and whenever it has changed.
fn states_of_keys(keys: Vec<Subscription>) -> States {
    let states_of = |key: Subscription| {
        let states = stream::once(key.start()).flat_map(|key| {
            stream::unfold(key, |mut key| async move {
                key.changed().await.ok()?;
                let state = key.borrow_and_update().clone();
                Some((state, key))
            })
        });
        states.boxed()
    };
    // Most streams have one key, and `select_all` allocates for each item.
    match <[_; 1]>::try_from(keys) {
        Ok([key]) => states_of(key),
        Err(keys) => stream::select_all(keys.into_iter().map(states_of)).boxed(),
    }
}

/// Turns the watch of a prefix into events.
struct PrefixStates {
    watch: Watch,
    sent_cursor: WatchCursor,
    sent_unavailable: Vec<PartitionIndex>,
    /// The event that waits behind an `unavailable` event.
    next: Option<KeyState>,
    _permit: OwnedSemaphorePermit,
}

impl PrefixStates {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<KeyState>> {
        if self.next.is_none() {
            self.next = match self.watch.poll_next_unpin(context) {
                Poll::Ready(Some(change)) => Some(self.state_of(change)),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => None,
            };
        }
        let partitions = self.watch.unavailable_partitions();
        if partitions != self.sent_unavailable {
            self.sent_unavailable = partitions;
            return Poll::Ready(Some(unavailable(&self.sent_unavailable)));
        }
        self.next
            .take()
            .map_or(Poll::Pending, |state| Poll::Ready(Some(state)))
    }

    /// The event has an id if the watch's cursor has moved.
    fn state_of(&mut self, change: Result<Change, Error>) -> KeyState {
        let event = match change {
            Ok(change) => event_of(&change, &DecodedRecord::default()),
            Err(error) if error.is_retriable() => return KeyState::Unknown,
            Err(error) => return ended(&error.into()),
        };
        if *self.watch.cursor() == self.sent_cursor {
            return KeyState::Known(event);
        }
        self.sent_cursor.clone_from(self.watch.cursor());
        let id = Some(self.sent_cursor.to_string()).filter(|id| id.len() <= ID_BYTES_MAX);
        KeyState::Known(event.identified(&id.unwrap_or_default()))
    }
}
