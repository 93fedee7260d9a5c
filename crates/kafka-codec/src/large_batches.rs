//! Finds the large batches of a Produce request while it arrives, so that each can be read into a buffer of its own.
//!
//! The batches of one request leave the broker's memory at different times. As slices of one frame, they would keep each
//! other allocated, so the broker would have to copy them.
//!
//! Invariants:
//! - With empty batches in the place of the large ones, the frame decodes to the same request or fails as it would have.
//! - The search ends at anything unusual, which is left to the decoder. Its time is linear in the size of the frame.

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::ApiKey;
use crate::messages::ProduceRequest;

/// Each large batch takes its own reads from the socket, which cost more than copying a smaller one.
pub const LARGE_BATCH_BYTES_MIN: usize = 32 << 10;

/// What a [`BatchFinder`] needs next.
#[derive(Debug, PartialEq, Eq)]
pub enum Search {
    /// The frame must first grow by at least this many bytes.
    Incomplete(usize),
    /// A large batch begins in the frame or at its end.
    Found {
        /// The size of the batch.
        size_bytes: usize,
        /// The part of it that lies beyond the frame.
        missing_bytes: usize,
    },
    /// No further batch will be found.
    End,
}

/// The part of the request that comes next.
#[derive(Clone, Copy, Default)]
enum Part {
    #[default]
    Start,
    Topic,
    Partition,
    PartitionEnd,
}

/// Searches a growing frame, without its size prefix.
#[derive(Clone, Copy, Default)]
pub struct BatchFinder {
    at: usize,
    next: Part,
    is_flexible: bool,
    topics_left: usize,
    partitions_left: usize,
    /// The partitions of all topics that precede `at`.
    partition_count: usize,
}

/// A large batch that was read apart from its frame.
#[derive(Debug)]
pub struct SeparateBatch {
    /// The position of its partition among those of all topics of the request.
    pub position: usize,
    /// The partition's `records`.
    pub records: Bytes,
}

impl BatchFinder {
    /// Continues the search. `frame` must begin with the bytes of the previous call. A batch is reported again until it
    /// is [cut out](Self::cut).
    pub fn search(&mut self, frame: &[u8]) -> Search {
        loop {
            let mut advanced = *self;
            match advanced.skip_part(frame) {
                Ok(()) => *self = advanced,
                Err(outcome) => return outcome,
            }
        }
    }

    /// Replaces the batch that was just found with an empty one, and moves the bytes of it that have arrived to `batch`.
    /// `frame` must not extend beyond the batch. Returns the [position](SeparateBatch::position) of its partition.
    pub fn cut(&mut self, frame: &mut BytesMut, batch: &mut BytesMut) -> usize {
        let length_at = self.at + size_of::<i32>();
        let mut after_length = Self {
            at: length_at,
            ..*self
        };
        let size_bytes = after_length.length::<4>(frame).unwrap_or_default();
        let begun = frame.get(after_length.at..).unwrap_or_default();
        debug_assert!(size_bytes >= begun.len().max(LARGE_BATCH_BYTES_MIN));
        batch.put_slice(begun);

        frame.truncate(length_at);
        if self.is_flexible {
            frame.put_u8(1);
        } else {
            frame.put_i32(0);
        }
        self.partition_count
    }

    fn skip_part(&mut self, frame: &[u8]) -> Result<(), Search> {
        match self.next {
            Part::Start => self.skip_start(frame)?,
            Part::Topic => {
                self.topics_left = self.topics_left.checked_sub(1).ok_or(Search::End)?;
                self.skip_string(frame)?;
                self.partitions_left = self.length::<4>(frame)?;
                self.next = Part::Partition;
            }
            Part::Partition if self.partitions_left == 0 => {
                self.skip_tags(frame)?;
                self.next = Part::Topic;
            }
            Part::Partition => {
                let _index = self.array::<4>(frame)?;
                let size_bytes = self.length::<4>(frame)?;
                if size_bytes >= LARGE_BATCH_BYTES_MIN {
                    let missing_bytes = (self.at + size_bytes).saturating_sub(frame.len());
                    return Err(Search::Found {
                        size_bytes,
                        missing_bytes,
                    });
                }
                self.at += size_bytes;
                self.next = Part::PartitionEnd;
            }
            Part::PartitionEnd => {
                self.skip_tags(frame)?;
                self.partitions_left -= 1;
                self.partition_count += 1;
                self.next = Part::Partition;
            }
        }
        Ok(())
    }

    /// Skips the header, and the fields before the first topic.
    fn skip_start(&mut self, frame: &[u8]) -> Result<(), Search> {
        let api_key = i16::from_be_bytes(self.array(frame)?);
        let version = i16::from_be_bytes(self.array(frame)?);
        let versions = ApiKey::Produce.versions();
        if api_key != ApiKey::Produce.number() || !versions.serves(version) {
            return Err(Search::End);
        }

        let _correlation_id = self.array::<4>(frame)?;
        // The client id has the old encoding in every version.
        self.skip_string(frame)?;
        self.is_flexible = versions.is_flexible(version);
        self.skip_tags(frame)?;

        self.skip_string(frame)?;
        let _acks_and_timeout = self.array::<6>(frame)?;
        self.topics_left = self.length::<4>(frame)?;
        self.next = Part::Topic;
        Ok(())
    }

    fn skip_string(&mut self, frame: &[u8]) -> Result<(), Search> {
        let size_bytes = self.length::<2>(frame)?;
        if size_bytes > i16::MAX as usize {
            return Err(Search::End);
        }
        self.at += size_bytes;
        Ok(())
    }

    /// No version of Produce defines tagged fields.
    fn skip_tags(&mut self, frame: &[u8]) -> Result<(), Search> {
        if self.is_flexible && self.array(frame)? != [0] {
            return Err(Search::End);
        }
        Ok(())
    }

    /// Reads a varint or an integer of `N` bytes. Null counts as 0.
    fn length<const N: usize>(&mut self, frame: &[u8]) -> Result<usize, Search> {
        if !self.is_flexible {
            let bytes = self.array::<N>(frame)?;
            let push = |value: usize, byte: &u8| (value << 8) | usize::from(*byte);
            return match bytes[0] {
                ..0x80 => Ok(bytes.iter().fold(0, push)),
                _ if bytes == [0xff; N] => Ok(0),
                _ => Err(Search::End),
            };
        }

        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let [byte] = self.array(frame)?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value.saturating_sub(1));
            }
        }
        Err(Search::End)
    }

    fn array<const N: usize>(&mut self, frame: &[u8]) -> Result<[u8; N], Search> {
        let end = self.at + N;
        let bytes = frame.get(self.at..).and_then(<[u8]>::first_chunk);
        let bytes = bytes.ok_or_else(|| Search::Incomplete(end - frame.len()))?;
        self.at = end;
        Ok(*bytes)
    }
}

impl ProduceRequest {
    /// Puts back the batches that were cut out of the request's frame, and copies the others out of that frame. Each batch
    /// then has a buffer of its own.
    pub fn restore_batches(&mut self, separate: Vec<SeparateBatch>) {
        let mut separate = separate.into_iter().peekable();
        let topics = self.topic_data.iter_mut();
        let partitions = topics.flat_map(|topic| &mut topic.partition_data);

        for (position, partition) in partitions.enumerate() {
            partition.records = match separate.next_if(|batch| batch.position == position) {
                Some(batch) => Some(batch.records),
                None => partition.records.as_deref().map(Bytes::copy_from_slice),
            };
        }
        debug_assert!(separate.next().is_none(), "each batch has a partition");
    }
}
