//! Streams a prefix, with a watch of its own.
//!
//! Invariant: the next changes are taken only when the connection has taken the previous ones, so little waits for a
//! slow client.

use std::task::{Context, Poll};

use bytes::Bytes;
use floe_client::{Change, Error, PartitionIndex, Watch, WatchCursor};
use futures::stream::{self, StreamExt as _};

use super::{INTERVAL, Source, Update, Updates, open_with_retries, ready_changes};

/// A longer cursor would not fit into the headers of the request that resumes the stream.
const ID_BYTES_MAX: usize = 8 << 10;

/// Returns the updates of a prefix since `cursor`. An event has an id if the cursor has moved.
#[must_use = "streams do nothing unless polled"]
pub fn watch_prefix(source: Box<dyn Source>, prefix: Bytes, cursor: WatchCursor) -> Updates {
    let opening = async move {
        let table = match open_with_retries(&*source).await {
            Ok(table) => table,
            Err(error) => return stream::iter([Update::End(source.end(error))]).boxed(),
        };

        let builder = source.watch(&table).prefix(prefix).interval(INTERVAL);
        let watch = PrefixWatch {
            watch: builder.resume(cursor.clone()).start(),
            source,
            sent_cursor: cursor,
            sent_unavailable: Vec::new(),
        };
        watch.into_updates()
    };

    stream::once(opening).flatten().boxed()
}

struct PrefixWatch {
    source: Box<dyn Source>,
    watch: Watch,
    sent_cursor: WatchCursor,
    sent_unavailable: Vec<PartitionIndex>,
}

struct Batch {
    changes: Vec<Change>,
    ids: Vec<Option<String>>,
}

impl PrefixWatch {
    fn into_updates(self) -> Updates {
        let batches = stream::unfold(self, |mut watch| async move {
            let updates = watch.next_updates().await;
            Some((stream::iter(updates), watch))
        });
        batches.flatten().boxed()
    }

    async fn next_updates(&mut self) -> Vec<Update> {
        let batch = std::future::poll_fn(|context| self.poll_batch(context)).await;
        let batch = match batch {
            Ok(batch) => batch,
            Err(error) => return vec![Update::End(self.source.end(error))],
        };

        let mut updates = Vec::new();
        let partitions = self.watch.unavailable_partitions();
        if partitions != self.sent_unavailable {
            updates.push(Update::Event(self.source.unavailable(&partitions)));
            self.sent_unavailable = partitions;
        }

        let events = self.source.events(&batch.changes).await;
        for (event, id) in events.into_iter().zip(batch.ids) {
            updates.push(Update::Event(match id {
                Some(id) if id.len() <= ID_BYTES_MAX => event.identified(&id),
                Some(_) => event.identified(""),
                None => event,
            }));
        }
        updates
    }

    fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Result<Batch, Error>> {
        let mut ids = Vec::new();
        let changes = ready_changes(&mut self.watch, context, |watch| {
            if *watch.cursor() == self.sent_cursor {
                ids.push(None);
            } else {
                self.sent_cursor.clone_from(watch.cursor());
                ids.push(Some(self.sent_cursor.to_string()));
            }
        })?;

        if changes.is_empty() && self.watch.unavailable_partitions() == self.sent_unavailable {
            return Poll::Pending;
        }
        Poll::Ready(Ok(Batch { changes, ids }))
    }
}
