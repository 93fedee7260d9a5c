//! Streams the current records of keys, and their changes, to one browser as server-sent events.
//!
//! Invariants:
//! - The next event is chosen only when the connection can take it, so nothing queues up for a slow browser.
//! - The stream stays open through failovers. It ends, with an `end` event, only if retrying cannot help.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::SESSION_ENDED;
use floe_client::{Change, Error, Table, WatchCursor};
use floe_web::{Answer, Event, Request, StatusCode};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc, watch};

use super::shared::{KeyState, SharedWatches};
use super::{Selection, open};
use crate::api::Api;
use crate::error::ApiError;
use crate::records::shown;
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
    prefix_streams: Semaphore,
}

impl Default for Watches {
    fn default() -> Self {
        Self {
            shared: SharedWatches::default(),
            prefix_streams: Semaphore::new(PREFIX_STREAMS_MAX),
        }
    }
}

/// What a stream sends.
enum Source {
    Keys(Vec<watch::Receiver<KeyState>>),
    Prefix(String, WatchCursor),
}

impl Api {
    /// Starts an event stream. It never waits, so that thousands of browsers can connect at once.
    pub(super) fn watch(&self, request: &Request, topic: &str) -> Answer {
        let source = Selection::of(request).and_then(|selection| match selection {
            Selection::Keys(keys) => self.subscribe(topic, keys).map(Source::Keys),
            Selection::Prefix(prefix) => {
                let cursor = request
                    .header("last-event-id")
                    .and_then(|id| id.parse().ok());
                Ok(Source::Prefix(prefix, cursor.unwrap_or_default()))
            }
        });
        let (events, answer) = mpsc::channel(1);
        let (poller, watches) = (Arc::clone(&self.poller), Arc::clone(&self.watches));
        let (topic, session_ended) = (topic.to_owned(), self.session_ended.clone());
        self.spawn(async move {
            let sending = async {
                match source {
                    Ok(Source::Keys(keys)) => send_keys(keys, &events).await,
                    Ok(Source::Prefix(prefix, cursor)) => {
                        let Ok(_permit) = watches.prefix_streams.try_acquire() else {
                            return Some(end(&busy("too many prefixes are being watched")));
                        };
                        Box::pin(send_prefix(&poller, &topic, &prefix, cursor, &events)).await
                    }
                    Err(error) => Some(end(&error)),
                }
            };
            let last = tokio::select! {
                biased;
                () = session_ended.cancelled() => {
                    Some(end(&ApiError::new(StatusCode::FORBIDDEN, "denied", SESSION_ENDED)))
                }
                () = events.closed() => None,
                last = sending => last,
            };
            if let Some(last) = last {
                // The server closes a connection that stops reading, so this wait ends.
                drop(events.send(last).await);
            }
        });
        Answer::Watch(answer)
    }

    fn subscribe(
        &self,
        topic: &str,
        mut keys: Vec<Bytes>,
    ) -> Result<Vec<watch::Receiver<KeyState>>, ApiError> {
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
            let (poller, watches) = (Arc::clone(&self.poller), Arc::clone(&self.watches));
            let topic = topic.to_owned();
            self.spawn(async move { Box::pin(watches.shared.run(&poller, &topic)).await });
        }
        Ok(receivers)
    }
}

fn busy(reason: &str) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", reason)
}

pub(super) fn end(error: &ApiError) -> Event {
    Event::json(
        "end",
        &json!({ "code": error.code(), "reason": error.to_string() }),
    )
}

/// The name and the data of the event for a change.
pub(super) fn describe(change: &Change) -> (&'static str, Value) {
    match change {
        Change::Record(message) => ("record", shown(message)),
        Change::Deleted(key) => match std::str::from_utf8(key) {
            Ok(key) => ("deleted", json!({ "key": key })),
            Err(_) => (
                "deleted",
                json!({ "key": null, "key_hex": floe_model::to_hex(key) }),
            ),
        },
        _ => ("restart", json!({})),
    }
}

/// Opens a table, and retries for as long as the cluster is unavailable.
pub(super) async fn open_patiently(poller: &Poller, topic: &str) -> Result<Table, Error> {
    loop {
        match open(poller, topic).await {
            Err(error) if error.is_retriable() => tokio::time::sleep(REOPEN_PAUSE).await,
            opened => return opened,
        }
    }
}

/// Sends the state of each key whenever it has changed. Returns the last event, unless the browser has gone.
async fn send_keys(
    keys: Vec<watch::Receiver<KeyState>>,
    events: &mpsc::Sender<Event>,
) -> Option<Event> {
    let states_of = |mut key: watch::Receiver<KeyState>| {
        key.mark_changed();
        let states = stream::unfold(key, |mut key| async move {
            key.changed().await.ok()?;
            let state = key.borrow_and_update().clone();
            Some((state, key))
        });
        states.boxed()
    };
    let mut states = stream::select_all(keys.into_iter().map(states_of));
    loop {
        let slot = events.reserve().await.ok()?;
        match states.next().await? {
            KeyState::Unknown => {}
            KeyState::Known(event) => slot.send(event),
            KeyState::Ended(event) => return Some(event),
        }
    }
}

/// Sends the changes of a prefix. Returns the last event, unless the browser has gone.
async fn send_prefix(
    poller: &Poller,
    topic: &str,
    prefix: &str,
    mut sent_cursor: WatchCursor,
    events: &mpsc::Sender<Event>,
) -> Option<Event> {
    let table = match open_patiently(poller, topic).await {
        Ok(table) => table,
        Err(error) => return Some(end(&error.into())),
    };
    let builder = table.watch().prefix(prefix).interval(INTERVAL);
    let mut watch = builder.resume(sent_cursor.clone()).start();
    loop {
        let slot = events.reserve().await.ok()?;
        let (name, data) = match watch.next().await? {
            Ok(change) => describe(&change),
            Err(error) if error.is_retriable() => continue,
            Err(error) => return Some(end(&error.into())),
        };
        if *watch.cursor() == sent_cursor {
            slot.send(Event::json(name, &data));
            continue;
        }
        sent_cursor = watch.cursor().clone();
        let id = Some(sent_cursor.to_string()).filter(|id| id.len() <= ID_BYTES_MAX);
        slot.send(Event::with_id(
            name,
            &id.unwrap_or_default(),
            &data.to_string(),
        ));
    }
}
