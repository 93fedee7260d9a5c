//! Replays the complete logs of the transactional topics, including markers and aborted batches.
//!
//! It checks these invariants, without using the broker's own state:
//! - A partition has at most one marker for each transaction, and the numbers of a producer's markers increase.
//! - The markers of a transaction have the same outcome in all partitions.
//! - No leader reported a last stable offset below the one that the log implies for its high watermark.
//! - Every transaction has a marker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_model::{Offset, TransactionMarker, TransactionOutcome};
use floe_record::read_marker;

use super::fetched::{Fetched, Isolation, fetch};
use super::router::Router;
use super::{Place, key_of};

const READ_BYTES: i32 = 1 << 20;

/// What the leaders have reported, and what the logs that were replayed so far contain.
#[derive(Default)]
pub struct Replay {
    /// The partition, high watermark and last stable offset of every response.
    reported: BTreeSet<(Place, Offset, Offset)>,
    /// The outcome of each transaction, by producer id and number.
    outcomes: BTreeMap<(i64, u64), TransactionOutcome>,
}

impl Replay {
    /// Notes the offsets in a response, and returns whether they are new.
    pub fn note(&mut self, place: Place, fetched: &Fetched) -> bool {
        self.reported.insert((place, fetched.high, fetched.stable))
    }

    /// Replays one partition up to the end of `checked`. Returns `None` if it cannot be read. A recovery may have
    /// lost or added markers before the start of `checked`.
    pub async fn check(
        &mut self,
        router: &mut Router<'_>,
        place: Place,
        checked: Range<Offset>,
    ) -> Option<()> {
        let (book, key) = (router.book, key_of(place));
        // The first offset of the open transaction, and the number of the last marker, of each producer.
        let mut open: BTreeMap<i64, Offset> = BTreeMap::new();
        let mut ended: BTreeMap<i64, u64> = BTreeMap::new();
        let mut position = Offset::ZERO;
        while position < checked.end {
            let fetched =
                fetch(router, place, position, Isolation::Uncommitted, READ_BYTES).await?;
            position = Some(fetched.next_offset()).filter(|next| *next > position)?;
            for batch in &fetched.batches {
                let (producer, offset) = (batch.header().producer_id.0, batch.base_offset());
                if let Some(marker) = read_marker(batch) {
                    open.remove(&producer);
                    if checked.contains(&offset)
                        && let Err(wrong) =
                            self.add_marker(&marker, ended.entry(producer).or_default())
                    {
                        book.trouble(format!("the marker at {key}@{offset} {wrong}"));
                    }
                } else {
                    open.entry(producer).or_insert(offset);
                }
                if offset < checked.start {
                    open.clear();
                }
                let high = batch.next_offset();
                let stable = open.values().min().copied().unwrap_or(high);
                let mut lower = self
                    .reported
                    .range((place, high, Offset(i64::MIN))..(place, high, stable));
                if let Some((_, _, reported)) = lower.next().filter(|_| offset >= checked.start) {
                    book.trouble(format!(
                        "{key} reported the last stable offset {reported} instead of {stable} at the high watermark {high}"
                    ));
                }
            }
        }
        if let Some(first) = open.values().min() {
            book.trouble(format!(
                "the transaction that begins at {key}@{first} has no marker"
            ));
        }
        Some(())
    }

    /// `ended` is the number of the producer's previous marker in the same partition.
    fn add_marker(
        &mut self,
        marker: &TransactionMarker,
        ended: &mut u64,
    ) -> Result<(), &'static str> {
        let number = marker.number.0;
        if std::mem::replace(ended, number) >= number {
            return Err("ends a transaction that had already ended");
        }
        let known = self.outcomes.entry((marker.producer_id.0, number));
        match *known.or_insert(marker.outcome) == marker.outcome {
            true => Ok(()),
            false => Err("has a different outcome than in another partition"),
        }
    }
}
