//! Streams a prefix, with a watch of its own.
//!
//! Invariant: the next changes are taken only when the connection has taken the previous ones, so little waits for a
//! slow client.

use std::task::{Context, Poll};

use bytes::Bytes;
use floe_client::{Change, Error, PartitionIndex, Watch, WatchCursor};
use floe_web::Event;
use futures::stream::{self, StreamExt as _};
use tokio::time::{sleep, timeout};

use super::{
    INTERVAL, OPENING_MAX, REST, Source, Update, Updates, WHOLE_TOPIC, open_with_retries,
    ready_changes,
};

/// A longer cursor would not fit into the headers of the request that resumes the stream.
const ID_BYTES_MAX: usize = 8 << 10;

/// Returns the updates of a prefix since `cursor`. An event has an id if the cursor has moved.
#[must_use = "streams do nothing unless polled"]
pub fn watch_prefix(source: Box<dyn Source>, prefix: Bytes, cursor: WatchCursor) -> Updates {
    let watch = PrefixWatch {
        source,
        prefix,
        watch: None,
        sent: Sent {
            cursor,
            ..Sent::default()
        },
    };

    let batches = stream::unfold(watch, |mut watch| async move {
        let updates = watch.next_updates().await;
        Some((stream::iter(updates), watch))
    });
    batches.flatten().boxed()
}

struct PrefixWatch {
    source: Box<dyn Source>,
    prefix: Bytes,
    /// `None` until the topic is open, and after a failure.
    watch: Option<Watch>,
    sent: Sent,
}

/// What the client has been told.
#[derive(Default)]
struct Sent {
    cursor: WatchCursor,
    unavailable: Vec<PartitionIndex>,
    /// The event that has reported the whole topic as unavailable, until the next report.
    outage: Option<Event>,
    is_caught_up: bool,
}

struct Batch {
    changes: Vec<Change>,
    ids: Vec<Option<String>>,
    /// The unavailable partitions, if they have changed.
    unavailable: Option<Vec<PartitionIndex>>,
    has_caught_up: bool,
}

impl PrefixWatch {
    /// Returns no update if the caller should simply ask again.
    async fn next_updates(&mut self) -> Vec<Update> {
        let Some(watch) = &mut self.watch else {
            return Vec::from_iter(self.open().await);
        };

        // Nothing wakes this task when a partition becomes overdue.
        let batch = std::future::poll_fn(|context| self.sent.poll_batch(watch, context));
        let outcome = timeout(REST, batch).await;
        match outcome {
            Ok(Ok(batch)) => self.updates_of(batch).await,
            Ok(Err(error)) => Vec::from_iter(self.fail(error)),
            Err(_) => Vec::new(),
        }
    }

    async fn open(&mut self) -> Option<Update> {
        if self.sent.outage.is_some() {
            sleep(REST).await;
        }

        let warning = self.source.slow_to_open();
        let opening = open_with_retries(&*self.source);
        let opened = match warning {
            Some(outage) if self.sent.outage.as_ref() != Some(&outage) => {
                match timeout(OPENING_MAX, opening).await {
                    Ok(opened) => opened,
                    Err(_) => return self.sent.report_outage(outage),
                }
            }
            Some(_) | None => opening.await,
        };
        let table = match opened {
            Ok(table) => table,
            Err(error) => return self.fail(error),
        };

        let builder = self
            .source
            .watch(&table)
            .prefix(&self.prefix)
            .interval(INTERVAL);
        self.watch = Some(builder.resume(self.sent.cursor.clone()).start());
        None
    }

    fn fail(&mut self, error: Error) -> Option<Update> {
        self.watch = None;
        match self.source.failure(error) {
            Update::Event(outage) => self.sent.report_outage(outage),
            end @ Update::End(_) => Some(end),
        }
    }

    // The exclusive borrow keeps the future `Send`, because a watch is not `Sync`.
    async fn updates_of(&mut self, batch: Batch) -> Vec<Update> {
        let mut events = Vec::new();
        if let Some(partitions) = &batch.unavailable {
            events.push(self.source.unavailable(partitions));
        }

        let changes = self.source.events(&batch.changes).await;
        for (event, id) in changes.into_iter().zip(batch.ids) {
            events.push(match id {
                Some(id) if id.len() <= ID_BYTES_MAX => event.identified(&id),
                Some(_) => event.identified(""),
                None => event,
            });
        }

        if batch.has_caught_up {
            events.extend(self.source.caught_up());
        }
        events.into_iter().map(Update::Event).collect()
    }
}

impl Sent {
    fn report_outage(&mut self, outage: Event) -> Option<Update> {
        if self.outage.as_ref() == Some(&outage) {
            return None;
        }

        self.outage = Some(outage.clone());
        self.unavailable = vec![WHOLE_TOPIC];
        Some(Update::Event(outage))
    }

    fn poll_batch(
        &mut self,
        watch: &mut Watch,
        context: &mut Context<'_>,
    ) -> Poll<Result<Batch, Error>> {
        // If the watch fails, these changes are lost, so the cursor moves only afterwards.
        let mut moved_cursor = None;
        let mut ids = Vec::new();
        let changes = ready_changes(watch, context, |watch| {
            if watch.cursor() == moved_cursor.as_ref().unwrap_or(&self.cursor) {
                ids.push(None);
            } else {
                moved_cursor = Some(watch.cursor().clone());
                ids.push(Some(watch.cursor().to_string()));
            }
        })?;
        if let Some(cursor) = moved_cursor {
            self.cursor = cursor;
        }

        let is_caught_up = !watch.is_catching_up();
        let was_behind = !self.is_caught_up || changes.contains(&Change::Restart);
        let has_caught_up = is_caught_up && was_behind;
        self.is_caught_up = is_caught_up;

        // A new watch needs time to notice that the outage continues.
        let partitions = watch.unavailable_partitions();
        let mut unavailable = None;
        if partitions != self.unavailable && (is_caught_up || !partitions.is_empty()) {
            self.outage = None;
            self.unavailable.clone_from(&partitions);
            unavailable = Some(partitions);
        }

        if changes.is_empty() && unavailable.is_none() && !has_caught_up {
            return Poll::Pending;
        }
        Poll::Ready(Ok(Batch {
            changes,
            ids,
            unavailable,
            has_caught_up,
        }))
    }
}
