//! Records as they come, for a browser's `EventSource`.
//!
//! A busy topic would freeze a page, so a stream shows some records a second and counts the others.

use std::sync::Arc;
use std::time::Duration;

use floe_broker::SESSION_ENDED;
use floe_client::{Client, Consumer, Error, Message, Start};
use floe_web::{Answer, Event, Request};
use serde_json::json;
use tokio::sync::mpsc;

use crate::api::Api;
use crate::cursor::Cursor;
use crate::records::{Question, shown};

/// Records that a stream shows in a second.
const RECORDS_PER_S: usize = 50;
const SECOND: Duration = Duration::from_secs(1);
/// Events that wait for a slow browser.
const QUEUE: usize = 64;
/// Memory of one stream for records read ahead.
const PREFETCH_BYTES: usize = 4 << 20;

impl Api {
    /// `GET topics/T/records` of an `EventSource`. It always begins; a refusal is an event `end`.
    pub(crate) async fn live(&self, request: &Request, topic: &str) -> Answer {
        let (events, answer) = mpsc::channel(QUEUE);
        let begun = match Arc::clone(&self.streams).try_acquire_owned() {
            Ok(place) => self.begin(request, topic).await.map(|begun| (place, begun)),
            Err(_) => Err("too many streams are open: close another tab".to_owned()),
        };
        let session_ended = self.session_ended.clone();
        match begun {
            Err(reason) => {
                // There is room for one event.
                drop(events.try_send(end(&reason)));
            }
            Ok((place, (question, consumer))) => self.spawn(async move {
                let _place = place;
                tokio::select! {
                    biased;
                    () = session_ended.cancelled() => drop(events.try_send(end(SESSION_ENDED))),
                    reason = show(&question, consumer, &events) => drop(events.try_send(end(&reason))),
                    () = events.closed() => {}
                }
            }),
        }
        Answer::Events(answer)
    }

    async fn begin(&self, request: &Request, topic: &str) -> Result<(Question, Consumer), String> {
        let question = self.question(request, topic).await;
        let question = question.map_err(|refusal| refusal.to_string())?;
        let after = request.header("last-event-id");
        let after: Cursor = after.and_then(|id| id.parse().ok()).unwrap_or_default();
        let client = self.looker.client().await;
        let client = client.map_err(|error| error.to_string())?;
        let consumer = consumer(client, &question, &after).await;
        let consumer = consumer.map_err(|error| error.to_string())?;
        Ok((question, consumer))
    }
}

fn end(reason: &str) -> Event {
    Event::json("end", &json!({ "reason": reason }))
}

async fn consumer(client: &Client, question: &Question, after: &Cursor) -> Result<Consumer, Error> {
    let mut reader = client.reader().prefetch_bytes(PREFETCH_BYTES);
    for partition in &question.partitions {
        let start = after.0.get(partition).copied().map(Start::Offset);
        let topic = question.topic.to_string();
        reader = reader.assign(topic, partition.0, start.unwrap_or(Start::End));
    }
    reader.build().await
}

/// Sends records until the reading ends; answers why.
async fn show(question: &Question, mut consumer: Consumer, events: &mpsc::Sender<Event>) -> String {
    let mut tick = tokio::time::interval(SECOND);
    let (mut sent, mut skipped) = (0, 0_u64);
    loop {
        tokio::select! {
            message = consumer.next() => match message {
                Some(Ok(message)) if !question.filter.takes(&message) => {}
                Some(Ok(_)) if sent >= RECORDS_PER_S => skipped += 1,
                Some(Ok(message)) => {
                    sent += 1;
                    let event = record(&message, &consumer);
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

/// Its id is where a browser that lost its connection goes on.
fn record(message: &Message, consumer: &Consumer) -> Event {
    let places = consumer.assignment().into_iter();
    let places = places.filter_map(|place| Some((place.partition, consumer.position(&place)?)));
    let cursor = Cursor(places.collect());
    Event::with_id("record", &cursor.to_string(), &shown(message).to_string())
}
