//! Streams new records to a browser as server-sent events.
//!
//! A busy topic would freeze the page, so a stream sends a limited number of records per second and counts
//! the rest.

use std::sync::Arc;
use std::time::Duration;

use floe_broker::SESSION_ENDED;
use floe_client::{Client, Consumer, Error, Message, Start};
use floe_env::RuntimeThread;
use floe_model::ordering::CollectMap as _;
use floe_registry::DecodedRecord;
use floe_web::{Answer, Event, Request};
use serde_json::json;
use tokio::sync::{OnceCell, mpsc};

use crate::api::Api;
use crate::cursor::Cursor;
use crate::records::{RecordQuery, shown};

/// The maximum number of records that a stream sends per second.
const RECORDS_PER_S: usize = 50;
const SECOND: Duration = Duration::from_secs(1);
/// The number of events buffered for a slow browser.
const QUEUE: usize = 64;
/// The prefetch buffer of one stream.
const PREFETCH_BYTES: usize = 4 << 20;

/// The thread of all streams, which starts with the first one. A stream decompresses and filters every new record of its
/// topic, which must not delay the node's requests and heartbeats.
#[derive(Default)]
pub(crate) struct LiveThread(OnceCell<RuntimeThread>);

impl LiveThread {
    /// Runs [`show`] on the thread.
    async fn show(
        &self,
        record_query: RecordQuery,
        consumer: Consumer,
        events: mpsc::Sender<Event>,
    ) -> String {
        let start = || async { RuntimeThread::start("floe-live") };
        let showing = Box::pin(async move { show(&record_query, consumer, &events).await });

        let reason = match self.0.get_or_try_init(start).await {
            Ok(thread) => thread.run(showing).await,
            Err(error) => Err(error),
        };
        reason.unwrap_or_else(|error| format!("the stream has failed: {error}"))
    }
}

impl Api {
    /// Handles `GET topics/T/records` from an `EventSource`. The stream always starts, and reports errors as
    /// an `end` event.
    pub(crate) async fn live(self: &Arc<Self>, request: &Request, topic: &str) -> Answer {
        let (events, answer) = mpsc::channel(QUEUE);
        let begun = match Arc::clone(&self.streams).try_acquire_owned() {
            Ok(place) => self.begin(request, topic).await.map(|begun| (place, begun)),
            Err(_) => Err("too many streams are open; close another tab".to_owned()),
        };
        let api = Arc::clone(self);
        match begun {
            Err(reason) => {
                // The channel is empty, so this send cannot fail.
                drop(events.try_send(end(&reason)));
            }
            Ok((place, (record_query, consumer))) => self.spawn(async move {
                let _place = place;
                tokio::select! {
                    biased;
                    () = api.session_ended.cancelled() => drop(events.try_send(end(SESSION_ENDED))),
                    reason = api.shared.live_thread.show(record_query, consumer, events.clone()) => drop(events.try_send(end(&reason))),
                    () = events.closed() => {}
                }
            }),
        }
        Answer::Events(answer)
    }

    async fn begin(
        &self,
        request: &Request,
        topic: &str,
    ) -> Result<(RecordQuery, Consumer), String> {
        let record_query = self.record_query(request, topic).await;
        let record_query = record_query.map_err(|refusal| refusal.to_string())?;
        let after = request.header("last-event-id");
        let after: Cursor = after.and_then(|id| id.parse().ok()).unwrap_or_default();
        let client = self.poller.client().await;
        let client = client.map_err(|error| error.to_string())?;
        let consumer = consumer(client, &record_query, &after).await;
        let consumer = consumer.map_err(|error| error.to_string())?;
        Ok((record_query, consumer))
    }
}

fn end(reason: &str) -> Event {
    Event::json("end", &json!({ "reason": reason }))
}

async fn consumer(
    client: &Client,
    record_query: &RecordQuery,
    after: &Cursor,
) -> Result<Consumer, Error> {
    let mut reader = client.reader().prefetch_bytes(PREFETCH_BYTES);
    for partition in &record_query.partitions {
        let start = after.0.get(partition).copied().map(Start::Offset);
        let topic = record_query.topic.to_string();
        reader = reader.assign(topic, partition.0, start.unwrap_or(Start::End));
    }
    reader.build().await
}

/// Streams records until the consumer ends or fails, and returns the reason.
async fn show(
    record_query: &RecordQuery,
    mut consumer: Consumer,
    events: &mpsc::Sender<Event>,
) -> String {
    let mut tick = tokio::time::interval(SECOND);
    let (mut sent, mut skipped) = (0, 0_u64);
    loop {
        // A consumer with prefetched records never waits, so the other streams would not get their turn.
        tokio::task::coop::consume_budget().await;
        tokio::select! {
            message = consumer.next() => match message {
                Some(Ok(message)) => {
                    let RecordQuery { filter, decoding, .. } = record_query;
                    let decoded = match filter.reads_content() || sent < RECORDS_PER_S {
                        true => decoding.one(&message).await,
                        false => DecodedRecord::default(),
                    };
                    if !filter.takes(&message, &decoded) {
                        continue;
                    }
                    if sent >= RECORDS_PER_S {
                        skipped += 1;
                        continue;
                    }
                    sent += 1;
                    let event = record(&message, &decoded, &consumer);
                    if events.send(event).await.is_err() {
                        return String::new();
                    }
                }
                Some(Err(error)) if error.is_retriable() => {}
                Some(Err(error)) => return error.to_string(),
                None => return "the topic has no more records".to_owned(),
            },
            _ = tick.tick() => {
                if skipped > 0 && events.send(Event::json("skipped", &skipped)).await.is_err() {
                    return String::new();
                }
                (sent, skipped) = (0, 0);
            }
        }
    }
}

/// Builds the server-sent event for one record. The event's id encodes the consumer's position in each partition, so
/// that the browser can resume there after a reconnect.
fn record(message: &Message, decoded: &DecodedRecord, consumer: &Consumer) -> Event {
    let places = consumer.assignment().into_iter();
    let places = places.filter_map(|place| Some((place.partition, consumer.position(&place)?)));
    let cursor = Cursor(places.collect_map());
    Event::with_id(
        "record",
        &cursor.to_string(),
        &shown(message, decoded).to_string(),
    )
}
