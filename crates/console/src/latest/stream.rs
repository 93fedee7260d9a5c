//! Streams the current records of keys, and their changes, to one browser as server-sent events.
//!
//! Invariant: the cluster checks the user's ACLs, but it cannot see the browser's address. A denial by address is
//! therefore checked here, before each event.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use floe_access::Principal;
use floe_apps::watches::{SharedWatches, TopicKey, Update, Updates, watch_prefix};
use floe_broker::SESSION_ENDED;
use floe_client::{Table, WatchCursor};
use floe_env::RuntimeThread;
use floe_web::{Answer, Event, EventStream, Request, StatusCode};
use futures::stream::{self, Stream, StreamExt as _};
use tokio::sync::Semaphore;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::source::{TopicSource, end_event};
use super::{Selection, TableTopic};
use crate::api::Api;
use crate::error::ApiError;

/// The maximum number of distinct keys that the streams of one user watch.
const KEYS_MAX: usize = 100_000;
/// The maximum number of one user's streams of a prefix. Each has its own request to every partition.
const PREFIX_STREAMS_MAX: usize = 64;
/// The longest key that can be watched. It keeps a full set of shared keys within the size limit of a request.
const KEY_BYTES_MAX: usize = 1024;

/// The watches of one user.
pub(crate) struct Watches {
    shared: SharedWatches<TableTopic>,
    prefix_streams: Arc<Semaphore>,
}

impl Default for Watches {
    fn default() -> Self {
        Self {
            shared: SharedWatches::new(KEYS_MAX, usize::MAX),
            prefix_streams: Arc::new(Semaphore::new(PREFIX_STREAMS_MAX)),
        }
    }
}

/// The events of one browser. Its connection polls them, so a stream needs no task of its own.
struct BrowserEvents {
    updates: Updates,
    /// Keeps the user's client and session for as long as the stream is open.
    api: Arc<Api>,
    principal: Principal,
    session_ended: Pin<Box<WaitForCancellationFutureOwned>>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    is_ended: bool,
}

impl BrowserEvents {
    fn poll_update(&mut self, context: &mut Context<'_>) -> Poll<Option<Update>> {
        let denied = |reason: &str| ended(&ApiError::new(StatusCode::FORBIDDEN, "denied", reason));
        if self.session_ended.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(denied(SESSION_ENDED)));
        }
        if self.stopped.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        let update = ready!(self.updates.poll_next_unpin(context));
        let broker = &self.api.poller.broker;
        let principal = &self.principal;
        if broker.seems_closed() && broker.access().denies_by_address(principal) {
            let reason = format!(
                "an ACL denies {principal} access from {}",
                principal.address
            );
            return Poll::Ready(Some(denied(&reason)));
        }
        Poll::Ready(update)
    }
}

impl Stream for BrowserEvents {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        if self.is_ended {
            return Poll::Ready(None);
        }

        let update = ready!(self.poll_update(context));
        self.is_ended = !matches!(update, Some(Update::Event(_)));
        Poll::Ready(update.map(|(Update::Event(event) | Update::End(event))| event))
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
        let updates = Selection::of(request).and_then(|selection| match selection {
            Selection::Keys(keys) => self.subscribe(topic, keys),
            Selection::Prefix(prefix) => {
                let id = request.header("last-event-id");
                let cursor = id.and_then(|id| id.parse().ok());
                self.updates_of_prefix(topic, prefix, cursor.unwrap_or_default())
            }
        });
        Answer::Watch(EventStream::new(BrowserEvents {
            updates: updates.unwrap_or_else(|error| stream::iter([ended(&error)]).boxed()),
            api: Arc::clone(self),
            principal: principal.clone(),
            session_ended: Box::pin(self.session_ended.clone().cancelled_owned()),
            stopped: Box::pin(self.stop.clone().cancelled_owned()),
            is_ended: false,
        }))
    }

    fn updates_of_prefix(
        &self,
        topic: &TableTopic,
        prefix: String,
        cursor: WatchCursor,
    ) -> Result<Updates, ApiError> {
        let permit = Arc::clone(&self.watches.prefix_streams).try_acquire_owned();
        let permit = permit.map_err(|_| busy("too many prefixes are being watched"))?;

        let undecoded = TableTopic {
            decodes: false,
            ..topic.clone()
        };
        let source = TopicSource::new(Arc::clone(&self.poller), undecoded);
        let updates = watch_prefix(Box::new(source), prefix.into(), cursor);

        let holding_permit = updates.inspect(move |_| {
            let _held = &permit;
        });
        Ok(holding_permit.boxed())
    }

    fn subscribe(&self, topic: &TableTopic, mut keys: Vec<Bytes>) -> Result<Updates, ApiError> {
        keys.sort();
        keys.dedup();
        if keys.len() > Table::KEYS_MAX || keys.iter().any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(ApiError::invalid(format!(
                "a stream accepts at most {} keys of at most {KEY_BYTES_MAX} bytes each",
                Table::KEYS_MAX
            )));
        }

        let keys = keys.into_iter().map(|key| TopicKey {
            topic: topic.clone(),
            key,
        });
        let subscription = self.watches.shared.subscribe(keys.collect());
        let subscription = subscription.ok_or_else(|| busy("too many keys are being watched"))?;

        for topic in subscription.new_topics {
            self.start_watching(topic);
        }
        Ok(subscription.updates)
    }

    /// Anonymous streams share one client. A thousand users have a thousand, which all reconnect after a failover. They
    /// run on another thread, so that they do not delay the node's heartbeats.
    fn start_watching(&self, topic: TableTopic) {
        let source = TopicSource::new(Arc::clone(&self.poller), topic.clone());
        let watches = Arc::clone(&self.watches);
        let watching = async move { Box::pin(watches.shared.run(&topic, &source)).await };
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

fn ended(error: &ApiError) -> Update {
    Update::End(end_event(error))
}
