//! Serves Produce: validates record batches, appends them to their partitions and returns their offsets.
//!
//! A request first waits until it fits into its connection's window and the node's memory budget (`admit_produce`). Then
//! `start_produce` validates and queues its batches, and the result is awaited separately.
//!
//! Invariants:
//! - A connection starts no request before `start_produce` has returned for the previous one, so its requests are appended
//!   in the order in which they were sent.
//! - The batches of a request are queued together after its last await, so a cancelled start writes nothing.
//! - Once they are queued, the request's timeout limits only a wait for other replicas.
//!
//! Futures for rare cases are boxed, because they would enlarge the future of every request.

mod budgets;
mod growth;
mod metrics;
mod scheduling;
mod schema_ids;
pub(crate) mod transactions;
mod validation;
mod work;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use floe_metadata::State;
use floe_model::{Acks, LeaderEpoch, Offset};
use floe_record::BatchHeader;
use floe_rpc::{FrameBudget, PartitionKey, ReadGate, WaitTarget};
use futures::FutureExt as _;

use self::metrics::Counters;
use self::scheduling::{Part, PartValidation, RequestValidation, Scheduler};
use self::schema_ids::SchemaRules;
use self::transactions::ProduceTransaction;
use self::validation::BatchValidator;
use crate::core::byte_budget::ByteBudget;
use crate::core::locating::Location;
use crate::core::{Core, Feature};
use crate::error::{Error, RetryCause, timed_out};
use crate::features::transactions::Transactions;
use crate::partition::{
    BatchIdentity, JournalProgress, NodeLoad, Partition, PendingAppend, ProduceMemory,
    ProducerAccount, Verifier,
};
use crate::report::budget::BudgetUsage;
use crate::report::gauges::Scrape;

/// The upper limit on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// Longer timeouts do not lengthen the wait for a connection's window.
const WINDOW_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The offset that is reported when the real one is not known, as with acks=0.
const NO_OFFSET: Offset = Offset(-1);

/// The state that all produce requests of a node share.
pub(crate) struct Producing {
    core: Arc<Core>,
    transactions: Arc<Transactions>,
    /// Limits the memory of produce requests in progress. A request counts against the limit from its arrival until its
    /// last batch has succeeded or failed, even if the client disconnects earlier.
    budget: ByteBudget,
    /// If the node's memory is bounded, limits the native requests that are being read or are waiting for `budget` too.
    frames: Option<FrameBudget>,
    scheduler: Scheduler,
    pub(crate) load: Arc<NodeLoad>,
    pub(crate) metrics: Counters,
}

impl Producing {
    pub(crate) fn new(core: &Arc<Core>, transactions: &Arc<Transactions>) -> Arc<Self> {
        let config = &core.config;
        // A frame counts until its request is answered, so this budget covers the admitted requests and half as many more.
        let frames = if config.memory.total_bytes().is_some() {
            Some(FrameBudget::new(config.produce_bytes_max / 2 * 3))
        } else {
            None
        };

        Arc::new(Self {
            core: Arc::clone(core),
            transactions: Arc::clone(transactions),
            budget: ByteBudget::new(config.produce_bytes_max),
            frames,
            scheduler: Scheduler::new(core.env.spawn.cores(), config.produce_bytes_max),
            load: node_load(core),
            metrics: Counters::default(),
        })
    }

    /// Creates the gate that controls reading from a new native connection.
    pub(crate) fn read_gate(&self) -> ReadGate {
        match &self.frames {
            Some(frames) => ReadGate::within(frames.clone()),
            None => ReadGate::default(),
        }
    }
}

impl Feature for Producing {
    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::all(&self.core).into()
    }
}

/// A request to append record batches to partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Produce {
    /// Which replicas must have the batches before the response is sent.
    pub acks: Acks,
    /// How long to wait for memory, for validation and for other replicas. 0 selects the upper limit.
    pub timeout_ms: u32,
    /// The batches, by partition.
    pub parts: Vec<ProducePart>,
    /// The transaction, without which transactional batches are refused.
    pub transaction: Option<ProduceTransaction>,
}

/// The batches of a [`Produce`] request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePart {
    /// The partition.
    pub key: PartitionKey,
    /// Record batches in Kafka's v2 format, in the order in which they are appended.
    pub batches: Vec<Bytes>,
}

/// The result of one [`ProducePart`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartReply {
    /// The partition.
    pub key: PartitionKey,
    /// The result for this partition. An error applies to the first batch that failed and to all later batches for the
    /// same partition.
    pub outcome: Result<ProduceReceipt, Error>,
}

/// Where the batches of a [`ProducePart`] were appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceReceipt {
    /// The base offset of each batch. A duplicate batch reports the offset of the original.
    pub base_offsets: Vec<Offset>,
    /// The epoch of the leader that appended the batches.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp that the broker gave the records, if the topic uses `LogAppendTime`.
    pub append_time_ms: Option<i64>,
}

/// The state of one [`ProducePart`] after the request has been started.
enum PendingPart {
    /// The valid batches were passed to the partition.
    Appending {
        append: PendingAppend,
        batch_count: usize,
        /// The error of the first invalid batch. That batch and all later ones were dropped.
        invalid: Option<Error>,
        append_time_ms: Option<i64>,
    },
    Refused(Refusal),
}

/// Why this node accepts no batches for a partition.
enum Refusal {
    /// This node does not lead the partition.
    NotLeader(Error),
    /// A mirror owns the partition, according to this node's metadata.
    Mirrored(Weak<Partition>),
    /// The partition is missing from this node's metadata, which may be stale.
    Unknown,
    /// A record names a schema that this node does not find in the topic's subject, and no controller has answered.
    SchemaUnconfirmed,
}

/// A produce request whose batches are queued at their partitions, unless it has failed as a whole.
pub struct StartedProduce {
    producing: Arc<Producing>,
    parts: Result<Vec<(PartitionKey, PendingPart)>, Error>,
    acks: Acks,
    limit: Duration,
    idle: Duration,
}

impl StartedProduce {
    /// How long the start has waited for a thread or for the controller. Quotas do not count this time.
    #[must_use]
    pub fn idle(&self) -> Duration {
        self.idle
    }

    /// Waits for the results, which are in request order. Each part succeeds or fails on its own.
    ///
    /// # Errors
    /// The node is stopping, or the request timed out before it was validated. Nothing was written.
    pub async fn replies(self) -> Result<Vec<ProducePartReply>, Error> {
        let replies = self
            .producing
            .finish_parts(self.parts?, self.acks, self.limit)
            .await;
        Ok(replies)
    }
}

/// The result of a produce request's wait for space in the node's memory budget.
pub struct ProduceAdmission {
    memory: Result<ProduceMemory, Error>,
    waited: Duration,
    separate_bytes_max: usize,
}

impl ProduceAdmission {
    /// Declares that each batch of up to `size_bytes` has a buffer of its own, and so need not be copied out of its request.
    pub fn set_separate_bytes_max(&mut self, size_bytes: usize) {
        self.separate_bytes_max = size_bytes;
    }
}

impl Producing {
    /// Waits until a produce request of `size_bytes` fits into the node's memory budget, or until the request times
    /// out. During the wait, the caller must not start another request from the same connection.
    ///
    /// The caller may have a separate memory budget for requests. `free_elsewhere_bytes` returns how much of that
    /// budget is free.
    pub(crate) async fn admit_produce(
        &self,
        account: &Arc<ProducerAccount>,
        size_bytes: usize,
        timeout_ms: u32,
        free_elsewhere_bytes: impl Fn() -> usize,
    ) -> ProduceAdmission {
        let budget = &self.budget;
        let free_bytes =
            || (budget.bytes_max() - budget.bytes_in_use()).min(free_elsewhere_bytes());

        let limit = timeout_of(timeout_ms);
        let window_timeout = limit.min(WINDOW_TIMEOUT_MAX);

        let reserving = async {
            account
                .wait_for_window(&*self.core.env.clock, window_timeout)
                .await;
            account.wait_for_own_requests(free_bytes).await;

            let permit = match budget.take(size_bytes) {
                Some(permit) => permit,
                None => Box::pin(budget.wait(size_bytes)).await,
            };
            account.charge(permit, size_bytes, Arc::clone(&self.load))
        };
        let mut reserving = std::pin::pin!(reserving);

        // Most requests fit at once, and need no timer.
        if let Some(memory) = reserving.as_mut().now_or_never() {
            return ProduceAdmission {
                memory: Ok(memory),
                waited: Duration::ZERO,
                separate_bytes_max: 0,
            };
        }

        let began_at = self.core.env.clock.now();
        let memory = Box::pin(tokio::time::timeout(limit, reserving)).await;
        let waited = self.core.env.clock.now().saturating_sub(began_at);
        self.note_produce_wait(waited);

        ProduceAdmission {
            memory: memory.map_err(|_| Error::ProduceBudgetExhausted {
                in_use_bytes: budget.bytes_in_use(),
                limit_bytes: budget.bytes_max(),
            }),
            waited,
            separate_bytes_max: 0,
        }
    }

    /// Counts the time that a produce request has waited for memory, in the node's budget or in the caller's own.
    pub(crate) fn note_produce_wait(&self, waited: Duration) {
        self.metrics.throttled.inc_by(waited.as_secs_f64());
    }

    /// Appends record batches and waits for the results, for callers that have one request at a time.
    pub(crate) async fn produce(
        self: &Arc<Self>,
        request: Produce,
        admission: ProduceAdmission,
    ) -> Result<Vec<ProducePartReply>, Error> {
        let started = self.start_produce(request, admission).await;
        started.replies().await
    }

    /// Validates record batches and queues them at their partitions. Meanwhile, the caller must not start another
    /// request from the same connection.
    pub(crate) async fn start_produce(
        self: &Arc<Self>,
        request: Produce,
        admission: ProduceAdmission,
    ) -> StartedProduce {
        let acks = match request.acks {
            // A transaction could otherwise commit without a batch that its failed leader had acknowledged.
            Acks::Leader if request.transaction.is_some() => Acks::Quorum,
            acks => acks,
        };

        let clock = &self.core.env.clock;
        let deadline =
            clock.now() + timeout_of(request.timeout_ms).saturating_sub(admission.waited);
        // A producer that awaits no result would not send its records again.
        let validation_deadline = if acks == Acks::None {
            Duration::MAX
        } else {
            deadline
        };

        let validated = match self.prepare(request.parts, acks, admission) {
            Ok(validation) => {
                self.scheduler
                    .validate(&self.core, validation, validation_deadline)
                    .await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = &validated {
            self.core.metrics.failed("produce", error);
        }

        let idle = validated
            .as_ref()
            .map_or(Duration::ZERO, |validation| validation.idle);
        let parts =
            validated.map(|validation| self.append_parts(validation.parts, request.transaction));

        // Kafka does not time out the leader's own write, so clients that wait for nothing else send very short timeouts.
        let limit = match acks {
            Acks::Quorum => deadline.saturating_sub(clock.now()),
            Acks::Leader | Acks::None => TIMEOUT_MAX,
        };
        StartedProduce {
            producing: Arc::clone(self),
            idle,
            parts,
            acks,
            limit,
        }
    }

    /// Refuses the parts that this node cannot append, and finds the rules for the others.
    fn prepare(
        &self,
        parts: Vec<ProducePart>,
        acks: Acks,
        admission: ProduceAdmission,
    ) -> Result<RequestValidation, Error> {
        self.core.check_serving()?;
        let separate_bytes_max = admission.separate_bytes_max;
        let memory = admission
            .memory
            .inspect_err(|_| self.remember_refused(&parts))?;

        let state = self.core.metadata.state();
        let now_ms = self.core.clock.wall_ms();
        let request_bytes = size_bytes(&parts);
        let prepare_part = |ProducePart { key, batches }| {
            let partition = self.writable(key, &state, producer_sequences(&batches));
            let validation = partition.map(|partition| {
                let policy = partition.produce_policy(&state);
                let schema_rules = SchemaRules::of(&partition.topic, &policy, state.schemas());
                let mut validator = BatchValidator::new(policy, now_ms, request_bytes);
                validator.schema_rules = schema_rules;
                validator.separate_bytes_max = separate_bytes_max;
                PartValidation::new(validator.within(self.core.config.memory), batches)
            });
            Part { key, validation }
        };

        let parts = parts.into_iter().map(prepare_part).collect();
        Ok(RequestValidation::new(parts, acks, memory))
    }

    /// Keeps later batches of the same producers from overtaking those of a refused request.
    fn remember_refused(&self, parts: &[ProducePart]) {
        for part in parts {
            if let Location::Here(partition) = self.core.locate(part.key) {
                partition.remember_refused(producer_sequences(&part.batches));
            }
        }
    }

    /// Returns the partition if producers may write to it on this node. Otherwise, it remembers `batches` as refused.
    fn writable(
        &self,
        key: PartitionKey,
        state: &State,
        batches: impl Iterator<Item = BatchIdentity>,
    ) -> Result<Arc<Partition>, Refusal> {
        let partition = match self.core.locate(key) {
            Location::Here(partition) => partition,
            Location::Elsewhere(error) => return Err(Refusal::NotLeader(error)),
            Location::Unknown => return Err(Refusal::Unknown),
        };

        if let Err(error) = partition.check_elected() {
            partition.remember_refused(batches);
            return Err(Refusal::NotLeader(error));
        }
        if partition.check_not_mirrored(state).is_err() {
            partition.remember_refused(batches);
            return Err(Refusal::Mirrored(Arc::downgrade(&partition)));
        }
        Ok(partition)
    }

    /// Queues the validated batches at their partitions, and returns the state of each part in request order.
    fn append_parts(
        &self,
        parts: Vec<Part>,
        transaction: Option<ProduceTransaction>,
    ) -> Vec<(PartitionKey, PendingPart)> {
        let state = self.core.metadata.state();
        let verifier = transaction.map(|transaction| self.verifier(transaction));

        let append = |Part { key, validation }| {
            let pending =
                validation.and_then(|part| self.append_part(key, part, &state, verifier.clone()));
            (key, pending.unwrap_or_else(PendingPart::Refused))
        };
        parts.into_iter().map(append).collect()
    }

    /// Appends the batches before the first invalid one.
    fn append_part(
        &self,
        key: PartitionKey,
        mut part: PartValidation,
        state: &State,
        verifier: Option<Verifier>,
    ) -> Result<PendingPart, Refusal> {
        // The partition may have got a new leader or a mirror during a long validation.
        let sequences = part.valid.iter().filter_map(|new| new.identity);
        let partition = self.writable(key, state, sequences)?;

        // The time is read only now, because other connections may have appended during the validation.
        let mut append_time_ms = None;
        if part.validator.stamps_append_time() {
            let now_ms = self.core.clock.wall_ms();
            for new in &mut part.valid {
                new.batch = new.batch.with_append_time(now_ms);
            }
            append_time_ms = Some(now_ms);
        }

        let records = part
            .valid
            .iter()
            .map(|new| u64::from(new.batch.offset_count()));
        self.metrics.produce_records.inc_by(records.sum());
        self.metrics.produce_bytes.inc_by(part.examined_bytes);

        Ok(PendingPart::Appending {
            batch_count: part.valid.len(),
            append: partition.append(part.valid, verifier),
            invalid: part.invalid,
            append_time_ms,
        })
    }

    /// Waits for the result of each part. All parts share the time `limit`.
    async fn finish_parts(
        &self,
        parts: Vec<(PartitionKey, PendingPart)>,
        acks: Acks,
        limit: Duration,
    ) -> Vec<ProducePartReply> {
        let deadline = tokio::time::sleep(limit);
        tokio::pin!(deadline);

        let mut replies = Vec::with_capacity(parts.len());
        for (key, part) in parts {
            let outcome = tokio::select! {
                biased;
                outcome = self.finish_part(key, part, acks) => outcome,
                () = &mut deadline => Err(timed_out(WaitTarget::Majority, limit)),
            };

            if let Err(error) = &outcome {
                self.core.metrics.failed("produce", error);
            }
            replies.push(ProducePartReply { key, outcome });
        }
        replies
    }

    /// Waits until the batches of one part are as durable as `acks` requires, or finds the error for its refusal.
    async fn finish_part(
        &self,
        key: PartitionKey,
        part: PendingPart,
        acks: Acks,
    ) -> Result<ProduceReceipt, Error> {
        match part {
            // With acks=0 the producer does not wait, so only errors that are already known are reported.
            PendingPart::Appending {
                append,
                batch_count,
                invalid: None,
                ..
            } if acks == Acks::None && !append.is_refused() => Ok(ProduceReceipt {
                base_offsets: vec![NO_OFFSET; batch_count],
                leader_epoch: LeaderEpoch(-1),
                append_time_ms: None,
            }),
            PendingPart::Appending {
                append,
                invalid,
                append_time_ms,
                ..
            } => {
                let appended = append.wait().await?;
                if let Some(error) = invalid {
                    return Err(error);
                }

                // A duplicate keeps the timestamp of the original batch, which is not known here.
                let append_time_ms = if appended.has_duplicate {
                    None
                } else {
                    append_time_ms
                };
                Ok(ProduceReceipt {
                    base_offsets: appended.base_offsets,
                    leader_epoch: appended.leader_epoch,
                    append_time_ms,
                })
            }
            PendingPart::Refused(Refusal::NotLeader(error)) => Err(error),
            PendingPart::Refused(Refusal::SchemaUnconfirmed) => {
                Err(Error::Retry(RetryCause::SchemaUnconfirmed))
            }
            // The refusal is final, so it must not rest on metadata that lacks the beginning of a promotion.
            PendingPart::Refused(Refusal::Mirrored(partition)) => {
                let partition = partition
                    .upgrade()
                    .ok_or(Error::Retry(RetryCause::ReplicaClosed))?;
                let state = Box::pin(self.core.confirmed_metadata())
                    .await
                    .map_err(|_| Error::Retry(RetryCause::MirrorUnconfirmed))?;
                partition.check_not_mirrored(&state)?;

                // The mirror has ended, but the batches were dropped, so the client must retry.
                Err(Error::Retry(RetryCause::MirrorChanging))
            }
            PendingPart::Refused(Refusal::Unknown) => {
                Box::pin(self.core.resolve(key)).await?;
                // The partition was missing from the stale local metadata, but does exist. The request's batches for it
                // were dropped, so the client must retry.
                Err(Error::Retry(RetryCause::MetadataBehind))
            }
        }
    }
}

/// Creates the measure of the node's write load, which reads the journal's progress.
fn node_load(core: &Arc<Core>) -> Arc<NodeLoad> {
    // Queued batches hold the reader, and `Core` owns their partitions.
    let core = Arc::downgrade(core);
    NodeLoad::new(move || {
        let Some(core) = core.upgrade() else {
            return JournalProgress::default();
        };

        JournalProgress {
            at: core.env.clock.now(),
            written_bytes: core.journal.written_bytes(),
            large_append_bytes: core.journal.large_append_bytes(),
        }
    })
}

/// Converts a request's timeout. Clients that send 0 have set none, and still expect back pressure and a result.
fn timeout_of(timeout_ms: u32) -> Duration {
    match timeout_ms {
        0 => TIMEOUT_MAX,
        _ => Duration::from_millis(timeout_ms.into()).min(TIMEOUT_MAX),
    }
}

fn size_bytes(parts: &[ProducePart]) -> usize {
    let batches = parts.iter().flat_map(|part| &part.batches);
    batches.map(|batch| batch.len()).sum()
}

/// The producer ids and sequence numbers in the headers of batches that have not been validated.
fn producer_sequences(batches: &[Bytes]) -> impl Iterator<Item = BatchIdentity> {
    batches.iter().filter_map(|batch| {
        let header = BatchHeader::read(batch).ok()?;
        BatchIdentity::of(&header)
    })
}
