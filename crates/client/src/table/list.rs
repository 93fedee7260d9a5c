//! Lists the keys of a table that have a value, one page at a time.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use floe_model::PartitionIndex;
use floe_rpc::{KeySelection, Latest, Payload};
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};

use super::{Table, key_of, rank};
use crate::{Error, Message};

/// Selects what a [`Listing`] returns. Returned by [`Table::list`].
#[derive(Debug)]
#[must_use = "call start() to read the records"]
pub struct ListBuilder {
    table: Table,
    prefix: Payload,
    partition: u32,
    after: Option<Payload>,
    remaining: usize,
    /// Whether a key was found in several partitions.
    has_hidden: bool,
}

impl ListBuilder {
    pub(super) fn new(table: Table) -> Self {
        Self {
            table,
            prefix: Payload::default(),
            partition: 0,
            after: None,
            has_hidden: false,
            remaining: usize::MAX,
        }
    }

    /// Lists only the keys that start with `prefix`. The default is all keys.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.prefix = prefix.as_ref().to_vec().into();
        self
    }

    /// Continues an earlier listing whose last record had this partition and key.
    pub fn after(mut self, partition: PartitionIndex, key: impl AsRef<[u8]>) -> Self {
        self.partition = partition.0;
        self.after = Some(key.as_ref().to_vec().into());
        self
    }

    /// Ends the listing after this many records.
    pub fn limit(mut self, records: usize) -> Self {
        self.remaining = records;
        self
    }

    /// Returns the stream of records. Nothing is read until the stream is polled.
    pub fn start(self) -> Listing {
        let pages = stream::try_unfold(self, Self::next_page);
        let messages = pages.map_ok(|page| stream::iter(page.into_iter().map(Ok::<_, Error>)));
        Listing(messages.try_flatten().fuse().boxed())
    }

    async fn next_page(mut self) -> Result<Option<(Vec<Message>, Self)>, Error> {
        let (table, partition) = (&self.table, self.partition);
        if self.remaining == 0 || partition >= table.partition_count {
            return Ok(None);
        }
        let request = Latest {
            after: self.after.take(),
            records_max: match self.has_hidden {
                true => Latest::KEYS_MAX as u32,
                false => self.remaining.min(Latest::KEYS_MAX) as u32,
            },
            ..table.request(partition, KeySelection::Prefix(self.prefix.clone()))
        };
        let page = table.ask(&request).await?;
        let live = page.records.into_iter().filter(|one| one.value.is_some());
        let mut messages: Vec<_> = live.map(|one| table.message(partition, one)).collect();
        // A key is listed only in the partition that has its newest record.
        let rivals = table.rivals_of(&messages).await?;
        messages.retain(|one| {
            rivals
                .get(&key_of(one))
                .is_none_or(|rival| rank(rival) < rank(one))
        });
        // A page can have more records than are wanted, so that a run of hidden ones does not take a request each.
        self.has_hidden |= !rivals.is_empty();
        messages.truncate(self.remaining);
        self.remaining = self.remaining.saturating_sub(messages.len());
        self.after = page.resume_after;
        self.partition += u32::from(self.after.is_none());
        Ok(Some((messages, self)))
    }
}

/// The newest record of each key that has a value, ordered by partition and then by key. The stream ends after an
/// error.
///
/// Each page of up to 1,000 records is linearizable, but the whole listing is not a snapshot. Use a
/// [`Watch`](super::Watch) to get the current records and then all changes.
#[must_use = "streams do nothing unless polled"]
pub struct Listing(BoxStream<'static, Result<Message, Error>>);

impl Listing {
    /// Returns the next record, or `None` at the end. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Message, Error>> {
        self.0.next().await
    }
}

impl Stream for Listing {
    type Item = Result<Message, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing").finish_non_exhaustive()
    }
}
