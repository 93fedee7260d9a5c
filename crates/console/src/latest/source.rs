//! Opens a watched topic as the console's user, and gives its events the console's format.

use std::sync::Arc;

use floe_apps::watches::{Source, Update, records_of};
use floe_client::{Change, Error, PartitionIndex, Table};
use floe_web::Event;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;

use super::{TableTopic, open};
use crate::decoding::Decoding;
use crate::error::ApiError;
use crate::records::record_event;
use crate::snapshot::Poller;

pub(super) struct TopicSource {
    poller: Arc<Poller>,
    topic: TableTopic,
    /// Set when the topic is opened.
    decoding: Mutex<Decoding>,
}

impl TopicSource {
    pub(super) fn new(poller: Arc<Poller>, topic: TableTopic) -> Self {
        Self {
            poller,
            topic,
            decoding: Mutex::default(),
        }
    }
}

impl Source for TopicSource {
    fn open(&self) -> BoxFuture<'_, Result<Table, Error>> {
        Box::pin(async move {
            let table = open(&self.poller, &self.topic).await?;
            let decoding = self.topic.decoding(&self.poller).await?;

            *self.decoding.lock() = decoding;
            Ok(table)
        })
    }

    fn events<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, Vec<Event>> {
        let decoding = self.decoding.lock().clone();

        Box::pin(async move {
            let mut decoded = decoding.all(&records_of(changes)).await.into_iter();
            let event_of = |change: &Change| match change {
                Change::Record(message) => {
                    record_event(message, &decoded.next().unwrap_or_default())
                }
                Change::Deleted(key) => deleted_event(key),
                _ => Event::json("restart", &json!({})),
            };
            changes.iter().map(event_of).collect()
        })
    }

    fn unavailable(&self, partitions: &[PartitionIndex]) -> Event {
        Event::json("unavailable", &json!({ "partitions": partitions }))
    }

    fn failure(&self, error: Error) -> Update {
        Update::End(end_event(&error.into()))
    }
}

fn deleted_event(key: &[u8]) -> Event {
    let data = match str::from_utf8(key) {
        Ok(key) => json!({ "key": key }),
        Err(_) => json!({ "key": null, "key_hex": floe_model::to_hex(key) }),
    };
    Event::json("deleted", &data)
}

pub(super) fn end_event(error: &ApiError) -> Event {
    Event::json(
        "end",
        &json!({ "code": error.code(), "reason": error.to_string() }),
    )
}
