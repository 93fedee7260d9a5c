//! Turns watches of tables into server-sent events, for app servers and the console.
//!
//! Invariants:
//! - A stream stays open through failovers. It ends only if its source says so, or if it holds too much memory.
//! - An `unavailable` event names the partitions that the stream lacks, whenever that set changes.

mod cells;
mod mailbox;
mod prefix;
mod shared;

use std::task::{Context, Poll};
use std::time::Duration;

use floe_client::{Change, Error, Message, PartitionIndex, Table, Watch, WatchBuilder};
use floe_web::Event;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _};

pub use self::prefix::watch_prefix;
pub use self::shared::{SharedWatches, Subscription, TopicKey};

/// The shortest time between two events of one key.
const INTERVAL: Duration = Duration::from_millis(100);
const REOPEN_PAUSE: Duration = Duration::from_millis(500);
/// How often idle watches are checked for unavailable partitions. The console has a timer per user, so short ticks
/// would add up.
const REST: Duration = Duration::from_secs(1);
/// A topic that takes longer than an election to open is reported as unavailable.
const OPENING_MAX: Duration = Duration::from_secs(4);
/// The partition that stands for a topic whose partitions are unknown. Clients take an empty list for a recovery.
pub(crate) const WHOLE_TOPIC: PartitionIndex = PartitionIndex(0);
/// Changes that are ready together are decoded together, up to this size.
const BATCH_BYTES: usize = 128 << 10;
/// The memory of a change and its event, apart from the key and the value.
const CHANGE_BYTES: usize = 256;

/// What a stream sends next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Any event but `end`.
    Event(Event),
    /// The last event. The stream must not be polled again.
    End(Event),
}

/// The updates of one stream.
pub type Updates = BoxStream<'static, Update>;

/// A watched topic, and the form of its events.
pub trait Source: Send + Sync {
    /// Opens the topic. Retriable errors are retried.
    fn open(&self) -> BoxFuture<'_, Result<Table, Error>>;

    /// Begins to describe a watch.
    fn watch(&self, table: &Table) -> WatchBuilder {
        table.watch()
    }

    /// Whether large groups of keys are read less often. They should be if each key is looked up in every partition.
    fn slows_large_groups(&self) -> bool {
        true
    }

    /// One event for each change.
    fn events<'a>(&'a self, changes: &'a [Change]) -> BoxFuture<'a, Vec<Event>>;

    /// The event that names the unavailable partitions.
    fn unavailable(&self, partitions: &[PartitionIndex]) -> Event;

    /// The event for a topic that takes long to open.
    fn slow_to_open(&self) -> Option<Event> {
        None
    }

    /// The event that follows the current records of a prefix.
    fn caught_up(&self) -> Option<Event> {
        None
    }

    /// The update for an error that has ended a watch. Unless it ends the streams, the topic is opened again.
    fn failure(&self, error: Error) -> Update;
}

/// The records among `changes`, in order.
#[must_use]
pub fn records_of(changes: &[Change]) -> Vec<Message> {
    let record_of = |change: &Change| match change {
        Change::Record(message) => Some(message.clone()),
        _ => None,
    };
    changes.iter().filter_map(record_of).collect()
}

async fn open_with_retries(source: &dyn Source) -> Result<Table, Error> {
    loop {
        match source.open().await {
            Err(error) if error.is_retriable() => tokio::time::sleep(REOPEN_PAUSE).await,
            opened => return opened,
        }
    }
}

/// Takes the changes that are ready, which may be none, and calls `after_change` for each.
fn ready_changes(
    watch: &mut Watch,
    context: &mut Context<'_>,
    mut after_change: impl FnMut(&Watch),
) -> Result<Vec<Change>, Error> {
    let mut changes = Vec::new();
    let mut size_bytes = 0;

    while size_bytes < BATCH_BYTES
        && let Poll::Ready(Some(outcome)) = watch.poll_next_unpin(context)
    {
        let change = match outcome {
            Ok(change) => change,
            Err(error) if error.is_retriable() => {
                tracing::warn!(%error, "event streams continue without a partition");
                continue;
            }
            Err(error) => return Err(error),
        };

        size_bytes += CHANGE_BYTES;
        if let Change::Record(message) = &change {
            size_bytes += message.key.as_deref().unwrap_or_default().len();
            size_bytes += message.value.as_deref().unwrap_or_default().len();
        }
        changes.push(change);
        after_change(watch);
    }

    Ok(changes)
}
