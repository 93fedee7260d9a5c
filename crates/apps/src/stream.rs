//! One client's stream of events. Its connection polls it, so it needs no task.
//!
//! Invariants:
//! - The token is checked before every event, and a timer ends a quiet stream when the token expires.
//! - No error of the cluster ends a stream. The stream reports the topic as unavailable until it is current again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Change, Error, PartitionIndex, Table, TopicName, WatchBuilder, WatchCursor};
use floe_env::timer_deadline;
use floe_web::{Event, EventStream, StatusCode};
use futures::future::BoxFuture;
use futures::stream::{self, Stream, StreamExt as _};
use serde_json::json;
use tokio::time::Sleep;
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::budget::Reservation;
use crate::documents::event_of;
use crate::refusal::Refusal;
use crate::service::Service;
use crate::tokens::Bearer;
use crate::users::UserStream;
use crate::watches::{Source, TopicKey, Update, Updates, WHOLE_TOPIC, records_of, watch_prefix};

/// Scripts cannot see comments, so this event tells them that the connection is alive.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// How often a watch proves that it is current. A partition is reported as unavailable after twice this time, which
/// outlasts an election.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(4);
/// The clients of a failed server reconnect spread over this time.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_SPREAD: Duration = Duration::from_secs(3);
/// A watched key counts once for each of these, because every request to the cluster repeats it.
const KEY_WEIGHT_BYTES: usize = 128;
/// The records that one prefix, or one group of keys, reads ahead.
const PAGES_BYTES_MAX: u32 = 512 << 10;

/// What a client is allowed to watch.
pub(crate) enum Selection {
    Keys(Vec<TopicKey<TopicName>>),
    Prefix {
        topic: TopicName,
        prefix: Bytes,
        cursor: WatchCursor,
    },
}

pub(crate) fn open(
    service: &Arc<Service>,
    bearer: &Bearer,
    selection: Selection,
) -> Result<EventStream, Refusal> {
    let time_left = service.tokens.time_left(bearer)?;
    let Some(stream_reservation) = service.budgets.streams.take(1) else {
        return Err(Refusal::busy("streams"));
    };
    let (updates, watch_reservation) = subscribe(service, selection)?;

    // This comes last, so that a refused stream ends no other.
    let end = service.stopping.child_token();
    let user_stream = service
        .users
        .open_stream(&bearer.identity.user, end.clone());

    let events = ClientEvents {
        service: Arc::clone(service),
        bearer: bearer.clone(),
        updates,
        timer: Box::pin(tokio::time::sleep(time_left.min(PING_INTERVAL))),
        opened_at: service.env.clock.now(),
        ended: Box::pin(end.cancelled_owned()),
        is_ended: false,
        _user_stream: user_stream,
        _reservations: [stream_reservation, watch_reservation],
    };
    Ok(EventStream::new(
        stream::iter([retry(service)]).chain(events),
    ))
}

/// A stream that only tells its client why and when to try again.
pub(crate) fn refused(service: &Service, refusal: &Refusal) -> EventStream {
    EventStream::new(stream::iter([retry(service), refusal.end_event()]))
}

/// The event that sets how long the client waits before it reconnects.
fn retry(service: &Service) -> Event {
    Event::retry(service.env.rng.jitter(RETRY_MIN, RETRY_SPREAD))
}

fn subscribe(
    service: &Arc<Service>,
    selection: Selection,
) -> Result<(Updates, Reservation), Refusal> {
    let source_of = |topic| TopicSource {
        service: Arc::clone(service),
        topic,
    };

    match selection {
        Selection::Prefix {
            topic,
            prefix,
            cursor,
        } => {
            let Some(reservation) = service.budgets.watched_prefixes.take(1) else {
                return Err(Refusal::busy("watched prefixes"));
            };

            let updates = watch_prefix(Box::new(source_of(topic)), prefix, cursor);
            Ok((updates, reservation))
        }
        Selection::Keys(keys) => {
            let busy = || Refusal::busy("watched keys");
            let weight = keys
                .iter()
                .map(|named| 1 + named.key.len() / KEY_WEIGHT_BYTES)
                .sum();
            let reservation = service.budgets.watched_keys.take(weight).ok_or_else(busy)?;
            let subscription = service.watches.subscribe(keys).ok_or_else(busy)?;

            for topic in subscription.new_topics {
                let source = source_of(topic);
                service
                    .spawn(async move { source.service.watches.run(&source.topic, &source).await });
            }
            Ok((subscription.updates, reservation))
        }
    }
}

struct ClientEvents {
    service: Arc<Service>,
    bearer: Bearer,
    updates: Updates,
    /// Expires for the next ping, or with the token.
    timer: Pin<Box<Sleep>>,
    opened_at: Duration,
    /// Resolves when the server stops, or a newer stream of the user takes this one's place.
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
    is_ended: bool,
    _user_stream: UserStream,
    _reservations: [Reservation; 2],
}

impl ClientEvents {
    fn poll_update(&mut self, context: &mut Context<'_>) -> Poll<Result<Update, Refusal>> {
        if self.ended.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(self.reason_to_end()));
        }

        if self.timer.as_mut().poll(context).is_ready() {
            let delay = self.time_left()?.min(PING_INTERVAL);
            self.timer.as_mut().reset(timer_deadline(delay));

            // With the age, a client notices that it receives events late.
            let age = self.service.env.clock.now().saturating_sub(self.opened_at);
            let ping = json!({ "age_ms": age.as_millis() as u64 });
            return Poll::Ready(Ok(Update::Event(Event::json("ping", &ping))));
        }

        let update = ready!(self.updates.poll_next_unpin(context));
        self.time_left()?;
        if matches!(update, Some(Update::Event(_))) {
            self.service.metrics.events.inc();
        }
        Poll::Ready(update.ok_or_else(|| Refusal::unavailable("the topic")))
    }

    fn reason_to_end(&self) -> Refusal {
        if self.service.stopping.is_cancelled() {
            let reason = "the server is stopping; connect again";
            return Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", reason);
        }

        let count_max = self.service.config.limits.user_streams;
        let reason =
            format!("this user has {count_max} newer streams; watch several keys in one stream");
        let refusal = Refusal::new(StatusCode::TOO_MANY_REQUESTS, "too_many_streams", reason);
        self.service.metrics.count_refusal(refusal.code);
        refusal
    }

    fn time_left(&self) -> Result<Duration, Refusal> {
        self.service.tokens.time_left(&self.bearer)
    }
}

impl Stream for ClientEvents {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        if self.is_ended {
            return Poll::Ready(None);
        }

        let end = match ready!(self.poll_update(context)) {
            Ok(Update::Event(event)) => return Poll::Ready(Some(event)),
            Ok(Update::End(end)) => end,
            Err(refusal) => refusal.end_event(),
        };
        self.is_ended = true;
        Poll::Ready(Some(end))
    }
}

struct TopicSource {
    service: Arc<Service>,
    topic: TopicName,
}

impl TopicSource {
    fn outage(&self, cause: &Refusal) -> Event {
        let data = json!({
            "topic": self.topic.as_str(),
            "partitions": [WHOLE_TOPIC],
            "code": cause.code,
            "reason": format!("cannot watch '{}': {}", self.topic, cause.reason),
        });
        Event::json("unavailable", &data)
    }
}

impl Source for TopicSource {
    fn open(&self) -> BoxFuture<'_, Result<Table, Error>> {
        Box::pin(self.service.open_table(&self.topic))
    }

    fn watch(&self, table: &Table) -> WatchBuilder {
        table
            .watch()
            .pages_bytes_max(PAGES_BYTES_MAX)
            .confirm_every(CONFIRMATION_INTERVAL)
    }

    fn slows_large_groups(&self) -> bool {
        !self.service.has_default_partitioner(&self.topic)
    }

    fn events<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, Vec<Event>> {
        Box::pin(async move {
            let mut decoded = Vec::new().into_iter();
            if let Some(schemas) = self.service.schemas_of(&self.topic) {
                decoded = schemas.decode(&records_of(changes)).await.into_iter();
            }

            let mut events = Vec::with_capacity(changes.len());
            for change in changes {
                let json = match change {
                    Change::Record(_) => decoded.next().flatten(),
                    _ => None,
                };
                events.push(event_of(self.topic.as_str(), change, json.as_deref()));
            }
            events
        })
    }

    fn unavailable(&self, partitions: &[PartitionIndex]) -> Event {
        Event::json(
            "unavailable",
            &json!({ "topic": self.topic.as_str(), "partitions": partitions }),
        )
    }

    fn slow_to_open(&self) -> Option<Event> {
        Some(self.outage(&Refusal::unavailable("the topic")))
    }

    fn caught_up(&self) -> Option<Event> {
        Some(Event::json(
            "current",
            &json!({ "topic": self.topic.as_str() }),
        ))
    }

    fn failure(&self, error: Error) -> Update {
        let cause = Refusal::of_read(&error);
        self.service.metrics.count_refusal(cause.code);

        Update::Event(self.outage(&cause))
    }
}
