//! What `floe consume --last N` prints: the newest N of the records that it read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_client::{Error, ErrorKind, Message, Offset, PieceReader, TopicPartition};

/// The size and the timeout of one read that counts records.
const READ_BYTES: usize = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns an offset in `log` from which at least `count` records follow, or the start of `log`. Transaction markers
/// and aborted records have offsets too, so the last `count` offsets may hold fewer records.
pub(super) async fn start_of_last(
    pieces: &PieceReader,
    partition: &TopicPartition,
    log: Range<Offset>,
    count: i64,
) -> Result<Offset, Error> {
    let (mut start, mut missing, mut step) = (log.end, count, count);
    while missing > 0 {
        let earlier = Offset(start.0.saturating_sub(step));
        if earlier <= log.start {
            return Ok(log.start);
        }
        let mut next = earlier;
        while next < start {
            let piece = match pieces.read(partition, next, READ_BYTES, READ_TIMEOUT).await {
                Ok(piece) if piece.next_offset > next => piece,
                Err(error) if error.kind() != ErrorKind::OutOfRange => return Err(error),
                // Retention has deleted these records in the meantime.
                Ok(_) | Err(_) => return Ok(earlier),
            };
            let records = piece.messages.iter().filter(|one| one.offset < start);
            missing -= i64::try_from(records.count()).unwrap_or(missing);
            next = piece.next_offset;
        }
        (start, step) = (earlier, step.saturating_mul(2));
    }
    Ok(start)
}

/// The newest records, ordered by timestamp. Records of one partition keep their offset order even if their
/// timestamps decrease.
pub(super) struct LastRecords {
    count: usize,
    lines: BTreeMap<(i64, TopicPartition, Offset), Vec<u8>>,
    /// The highest record timestamp seen so far in each partition.
    latest_ms: BTreeMap<TopicPartition, i64>,
}

impl LastRecords {
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            lines: BTreeMap::new(),
            latest_ms: BTreeMap::new(),
        }
    }

    /// Adds a record, and drops the oldest one if the limit is exceeded.
    pub(super) fn push(&mut self, message: &Message, line: Vec<u8>) {
        let partition = message.topic_partition();
        let latest_ms = self.latest_ms.entry(partition.clone()).or_insert(i64::MIN);
        *latest_ms = message.timestamp_ms.max(*latest_ms);
        let place = (*latest_ms, partition, message.offset);
        self.lines.insert(place, line);
        if self.lines.len() > self.count {
            self.lines.pop_first();
        }
    }

    /// What is to be printed, oldest first.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Vec<u8>> + use<> {
        std::mem::take(&mut self.lines).into_values()
    }
}
