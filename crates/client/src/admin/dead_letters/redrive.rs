//! Delivers the records of a queue's dead letters again, one batch of letters at a time.
//!
//! Invariants:
//! - The stored position passes a dead letter only after its record has been reopened, republished or skipped.
//! - Reopening can be repeated and republishing cannot, so a batch's copies are produced after its last wait.
//! - A dead letter can only lead to a topic that the queue reads, because anyone with Write on the topic can forge one.
//! - A record is reopened only after it has been compared with its letter.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{ErrorCode, Offset, PartitionIndex, TopicId, TopicName};
use floe_rpc::{PartitionKey, QueueRedriven, RedrivenLetter};

use super::letter::RecordIdentity;
use super::originals::Candidates;
use super::reopening::Reopening;
use super::{DeadLetter, DeadLetterError, DeadLetters, LetterBatch, Span, position_group};
use crate::{Admin, Error, Producer, Record, Start};

/// A redrive remembers this many republished records, in about 10 MB. The letters of one record are usually neighbors.
const REPUBLISHED_MAX: usize = 100_000;

/// A request to redrive the dead letters of a queue. Returned by [`Admin::redrive`].
#[derive(Debug)]
#[must_use]
pub struct RedriveRequest {
    admin: Admin,
    queue: String,
    republishes: bool,
    skips_missing: bool,
    is_dry_run: bool,
}

/// What a redrive has done with the records so far, or would do in a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedriveCounts {
    /// The originals that the queue delivers again.
    pub reopened: u64,
    /// Those that another redrive, or an attempt without a response, had reopened already.
    pub already_reopened: u64,
    /// The copies that were produced to their topics.
    pub republished: u64,
    /// Those of the copies that have become the newest value of their key in a compacted topic.
    pub overwritten: u64,
    /// The records that no longer exist, and were not republished.
    pub skipped: u64,
}

/// The result of [`Redrive::step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedriveStep {
    /// Up to 1,000 letters were handled.
    Advanced,
    /// A partition is at its limit of open records. Take the next step after a pause, in which consumers make room.
    Waiting,
    /// The redrive has stopped before this letter, whose record no longer exists or cannot be recognized.
    Missing(Box<DeadLetter>),
    /// All letters that existed at the start are handled.
    Finished,
}

/// A topic that the queue reads.
struct Source {
    name: TopicName,
    topic_id: TopicId,
    is_compacted: bool,
    starts: BTreeMap<PartitionIndex, Option<Offset>>,
    producer: Option<Producer>,
}

/// What remains to be done for a batch.
struct Work {
    span: Span,
    /// The next one is last.
    reopenings: Vec<Reopening>,
    letters: Vec<DeadLetter>,
    /// The offsets of the letters whose records no longer exist.
    gone: BTreeSet<Offset>,
    /// The letter after the span, if the redrive stops there.
    missing: Option<DeadLetter>,
}

impl Work {
    /// The offset of the first letter that has not been handled.
    fn position(&self) -> Offset {
        let unsent = self.reopenings.iter().flat_map(|it| &it.letters);
        let open = unsent
            .map(|it| it.letter_offset)
            .chain(self.gone.first().copied());
        open.min().unwrap_or(self.span.offsets.end)
    }
}

/// The records that this redrive has reopened, with one bit for each. A failover or a reset can give a record several letters.
#[derive(Default)]
struct HandledRecords(BTreeMap<(PartitionKey, i64), u64>);

impl HandledRecords {
    fn contains(&self, key: PartitionKey, offset: Offset) -> bool {
        let word = self.0.get(&(key, offset.0.div_euclid(64)));
        word.is_some_and(|it| it & (1 << offset.0.rem_euclid(64)) != 0)
    }

    fn insert(&mut self, key: PartitionKey, offset: Offset) {
        let word = self.0.entry((key, offset.0.div_euclid(64))).or_default();
        *word |= 1 << offset.0.rem_euclid(64);
    }
}

/// A redrive in progress. It can be dropped between two steps, and the next one then continues it.
pub struct Redrive {
    request: RedriveRequest,
    letters: DeadLetters,
    sources: BTreeMap<String, Source>,
    leaders_remember: bool,
    handled: HandledRecords,
    republished: BTreeSet<RecordIdentity>,
    /// The batch whose records are being looked up. It outlasts a step that fails or is cancelled.
    unplanned: Option<LetterBatch>,
    work: Option<Work>,
    counts: RedriveCounts,
}

impl Admin {
    /// Returns a request that makes a queue deliver the records of its dead letters again. Other groups are not affected.
    pub fn redrive(&self, queue: impl Into<String>) -> RedriveRequest {
        RedriveRequest {
            admin: self.clone(),
            queue: queue.into(),
            republishes: false,
            skips_missing: false,
            is_dry_run: false,
        }
    }
}

impl RedriveRequest {
    /// Sets whether the copy of a record that no longer exists is produced to its topic, where all groups receive it.
    pub fn republish(mut self, republishes: bool) -> Self {
        self.republishes = republishes;
        self
    }

    /// Sets whether the redrive passes over records that cannot be delivered again, instead of stopping.
    pub fn skip_missing(mut self, skips_missing: bool) -> Self {
        self.skips_missing = skips_missing;
        self
    }

    /// Sets whether the redrive only counts what it would do.
    pub fn dry_run(mut self, is_dry_run: bool) -> Self {
        self.is_dry_run = is_dry_run;
        self
    }

    /// Finds the dead letters. No record is reopened before the first [`Redrive::step`]. This method is cancel safe.
    ///
    /// # Errors
    /// See [`DeadLetterError`].
    pub async fn start(self) -> Result<Redrive, DeadLetterError> {
        let admin = &self.admin;
        let group = position_group(&self.queue);
        if admin.queues().await?.iter().any(|it| it.as_str() == group) {
            return Err(DeadLetterError::PositionTaken(self.queue));
        }

        let mut letters = Box::pin(admin.dead_letters(&self.queue).open()).await?;
        let mut sources = BTreeMap::new();
        for topic in &letters.queue.topics {
            let info = admin.describe_topic(topic.name.as_str()).await?;
            let policy = info.configs.get("cleanup.policy");
            let source = Source {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                is_compacted: policy.is_some_and(|it| it.contains("compact")),
                starts: admin.offsets(topic.name.as_str(), Start::Start).await?,
                producer: None,
            };
            sources.insert(topic.name.to_string(), source);
        }

        if !self.is_dry_run {
            letters.unread.retain(|it| !it.offsets.is_empty());
            for span in &mut letters.unread {
                span.join_pass(admin, &self.queue).await?;
            }
        }

        Ok(Redrive {
            request: self,
            letters,
            sources,
            leaders_remember: true,
            handled: HandledRecords::default(),
            republished: BTreeSet::new(),
            unplanned: None,
            work: None,
            counts: RedriveCounts::default(),
        })
    }
}

impl Redrive {
    /// What has been done so far, also by a step that has failed.
    #[must_use]
    pub fn counts(&self) -> RedriveCounts {
        self.counts
    }

    /// Handles the next letters, and stores the position after them. Cancelling the call can republish a record twice.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `TimedOut`, and those of a producer. `InvalidInput` if access is denied. `Fenced` if
    /// the position was reset meanwhile.
    pub async fn step(&mut self) -> Result<RedriveStep, Error> {
        if self.work.is_none() {
            self.work = Box::pin(self.next_work()).await?;
        }

        let mut outcome = Box::pin(self.reopen()).await;
        if matches!(outcome, Ok(true)) {
            outcome = Box::pin(self.republish()).await.map(|()| true);
        }
        let Some(work) = &mut self.work else {
            return Ok(RedriveStep::Finished);
        };

        let request = &self.request;
        if !request.is_dry_run {
            let position = work.position();
            work.span
                .advance(&request.admin, &request.queue, position)
                .await?;
        }

        if !outcome? {
            return Ok(RedriveStep::Waiting);
        }
        if let Some(letter) = &work.missing {
            return Ok(RedriveStep::Missing(Box::new(letter.clone())));
        }
        self.work = None;
        Ok(RedriveStep::Advanced)
    }

    async fn next_work(&mut self) -> Result<Option<Work>, Error> {
        if self.unplanned.is_none() {
            self.unplanned = self.letters.next_batch().await?;
        }
        let Some(batch) = &self.unplanned else {
            return Ok(None);
        };

        let mut confirmed = BTreeSet::new();
        for candidates in self.candidates(&batch.letters) {
            confirmed.extend(candidates.confirm(&self.request.admin).await?);
        }

        let batch = self.unplanned.take();
        Ok(batch.map(|it| self.plan(it, &confirmed)))
    }

    /// Groups letters by the partitions of their records, and leaves out those whose records are known to be gone.
    fn candidates<'a>(&'a self, letters: &'a [DeadLetter]) -> Vec<Candidates<'a>> {
        let mut by_partition = BTreeMap::new();

        for letter in letters {
            let Some(source) = self.sources.get(&letter.topic) else {
                continue;
            };
            let start = source.starts.get(&letter.partition);
            if start.is_none_or(|start| *start > Some(letter.offset)) {
                continue;
            }

            let key = source.key(letter.partition);
            let candidates = by_partition.entry(key).or_insert_with(|| Candidates {
                topic: &source.name,
                key,
                letters: Vec::new(),
            });
            candidates.letters.push(letter);
        }

        by_partition.into_values().collect()
    }

    /// `confirmed` has the offsets of the letters whose records may be reopened.
    fn plan(&self, batch: LetterBatch, confirmed: &BTreeSet<Offset>) -> Work {
        let mut reopenings = BTreeMap::new();
        let mut work = Work {
            span: batch.span,
            reopenings: Vec::new(),
            letters: Vec::new(),
            gone: BTreeSet::new(),
            missing: None,
        };

        // A leader of an older release can reopen a part of a request that it refuses.
        let sends_singly = work.span.pass.is_none() && !self.request.is_dry_run;

        for letter in batch.letters {
            let letter_offset = letter.message.offset;
            if confirmed.contains(&letter_offset) {
                let source = &self.sources[&letter.topic];
                let key = source.key(letter.partition);
                let request = (sends_singly.then_some(letter_offset), key);
                let reopening = reopenings.entry(request).or_insert_with(|| Reopening {
                    topic: source.name.clone(),
                    key,
                    letters_key: work.span.key,
                    letters: Vec::new(),
                });
                reopening.letters.push(RedrivenLetter {
                    letter_offset,
                    record_offset: letter.offset,
                });
            } else if self.request.skips_missing || self.can_republish(&letter) {
                work.gone.insert(letter_offset);
            } else {
                work.span.offsets.end = letter_offset;
                work.missing = Some(letter);
                break;
            }
            work.letters.push(letter);
        }

        work.reopenings = reopenings.into_values().rev().collect();
        work
    }

    fn can_republish(&self, letter: &DeadLetter) -> bool {
        self.request.republishes
            && self.sources.contains_key(&letter.topic)
            && letter.copy().is_some()
    }

    /// Reopens the originals of the batch. Returns `false` if a partition has no room for them.
    async fn reopen(&mut self) -> Result<bool, Error> {
        let Some(work) = &mut self.work else {
            return Ok(true);
        };
        let admin = &self.request.admin;
        let queue = &self.letters.queue.group;

        while let Some(reopening) = work.reopenings.last_mut() {
            let key = reopening.key;
            reopening
                .letters
                .retain(|it| !self.handled.contains(key, it.record_offset));
            if reopening.letters.is_empty() {
                work.reopenings.pop();
                continue;
            }

            let answer = if self.request.is_dry_run {
                let mut gone = Vec::new();
                if self.sources[reopening.topic.as_str()].is_compacted {
                    gone = reopening.find_gone(admin, &self.letters.reader).await?;
                }
                QueueRedriven::Done { gone, repeated: 0 }
            } else if self.leaders_remember
                && let Some(pass) = work.span.pass
            {
                match reopening.send(admin, queue, pass).await {
                    Err(error)
                        if error.is_unsupported()
                            || error.code() == Some(ErrorCode::UnsupportedVersion) =>
                    {
                        self.leaders_remember = false;
                        continue;
                    }
                    answer => answer?,
                }
            } else {
                reopening.send_offsets(admin, queue).await?
            };

            let QueueRedriven::Done { gone, mut repeated } = answer else {
                return Ok(false);
            };

            // The letters of an earlier redrive come first. A later letter of their record means that it has failed again.
            for letter in &reopening.letters {
                if gone.contains(&letter.record_offset) {
                    work.gone.insert(letter.letter_offset);
                } else if repeated > 0 {
                    repeated -= 1;
                    self.counts.already_reopened += 1;
                } else if !self.handled.contains(key, letter.record_offset) {
                    self.handled.insert(key, letter.record_offset);
                    self.counts.reopened += 1;
                }
            }
            work.reopenings.pop();
        }
        Ok(true)
    }

    /// Republishes or skips the batch's records that are gone. After an error, those that remain begin with the failed one.
    async fn republish(&mut self) -> Result<(), Error> {
        let Some(work) = &mut self.work else {
            return Ok(());
        };

        for letter in &work.letters {
            if !work.gone.contains(&letter.message.offset) {
                continue;
            }

            let identity = letter.identity();
            if identity.is_some_and(|it| self.republished.contains(&it)) {
                work.gone.remove(&letter.message.offset);
                continue;
            }

            if self.request.republishes
                && let Some(source) = self.sources.get_mut(&letter.topic)
                && let Some(copy) = letter.copy()
            {
                if !self.request.is_dry_run {
                    source.produce(&self.request.admin, copy).await?;
                }
                if self.republished.len() == REPUBLISHED_MAX {
                    self.republished.clear();
                }
                self.republished.extend(identity);
                self.counts.republished += 1;
                self.counts.overwritten += u64::from(source.is_compacted);
            } else {
                self.counts.skipped += 1;
            }
            work.gone.remove(&letter.message.offset);
        }
        Ok(())
    }
}

impl Source {
    fn key(&self, partition: PartitionIndex) -> PartitionKey {
        PartitionKey {
            topic_id: self.topic_id,
            partition,
        }
    }

    /// Copies are sent one at a time. If later ones passed a copy that the topic refuses, each redrive would repeat them.
    async fn produce(&mut self, admin: &Admin, copy: Record) -> Result<(), Error> {
        let producer = match &mut self.producer {
            Some(producer) => producer,
            none => {
                let builder = admin.client.producer(self.name.as_str());
                none.insert(builder.linger(std::time::Duration::ZERO).build().await?)
            }
        };

        producer.send(copy).await.map(drop)
    }
}
