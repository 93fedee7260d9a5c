//! Searches a topic's records in bounded steps, backwards from the end or forwards from a position.
//!
//! Each partition is read in small offset ranges. The search always continues in the partitions that could still hold
//! a record closer in time to the start position than the records found so far. Each step therefore returns records
//! in timestamp order across partitions.
//!
//! Invariant: the records of one partition stay in offset order, whatever their timestamps are. Otherwise one offset
//! per partition could not separate a page from the next one.

mod filter;
mod partitioners;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use floe_admin::conditions::Verdict;
use floe_client::{
    Error, ErrorKind, Header, Message, Offset, PartitionIndex, PieceReader, TopicName,
    TopicPartition,
};
use floe_env::Env;
use floe_model::ordering::{CollectMap as _, OrderBy as _};
use futures::StreamExt as _;

pub(crate) use self::filter::{Filter, Misdated};
pub(crate) use self::partitioners::default_partitions;
use crate::cursor::Cursor;
use crate::decoding::Decoding;

/// The maximum number of concurrent searches.
pub(crate) const AT_ONCE: usize = 2;
/// A search runs in steps that each return one page of results. These are the byte and time limits of one step.
const STEP_BYTES: usize = 32 << 20;
const STEP_TIME: Duration = Duration::from_secs(1);
/// A step, and the read of one range, ends early once its matches take this much memory. Compressed records can be a
/// thousand times larger than what was read.
const FOUND_BYTES_MAX: usize = 32 << 20;
/// The target size of one offset range that a search reads from a partition. The size is small because scanning the
/// range blocks producers that are served by the same thread.
const RANGE_BYTES: usize = 128 << 10;
/// How many records a backward search reads from a partition at first: `FIRST_RANGE` without a filter, and
/// `FIRST_RANGE_OF_SEARCH` with a filter.
const FIRST_RANGE: i64 = 16;
const FIRST_RANGE_OF_SEARCH: i64 = 100;
const RANGE_MAX: i64 = 100_000;
/// How many partitions are read concurrently: `PARTITIONS_AT_ONCE` without a filter, and
/// `PARTITIONS_AT_ONCE_OF_SEARCH` with a filter.
const PARTITIONS_AT_ONCE: usize = 16;
const PARTITIONS_AT_ONCE_OF_SEARCH: usize = 1;
/// A search sleeps for the time that it spent reading multiplied by this factor, to leave CPU time for producers and
/// consumers.
const REST: u32 = 9;
/// The timeout for one read from a partition.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Which way to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Backwards,
    Forwards,
}

/// The range of a partition that has not been scanned yet.
#[derive(Clone, Copy, Debug)]
struct ScanRange {
    partition: PartitionIndex,
    /// The boundary of the scanned part: the first unread offset going forwards, or the lowest read offset
    /// going backwards.
    next: Offset,
    /// Where it is over.
    stop: Offset,
    /// The timestamp of the last scanned record.
    reached_ms: Option<i64>,
    /// How many records the next read of this partition covers when the search runs backwards.
    length: i64,
}

impl ScanRange {
    fn is_over(&self, direction: Direction) -> bool {
        match direction {
            Direction::Backwards => self.next <= self.stop,
            Direction::Forwards => self.next >= self.stop,
        }
    }
}

/// A record that passed the filter.
struct Match {
    /// The record's timestamp, or that of another record of its partition if the timestamps are out of order.
    sort_ms: i64,
    message: Message,
}

/// The result of reading one offset range.
struct ScanResult {
    range: ScanRange,
    found: VecDeque<Message>,
    /// The memory of `found`.
    found_bytes: usize,
    records: u64,
    unreadable: u64,
    bytes: usize,
}

impl ScanResult {
    fn new(range: ScanRange) -> Self {
        Self {
            range,
            found: VecDeque::new(),
            found_bytes: 0,
            records: 0,
            unreadable: 0,
            bytes: 0,
        }
    }

    fn add(&mut self, verdict: Verdict, message: Message) {
        match verdict {
            Verdict::Match => {
                self.found_bytes += memory_bytes(&message);
                self.found.push_back(detached(message));
            }
            Verdict::Mismatch => {}
            Verdict::Unreadable => self.unreadable += 1,
        }
    }

    /// Drops the oldest matches that exceed [`FOUND_BYTES_MAX`], but keeps one. Returns the offset after the dropped ones.
    fn drop_oldest(&mut self) -> Option<Offset> {
        let mut end = None;
        while self.found_bytes > FOUND_BYTES_MAX
            && self.found.len() > 1
            && let Some(oldest) = self.found.pop_front()
        {
            self.found_bytes -= memory_bytes(&oldest);
            end = Some(oldest.offset + 1);
        }
        end
    }
}

/// The progress of one step.
struct Step {
    ranges: BTreeMap<PartitionIndex, ScanRange>,
    found: Vec<Match>,
    /// The memory of `found`.
    found_bytes: usize,
    /// The number and the size of the records that were looked at.
    records: u64,
    bytes: usize,
    unreadable: u64,
    deadline: Duration,
}

impl Step {
    fn add(&mut self, scanned: ScanResult) {
        self.found
            .extend(scanned.found.into_iter().map(|message| Match {
                sort_ms: message.timestamp_ms,
                message,
            }));
        self.found_bytes += scanned.found_bytes;
        self.records += scanned.records;
        self.unreadable += scanned.unreadable;
        self.bytes += scanned.bytes;
        self.ranges.insert(scanned.range.partition, scanned.range);
    }
}

/// What one step found.
pub(crate) struct SearchPage {
    /// The matching records, closest to the start position first.
    pub(crate) messages: Vec<Message>,
    /// The offsets at which the next page of the search starts, or `None` if the search is complete.
    pub(crate) next: Option<Cursor>,
    /// Records looked at.
    pub(crate) records: u64,
    /// Those among them whose fields could not be compared.
    pub(crate) unreadable: u64,
    /// The timestamp up to which all partitions have been scanned.
    pub(crate) reached_ms: Option<i64>,
}

/// One search, or one step of it.
pub(crate) struct Search<'a> {
    pub(crate) pieces: &'a PieceReader,
    pub(crate) env: &'a Env,
    pub(crate) topic: &'a TopicName,
    pub(crate) filter: &'a Filter,
    pub(crate) decoding: &'a Decoding,
    pub(crate) direction: Direction,
    pub(crate) limit: usize,
}

impl Search<'_> {
    /// Runs one step of the search, which reads until `limit` records are found, all records are scanned, or the byte
    /// or time limit is reached. `places` holds the start and stop offset of each partition.
    pub(crate) async fn step(
        &self,
        places: impl IntoIterator<Item = (PartitionIndex, Offset, Offset)>,
    ) -> Result<SearchPage, Error> {
        let length = if self.filter.is_empty() {
            FIRST_RANGE.max(i64::try_from(self.limit).unwrap_or(FIRST_RANGE))
        } else {
            FIRST_RANGE_OF_SEARCH
        };
        let range = |(partition, next, stop)| ScanRange {
            partition,
            next,
            stop,
            reached_ms: None,
            length,
        };
        let mut step = Step {
            ranges: places
                .into_iter()
                .map(|place| (place.0, range(place)))
                .collect_map(),
            found: Vec::new(),
            found_bytes: 0,
            records: 0,
            bytes: 0,
            unreadable: 0,
            deadline: self.env.clock.now() + STEP_TIME,
        };

        loop {
            let mut due = self.due(&mut step);
            let is_spent = step.bytes >= STEP_BYTES
                || step.found_bytes >= FOUND_BYTES_MAX
                || self.env.clock.now() >= step.deadline;
            // Stop at a limit only after at least one record has been read, so that every step of the search makes progress.
            if due.is_empty() || (is_spent && step.records > 0) {
                return Ok(self.finish(step));
            }

            while !due.is_empty() && step.found_bytes < FOUND_BYTES_MAX {
                self.read_due(&mut step, &mut due).await?;
                if step.found_bytes >= FOUND_BYTES_MAX {
                    self.drop_surplus(&mut step);
                }
            }
        }
    }

    /// The partitions that could still hold a record for the page.
    fn due(&self, step: &mut Step) -> BTreeSet<PartitionIndex> {
        self.sort(&mut step.found);
        let worst = step.found.get(self.limit.saturating_sub(1));
        let worst = worst.map(|worst| worst.sort_ms);

        let is_due = |range: &&ScanRange| {
            let is_closer = match (worst, range.reached_ms) {
                (Some(worst), Some(reached)) => match self.direction {
                    Direction::Backwards => reached > worst,
                    Direction::Forwards => reached < worst,
                },
                _ => true,
            };
            !range.is_over(self.direction) && is_closer
        };
        let due = step.ranges.values().filter(is_due);
        due.map(|range| range.partition).collect()
    }

    /// Reads one range of each partition in `due` and removes it from there, until the matches take too much memory.
    async fn read_due(
        &self,
        step: &mut Step,
        due: &mut BTreeSet<PartitionIndex>,
    ) -> Result<(), Error> {
        let is_search = !self.filter.is_empty();
        let at_once = if is_search {
            PARTITIONS_AT_ONCE_OF_SEARCH
        } else {
            PARTITIONS_AT_ONCE
        };
        let ranges: Vec<_> = due.iter().map(|partition| step.ranges[partition]).collect();
        let reading = ranges.into_iter().map(|range| self.read(range));
        let mut reading = futures::stream::iter(reading).buffer_unordered(at_once);

        let mut begun = self.env.clock.now();
        while step.found_bytes < FOUND_BYTES_MAX
            && let Some(scanned) = reading.next().await
        {
            let scanned = scanned?;
            due.remove(&scanned.range.partition);
            step.add(scanned);

            if is_search {
                let now = self.env.clock.now();
                let rest = now.saturating_sub(begun) * REST;
                tokio::time::sleep(rest.min(step.deadline.saturating_sub(now))).await;
                begun = self.env.clock.now();
            }
        }
        Ok(())
    }

    /// Sorts the matches, closest to the start position first.
    fn sort(&self, found: &mut [Match]) {
        // Visit the records from the far end of the search. None may be sorted behind one that was visited before it.
        found.order_by_key(|one| one.message.offset);
        let closer = match self.direction {
            Direction::Backwards => i64::max,
            Direction::Forwards => {
                found.reverse();
                i64::min
            }
        };
        let mut closest_ms = BTreeMap::new();
        for Match { sort_ms, message } in &mut *found {
            let closest_ms = closest_ms.entry(message.partition).or_insert(*sort_ms);
            *closest_ms = closer(*closest_ms, *sort_ms);
            *sort_ms = *closest_ms;
        }
        found.order_by_key(|one| (one.sort_ms, one.message.offset, one.message.partition));
        if self.direction == Direction::Backwards {
            found.reverse();
        }
    }

    /// Drops the matches that the page cannot hold, and rewinds their ranges so that a later read finds them again.
    fn drop_surplus(&self, step: &mut Step) {
        self.sort(&mut step.found);

        for Match { message, .. } in step.found.split_off(self.limit.min(step.found.len())) {
            step.found_bytes -= memory_bytes(&message);
            if let Some(range) = step.ranges.get_mut(&message.partition) {
                range.next = match self.direction {
                    Direction::Backwards => range.next.max(message.offset + 1),
                    Direction::Forwards => range.next.min(message.offset),
                };
            }
        }
    }

    /// Builds the page of results.
    fn finish(&self, mut step: Step) -> SearchPage {
        let is_open = |range: &&ScanRange| !range.is_over(self.direction);
        let reached = step.ranges.values().filter(is_open);
        let reached = reached.filter_map(|range| range.reached_ms);
        let reached_ms = match self.direction {
            Direction::Backwards => reached.max(),
            Direction::Forwards => reached.min(),
        };

        self.drop_surplus(&mut step);
        let open = step.ranges.values().filter(is_open);
        let open = open
            .map(|range| (range.partition, range.next))
            .collect_map();
        SearchPage {
            messages: step.found.into_iter().map(|one| one.message).collect(),
            next: (!open.is_empty()).then_some(Cursor(open)),
            records: step.records,
            unreadable: step.unreadable,
            reached_ms,
        }
    }

    async fn read(&self, mut range: ScanRange) -> Result<ScanResult, Error> {
        let (begin, end) = match self.direction {
            Direction::Backwards => {
                let begin = Offset((range.next.0 - range.length).max(range.stop.0));
                (begin, range.next)
            }
            Direction::Forwards => (range.next, range.stop),
        };
        let place = TopicPartition {
            topic: self.topic.clone(),
            partition: range.partition,
        };
        let mut scanned = ScanResult::new(range);
        let mut next = begin;
        let mut unread_end = begin;
        while next < end {
            let piece = self.pieces.read(&place, next, RANGE_BYTES, READ_TIMEOUT);
            let piece = match piece.await {
                Ok(piece) => piece,
                Err(error) if error.kind() == ErrorKind::OutOfRange => {
                    let start = self.first_remaining(&place, end).await?;
                    if start <= next {
                        return Err(error);
                    }
                    next = start;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if piece.next_offset <= next {
                break;
            }
            next = piece.next_offset;
            let decoded = match self.filter.reads_content() {
                true => self.decoding.all(&piece.messages).await,
                false => vec![Default::default(); piece.messages.len()],
            };
            for (message, decoded) in piece.messages.into_iter().zip(decoded) {
                if message.offset >= end {
                    break;
                }
                scanned.records += 1;
                scanned.bytes += size_bytes(&message);
                let reached = range.reached_ms.get_or_insert(message.timestamp_ms);
                *reached = match self.direction {
                    Direction::Backwards => message.timestamp_ms.min(*reached),
                    Direction::Forwards => message.timestamp_ms.max(*reached),
                };
                scanned.add(self.filter.judge(&message, &decoded), message);
            }
            if self.direction == Direction::Forwards {
                break;
            }
            unread_end = scanned.drop_oldest().unwrap_or(unread_end);
        }
        range.next = match self.direction {
            Direction::Backwards => unread_end,
            // The read returned nothing, because the records are not readable yet. Skip the range.
            Direction::Forwards if next == begin => end,
            Direction::Forwards => next,
        };
        range.length = match scanned.records {
            // Compaction, transaction markers and aborted records leave gaps, which say nothing about record sizes.
            0 => (2 * range.length).min(RANGE_MAX),
            records => longer(records, scanned.bytes),
        };
        scanned.range = range;
        Ok(scanned)
    }

    /// The first offset below `end` that retention has left, or else `end`.
    async fn first_remaining(&self, place: &TopicPartition, end: Offset) -> Result<Offset, Error> {
        match self.pieces.read(place, end, 1, READ_TIMEOUT).await {
            Ok(piece) => Ok(piece.log_start_offset.min(end)),
            Err(error) if error.kind() == ErrorKind::OutOfRange => Ok(end),
            Err(error) => Err(error),
        }
    }
}

/// Estimates how many records fit into `RANGE_BYTES`, given that the last read returned `records` records in `bytes`
/// bytes.
fn longer(records: u64, bytes: usize) -> i64 {
    let records = i64::try_from(records).unwrap_or(RANGE_MAX).max(1);
    let size_bytes = i64::try_from(bytes).unwrap_or(i64::MAX) / records;
    let fitting = i64::try_from(RANGE_BYTES).unwrap_or(i64::MAX) / size_bytes.max(1);
    fitting.clamp(1, RANGE_MAX)
}

/// Copies the contents, because each match could otherwise keep a whole decompressed batch in memory.
fn detached(mut message: Message) -> Message {
    message.key = message.key.as_deref().map(Bytes::copy_from_slice);
    message.value = message.value.as_deref().map(Bytes::copy_from_slice);
    for header in &mut message.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        header.value = header.value.as_deref().map(Bytes::copy_from_slice);
    }
    message
}

fn memory_bytes(message: &Message) -> usize {
    size_of::<Match>() + message.headers.len() * size_of::<Header>() + size_bytes(message)
}

fn size_bytes(message: &Message) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = message.headers.iter();
    let headers = headers.map(|header| header.key.len() + length(&header.value));
    // The approximate overhead per record.
    const RECORD_BYTES: usize = 12;
    RECORD_BYTES + length(&message.key) + length(&message.value) + headers.sum::<usize>()
}
