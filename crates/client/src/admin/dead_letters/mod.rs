//! Reads a queue's dead-letter topic, and redrives its records.
//!
//! The position of the last redrive is stored as the offsets of the consumer group `QUEUE.redrive`.

mod letter;
mod originals;
mod position;
mod redrive;
mod reopening;

use std::collections::VecDeque;
use std::ops::Range;

use floe_model::{GroupName, Offset, TopicPartition};
use floe_rpc::{PartitionKey, QueueDescription};

pub use self::letter::DeadLetter;
pub use self::redrive::{Redrive, RedriveCounts, RedriveRequest, RedriveStep};
use super::Admin;
use crate::{Error, ErrorKind, PieceReader, Start};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const READ_BYTES: usize = 1 << 20;
/// A leader reopens at most this many records in one request.
const BATCH_LETTERS_MAX: usize = 1_000;

/// Why the dead letters of a queue cannot be read. Each text is the queue's name.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeadLetterError {
    /// The queue discards the records that it gives up.
    #[error("queue '{0}' has no dead-letter topic")]
    NoTopic(String),
    /// The client may not describe the queue's settings.
    #[error("finding the dead-letter topic requires DescribeConfigs on group '{0}'")]
    SettingsHidden(String),
    /// Another queue has the name of the group that stores the position.
    #[error("the queue '{0}.redrive' has the name under which a redrive stores its position")]
    PositionTaken(String),
    /// A request has failed.
    #[error(transparent)]
    Client(#[from] Error),
}

/// A request for the dead letters of a queue. Returned by [`Admin::dead_letters`].
#[derive(Debug)]
#[must_use]
pub struct DeadLettersRequest {
    admin: Admin,
    queue: String,
    includes_redriven: bool,
}

/// Offsets in one partition of a dead-letter topic.
#[derive(Clone)]
struct Span {
    target: TopicPartition,
    key: PartitionKey,
    offsets: Range<Offset>,
    log_start: Offset,
    /// The pass of a redrive, unless it is a dry run or a node runs an older release.
    pass: Option<u64>,
}

/// The dead letters of one queue that a single read has returned, and the offsets that it has covered.
struct LetterBatch {
    span: Span,
    letters: Vec<DeadLetter>,
}

/// The dead letters that a queue had when they were opened, oldest first within each partition.
pub struct DeadLetters {
    admin: Admin,
    queue: QueueDescription,
    reader: PieceReader,
    unread: Vec<Span>,
    buffered: VecDeque<DeadLetter>,
}

fn position_group(queue: &str) -> String {
    format!("{queue}{}", GroupName::REDRIVE_SUFFIX)
}

impl Admin {
    /// Returns a request for the dead letters of a queue that have not been redriven.
    pub fn dead_letters(&self, queue: impl Into<String>) -> DeadLettersRequest {
        DeadLettersRequest {
            admin: self.clone(),
            queue: queue.into(),
            includes_redriven: false,
        }
    }

    /// Counts the offsets of the dead-letter `topic` that no redrive of `queue` has passed. It reads no records, so it
    /// includes the letters of other queues that share the topic.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `TimedOut`. `InvalidInput` if access is denied.
    pub async fn pending_dead_letters(&self, queue: &str, topic: &str) -> Result<u64, Error> {
        let spans = Box::pin(self.spans_after(Some(queue), topic)).await?;
        let length = |it: &Span| u64::try_from(it.offsets.end - it.offsets.start).unwrap_or(0);
        Ok(spans.iter().map(length).sum())
    }

    /// The offsets of a dead-letter topic after the position of `queue`, or all of them.
    async fn spans_after(&self, queue: Option<&str>, topic: &str) -> Result<Vec<Span>, Error> {
        let info = self.describe_topic(topic).await?;
        let stored = match queue {
            Some(queue) => match self.group_offsets(position_group(queue)).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                stored => stored?,
            },
            None => Vec::new(),
        };
        let starts = self.offsets(topic, Start::Start).await?;

        let mut spans = Vec::new();
        for (partition, end) in self.last_stable_offsets(topic).await? {
            let key = PartitionKey {
                topic_id: info.topic_id,
                partition,
            };
            let position = stored.iter().find(|it| it.key == key).map(|it| it.offset);
            let log_start = starts.get(&partition).copied().flatten();
            let log_start = log_start.unwrap_or(Offset::ZERO);
            let start = position.unwrap_or(log_start).max(log_start);

            spans.push(Span {
                target: TopicPartition {
                    topic: info.name.clone(),
                    partition,
                },
                key,
                offsets: start..end.unwrap_or(start),
                log_start,
                pass: None,
            });
        }
        Ok(spans)
    }
}

impl DeadLettersRequest {
    /// Also returns the dead letters that have been redriven.
    pub fn including_redriven(mut self) -> Self {
        self.includes_redriven = true;
        self
    }

    /// Finds the dead letters. This method is cancel safe.
    ///
    /// # Errors
    /// See [`DeadLetterError`].
    pub async fn open(self) -> Result<DeadLetters, DeadLetterError> {
        let admin = self.admin;
        let queue = admin.describe_queue(&self.queue).await?;

        let Some(topic) = queue
            .settings
            .iter()
            .find(|it| it.name == DEAD_LETTER_TOPIC)
        else {
            return Err(DeadLetterError::SettingsHidden(self.queue));
        };
        if topic.value.is_empty() {
            return Err(DeadLetterError::NoTopic(self.queue));
        }

        let after = (!self.includes_redriven).then_some(self.queue.as_str());
        let unread = Box::pin(admin.spans_after(after, &topic.value)).await?;
        Ok(DeadLetters {
            reader: admin.client.pieces(),
            admin,
            queue,
            unread,
            buffered: VecDeque::new(),
        })
    }
}

impl DeadLetters {
    /// Returns the next dead letter. This method is cancel safe.
    ///
    /// # Errors
    /// `NotFound`, `Corrupt`, `Unavailable`. `OutOfRange` if retention has overtaken the reading.
    pub async fn try_next(&mut self) -> Result<Option<DeadLetter>, Error> {
        self.admin.client.yield_if_busy().await;

        while self.buffered.is_empty()
            && let Some(batch) = self.next_batch().await?
        {
            self.buffered = batch.letters.into();
        }
        Ok(self.buffered.pop_front())
    }

    async fn next_batch(&mut self) -> Result<Option<LetterBatch>, Error> {
        let Some(unread) = self.unread.iter_mut().find(|it| !it.offsets.is_empty()) else {
            return Ok(None);
        };

        let start = unread.offsets.start;
        let reading = self
            .reader
            .read(&unread.target, start, READ_BYTES, self.admin.timeout);
        let piece = Box::pin(reading).await?;

        let first_omitted = piece.messages.get(BATCH_LETTERS_MAX);
        let end = first_omitted.map_or(piece.next_offset, |it| it.offset);
        let end = end.min(unread.offsets.end);
        unread.offsets.start = end;

        let messages = piece.messages.into_iter().filter(|it| it.offset < end);
        let letters = messages.filter_map(|it| DeadLetter::of(self.queue.group.as_str(), it));
        Ok(Some(LetterBatch {
            span: Span {
                offsets: start..end,
                ..unread.clone()
            },
            letters: letters.collect(),
        }))
    }
}
