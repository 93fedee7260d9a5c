//! Decides which thread validates the batches of a produce request (ADR 86).
//!
//! The request's task validates as much as a small budget allows, which is everything for most requests. The compute
//! threads do the rest in turns, so that neither heartbeats nor other large requests wait for all of it.
//!
//! Invariants:
//! - The batches of a request are validated one at a time and in order.
//! - A request counts against the node's memory budget while a compute thread has it, even if its task was cancelled.
//! - A compute thread holds no partition, so it cannot keep a stopped node's storage open.
//! - A schema id is refused for good only by metadata that the controller has confirmed after the request's arrival.

use std::sync::Arc;
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use floe_model::{Acks, ProducerIdentity, TransactionError};
use floe_rpc::PartitionKey;
use tokio::sync::Semaphore;

use super::growth::{GrowthBudget, RequestMemory};
use super::validation::{BatchValidator, Interruption};
use super::work::{OverBudget, WorkBudget};
use super::{Refusal, producer_sequences};
use crate::core::Core;
use crate::core::locating::Location;
use crate::error::{BatchFault, Error, RecordFault, RetryCause};
use crate::partition::{NewBatch, ProduceMemory};

/// Any task may do this much, which is about the cost of handing a request to another thread and back.
const LIGHT_NS: usize = 100_000;
/// A task that has a permit may do this much before it lets other tasks run.
const STEP_NS: usize = 500_000;
/// These steps cover a request of 1 MiB with small LZ4 batches, which costs more CPU time on a compute thread.
const STEPS_MAX: usize = 8;
const INLINE_PERMITS_PER_CORE: usize = 8;
/// After this much work on a compute thread, a request queues behind the others again. Longer turns double the latency
/// of small requests when all cores are busy.
const TURN_NS: usize = 1_000_000;
/// How long a request, and therefore its connection, waits for the controller to confirm the registry.
const CONFIRM_LIMIT: Duration = Duration::from_secs(1);
/// A request that waits for memory checks at least this often whether the node still serves.
const GROWTH_WAIT_MAX: Duration = Duration::from_secs(10);

/// The batches for one partition. Validation ends at the first invalid one.
pub(super) struct PartValidation {
    pub(super) validator: BatchValidator,
    remaining: vec::IntoIter<Bytes>,
    pub(super) valid: Vec<NewBatch>,
    pub(super) invalid: Option<Error>,
    /// The size of the batches that were examined, as they arrived.
    pub(super) examined_bytes: u64,
    transactional_producer: Option<ProducerIdentity>,
    schema_doubt: SchemaDoubt,
}

/// Whether a batch has named a schema that the local metadata, which may lag, does not allow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaDoubt {
    None,
    /// The validation has stopped before that batch.
    Open,
    /// The validator has confirmed metadata.
    Settled,
}

/// Whether a batch was refused for a schema that is not in the topic's subjects.
fn names_foreign_schema(error: &Error) -> bool {
    let Error::InvalidBatch { fault, .. } = error else {
        return false;
    };
    matches!(
        **fault,
        BatchFault::Records {
            fault: RecordFault::ForeignSchema(..),
            ..
        }
    )
}

impl PartValidation {
    pub(super) fn new(validator: BatchValidator, batches: Vec<Bytes>) -> Self {
        Self {
            validator,
            valid: Vec::with_capacity(batches.len()),
            remaining: batches.into_iter(),
            invalid: None,
            examined_bytes: 0,
            transactional_producer: None,
            schema_doubt: SchemaDoubt::None,
        }
    }

    /// Validates the remaining batches until one is invalid, one needs confirmed metadata or memory, or `work` is
    /// used up.
    fn advance(
        &mut self,
        acks: Acks,
        memory: &mut RequestMemory,
        growth: &GrowthBudget,
        work: &mut WorkBudget,
    ) -> Result<(), OverBudget> {
        while self.invalid.is_none()
            && let Some(sent) = self.remaining.as_slice().first().cloned()
        {
            let size_bytes = sent.len();
            match self.validator.validate_within(self.valid.len(), sent, work) {
                Ok((batch, identity)) => {
                    if !memory.grow(growth, batch.size_bytes().saturating_sub(size_bytes)) {
                        return Err(OverBudget);
                    }
                    self.accept(NewBatch {
                        batch,
                        identity,
                        acks,
                        admitted: Arc::clone(&memory.admitted),
                    });
                }
                Err(Interruption::Invalid(error))
                    if self.schema_doubt == SchemaDoubt::None && names_foreign_schema(&error) =>
                {
                    self.schema_doubt = SchemaDoubt::Open;
                    return Ok(());
                }
                Err(Interruption::Invalid(error)) => self.invalid = Some(error),
                Err(Interruption::OverBudget) => return Err(OverBudget),
            }

            self.examined_bytes += size_bytes as u64;
            self.remaining.next();
        }
        Ok(())
    }

    fn accept(&mut self, new: NewBatch) {
        // One verification covers the whole part, so it must not mix transactions.
        if let Some(producer) = new
            .identity
            .and_then(|identity| identity.transactional_producer())
        {
            let first_producer = *self.transactional_producer.get_or_insert(producer);
            if producer != first_producer {
                self.invalid = Some(TransactionError::InvalidState.into());
                return;
            }
        }

        self.valid.push(new);
    }
}

/// One part of a request, before it is appended.
pub(super) struct Part {
    pub(super) key: PartitionKey,
    pub(super) validation: Result<PartValidation, Refusal>,
}

impl Part {
    fn has_schema_doubt(&self) -> bool {
        self.validation
            .as_ref()
            .is_ok_and(|validation| validation.schema_doubt == SchemaDoubt::Open)
    }

    /// Refuses the batches that are not validated yet with a retriable error.
    fn defer_remaining(&mut self, core: &Core) {
        let Ok(validation) = &mut self.validation else {
            return;
        };

        validation.invalid = Some(Error::Retry(RetryCause::ProduceMemoryFull));
        if let Location::Here(partition) = core.locate(self.key) {
            partition.remember_refused(producer_sequences(validation.remaining.as_slice()));
        }
    }

    /// Keeps later batches of the same producers from overtaking these.
    fn remember_refused(&self, core: &Core) {
        if let Ok(validation) = &self.validation
            && let Location::Here(partition) = core.locate(self.key)
        {
            let validated = validation.valid.iter().filter_map(|new| new.identity);
            let remaining = producer_sequences(validation.remaining.as_slice());
            partition.remember_refused(validated.chain(remaining));
        }
    }
}

/// The next batch of a request to validate.
#[derive(PartialEq, Eq)]
struct Position {
    part: usize,
    batch: usize,
}

/// A request whose validation can stop between two batches and continue on another thread.
pub(super) struct RequestValidation {
    pub(super) parts: Vec<Part>,
    /// How long the request has waited for a thread or for the controller.
    pub(super) idle: Duration,
    finished_parts: usize,
    acks: Acks,
    memory: RequestMemory,
}

impl RequestValidation {
    pub(super) fn new(parts: Vec<Part>, acks: Acks, memory: ProduceMemory) -> Self {
        Self {
            parts,
            idle: Duration::ZERO,
            finished_parts: 0,
            acks,
            memory: RequestMemory::new(memory),
        }
    }

    fn position(&self) -> Position {
        let current = self.parts.get(self.finished_parts);
        let validation = current.and_then(|part| part.validation.as_ref().ok());

        Position {
            part: self.finished_parts,
            batch: validation.map_or(0, |part| part.valid.len()),
        }
    }

    /// Lets the parts that doubt a schema continue with confirmed metadata. All requests of a node share the round trips
    /// to the controller, whose rate is limited.
    async fn settle_schema_doubts(&mut self, core: &Core) {
        let asked_at = core.env.clock.now();
        let confirmed = core.confirmer.confirm(CONFIRM_LIMIT).await;
        self.idle += core.env.clock.now().saturating_sub(asked_at);

        for part in self.parts.iter_mut().filter(|part| part.has_schema_doubt()) {
            if let Ok(state) = &confirmed
                && let Ok(validation) = &mut part.validation
                && let Some(rules) = &mut validation.validator.schema_rules
            {
                rules.schemas = Arc::clone(state.schemas());
                validation.schema_doubt = SchemaDoubt::Settled;
            } else {
                part.remember_refused(core);
                part.validation = Err(Refusal::SchemaUnconfirmed);
            }
        }

        // Visit all parts again. Those that are complete have nothing left to validate.
        self.finished_parts = 0;
    }

    /// Waits for the memory that the next batch needs. If the request has all that it can get, the client must send the
    /// rest of the current part again.
    async fn wait_for_memory(&mut self, core: &Core, growth: &GrowthBudget, deadline: Duration) {
        let began_at = core.env.clock.now();
        let limit = deadline.saturating_sub(began_at).min(GROWTH_WAIT_MAX);
        let waited = tokio::time::timeout(limit, self.memory.wait(growth)).await;
        self.idle += core.env.clock.now().saturating_sub(began_at);

        if waited == Ok(false) {
            self.parts[self.finished_parts].defer_remaining(core);
        }
    }

    fn is_finished(&self) -> bool {
        self.finished_parts == self.parts.len()
    }

    /// Validates the unfinished parts in order, until `work` is used up.
    fn advance(&mut self, growth: &GrowthBudget, work: &mut WorkBudget) {
        for part in &mut self.parts[self.finished_parts..] {
            if let Ok(validation) = &mut part.validation
                && validation
                    .advance(self.acks, &mut self.memory, growth, work)
                    .is_err()
            {
                return;
            }
            self.finished_parts += 1;
        }
    }
}

/// Shares a node's threads among the requests that need validation.
pub(super) struct Scheduler {
    /// A task that has done more than light work keeps its permit until the other ready tasks have run. That bounds their
    /// delay, however many connections and pipelined requests there are.
    inline_permits: Semaphore,
    growth: Arc<GrowthBudget>,
}

impl Scheduler {
    pub(super) fn new(cores: usize, growth_bytes_max: usize) -> Self {
        Self {
            inline_permits: Semaphore::new(INLINE_PERMITS_PER_CORE * cores),
            growth: Arc::new(GrowthBudget::new(growth_bytes_max)),
        }
    }

    /// Completes the validation of `request`. Fails if the node is stopping, or at `deadline`, because the client
    /// then sends the request again.
    pub(super) async fn validate(
        &self,
        core: &Core,
        mut request: RequestValidation,
        deadline: Duration,
    ) -> Result<RequestValidation, Error> {
        self.validate_inline(core, &mut request).await;

        while !request.is_finished() || request.parts.iter().any(Part::has_schema_doubt) {
            core.check_serving()?;
            if core.env.clock.now() >= deadline {
                for part in &request.parts {
                    part.remember_refused(core);
                }
                return Err(Error::Timeout);
            }

            if request.is_finished() {
                Box::pin(request.settle_schema_doubts(core)).await;
                self.validate_inline(core, &mut request).await;
            } else if request.memory.is_lacking() {
                Box::pin(request.wait_for_memory(core, &self.growth, deadline)).await;
            } else {
                request = Box::pin(take_turn(core, Arc::clone(&self.growth), request)).await?;
            }
        }
        Ok(request)
    }

    /// Validates in short steps, until they are used up or a batch is too large for one.
    async fn validate_inline(&self, core: &Core, request: &mut RequestValidation) {
        let Ok(_permit) = self.inline_permits.try_acquire() else {
            request.advance(&self.growth, &mut WorkBudget::strict(LIGHT_NS));
            return;
        };

        for _ in 0..STEPS_MAX {
            let before = request.position();
            let mut work = WorkBudget::strict(STEP_NS);
            request.advance(&self.growth, &mut work);

            if work.spent_ns() > LIGHT_NS {
                let yielded_at = core.env.clock.now();
                tokio::task::yield_now().await;
                request.idle += core.env.clock.now().saturating_sub(yielded_at);
            }
            if request.is_finished() || request.memory.is_lacking() || request.position() == before
            {
                return;
            }
        }
    }
}

/// Continues the validation for one turn on a compute thread.
async fn take_turn(
    core: &Core,
    growth: Arc<GrowthBudget>,
    mut request: RequestValidation,
) -> Result<RequestValidation, Error> {
    let clock = Arc::clone(&core.env.clock);
    let queued_at = clock.now();

    let turn = core.env.spawn.compute(move || {
        request.idle += clock.now().saturating_sub(queued_at);
        request.advance(&growth, &mut WorkBudget::whole_batches(TURN_NS));
        request
    });
    turn.await.map_err(|_| Error::ShuttingDown)
}
