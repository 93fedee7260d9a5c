//! Produce: batches in, offsets out.
//!
//! A request first waits for the node's memory. From there to the queue of each partition everything happens
//! without an await, so that requests of one connection that are begun in order are appended in order.

pub(crate) mod producer_ids;
pub(crate) mod validation;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{Acks, LeaderEpoch, Offset};
use floe_record::BatchHeader;
use floe_rpc::{PartitionKey, WaitTarget};
use futures::FutureExt as _;

use crate::Broker;
use crate::broker::Location;
use crate::error::{Error, timed_out};
use crate::partition::{
    BatchIdentity, BatchPosition, NewBatch, OfferAnswer, Partition, ProduceMemory, ProducerAccount,
    RequestOutcome, SequencedBatch,
};
use crate::produce::validation::BatchValidator;

/// Longest wait that a request may ask for.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// Offset that stands for one that is not known.
const NO_OFFSET: Offset = Offset(-1);

/// A request to append record batches to partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Produce {
    /// Which replicas must have the batches before the response is sent.
    pub acks: Acks,
    /// How long to wait for those replicas.
    pub timeout_ms: u32,
    /// The batches, by partition.
    pub parts: Vec<ProducePart>,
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
    /// An error applies to the first batch that failed and to all later batches of the part.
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

/// A part of a request after its batches were offered.
struct PendingPart {
    key: PartitionKey,
    /// Where it was offered, and in which epoch.
    partition: Option<(Arc<Partition>, LeaderEpoch)>,
    batches: usize,
    offering: OfferAnswer,
    /// Why batches were not even offered.
    refusal: Option<PartRefusal>,
    /// The time that the batches got.
    append_time_ms: Option<i64>,
}

enum PartRefusal {
    Final(Error),
    /// Not in this node's metadata, which may be behind.
    Unknown,
}

/// The result of a request's wait for the node's memory.
pub struct ProduceAdmission {
    memory: Result<ProduceMemory, Error>,
    waited: Duration,
}

impl Broker {
    /// Waits until a produce request of `size_bytes` fits the node's memory, at most for its timeout. The caller
    /// must not begin another request of the connection meanwhile. `free_elsewhere_bytes` is what is left of the
    /// caller's own memory for the requests of all connections.
    pub async fn admit_produce(
        &self,
        account: &Arc<ProducerAccount>,
        size_bytes: usize,
        timeout_ms: u32,
        free_elsewhere_bytes: impl Fn() -> usize,
    ) -> ProduceAdmission {
        let room = &self.core.produce.budget;
        let free_bytes = || (room.bytes_max() - room.bytes_in_use()).min(free_elsewhere_bytes());
        let taking = async {
            account.wait_for_own_requests(free_bytes).await;
            let permit = match room.take(size_bytes) {
                Some(permit) => permit,
                None => room.wait(size_bytes).await,
            };
            account.charge(permit, size_bytes)
        };
        let mut taking = std::pin::pin!(taking);
        if let Some(memory) = taking.as_mut().now_or_never() {
            return ProduceAdmission {
                memory: Ok(memory),
                waited: Duration::ZERO,
            };
        }
        // A producer that wants no response often sends no timeout, and is to be slowed down all the same.
        let limit = match timeout_ms {
            0 => TIMEOUT_MAX,
            _ => timeout_of(timeout_ms),
        };
        let begun = self.core.env.clock.now();
        let memory = tokio::time::timeout(limit, taking).await;
        let waited = self.core.env.clock.now().saturating_sub(begun);
        self.core.metrics.throttled.inc_by(waited.as_secs_f64());
        ProduceAdmission {
            memory: memory.map_err(|_| Error::ProduceBudgetExhausted {
                in_use_bytes: room.bytes_in_use(),
                limit_bytes: room.bytes_max(),
            }),
            waited,
        }
    }

    /// Appends record batches. The parts fail or succeed one by one, in request order. The
    /// batches are queued when this returns, before the future is polled.
    ///
    /// # Errors
    /// The whole request was refused; nothing was written.
    pub fn produce(
        &self,
        request: Produce,
        admission: ProduceAdmission,
    ) -> impl Future<Output = Result<Vec<ProducePartReply>, Error>> + Send + 'static + use<> {
        let acks = request.acks;
        let limit = timeout_of(request.timeout_ms).saturating_sub(admission.waited);
        let count = |failure: &Error| self.core.metrics.failed("produce", failure);
        let offered = self.offer_parts(request, admission.memory);
        let offered = offered.inspect_err(count);
        let broker = self.clone();
        async move { Ok(broker.settle_parts(offered?, acks, limit).await) }
    }

    fn offer_parts(
        &self,
        request: Produce,
        memory: Result<ProduceMemory, Error>,
    ) -> Result<Vec<PendingPart>, Error> {
        self.check_serving()?;
        let admitted = memory.map(Arc::new).inspect_err(|_| {
            for part in &request.parts {
                if let Location::Here(partition) = self.locate(part.key) {
                    partition.remember_refused(identities(&part.batches));
                }
            }
        })?;
        let (acks, bytes) = (request.acks, size_bytes(&request.parts));
        let offer = |part| self.offer_part(part, acks, bytes, &admitted);
        Ok(request.parts.into_iter().map(offer).collect())
    }

    async fn settle_parts(
        &self,
        parts: Vec<PendingPart>,
        acks: Acks,
        limit: Duration,
    ) -> Vec<ProducePartReply> {
        let deadline = tokio::time::sleep(limit);
        tokio::pin!(deadline);
        let mut replies = Vec::with_capacity(parts.len());
        for part in parts {
            let key = part.key;
            let outcome = tokio::select! {
                biased;
                outcome = self.settle_part(part, acks) => outcome,
                () = &mut deadline => Err(timed_out(WaitTarget::Majority, limit)),
            };
            if let Err(error) = &outcome {
                self.core.metrics.failed("produce", error);
            }
            replies.push(ProducePartReply { key, outcome });
        }
        replies
    }

    fn offer_part(
        &self,
        part: ProducePart,
        acks: Acks,
        request_bytes: usize,
        admitted: &Arc<ProduceMemory>,
    ) -> PendingPart {
        let (key, batches) = (part.key, part.batches.len());
        let nowhere = |refusal| PendingPart {
            key,
            partition: None,
            batches,
            offering: OfferAnswer::Judged(RequestOutcome::default()),
            refusal: Some(refusal),
            append_time_ms: None,
        };
        match self.locate(key) {
            Location::Here(partition) => {
                let epoch = partition.role().epoch;
                let intake = self.intake(&partition, request_bytes);
                let append_time_ms = intake.append_time_ms();
                let (offering, refusal) =
                    self.offer_batches(&partition, &intake, part.batches, acks, admitted);
                PendingPart {
                    key,
                    partition: Some((partition, epoch)),
                    batches,
                    offering,
                    refusal,
                    append_time_ms,
                }
            }
            Location::Elsewhere(failure) => nowhere(PartRefusal::Final(failure)),
            Location::Unknown => nowhere(PartRefusal::Unknown),
        }
    }

    fn offer_batches(
        &self,
        partition: &Arc<Partition>,
        intake: &BatchValidator,
        batches: Vec<Bytes>,
        acks: Acks,
        admitted: &Arc<ProduceMemory>,
    ) -> (OfferAnswer, Option<PartRefusal>) {
        if let Err(failure) = partition.check_elected() {
            partition.remember_refused(identities(&batches));
            let nothing = OfferAnswer::Judged(RequestOutcome::default());
            return (nothing, Some(PartRefusal::Final(failure)));
        }
        let (mut offers, mut records, mut bytes) = (Vec::with_capacity(batches.len()), 0, 0);
        let mut invalid = None;
        for (place, batch) in batches.into_iter().enumerate() {
            bytes += batch.len() as u64;
            match intake.take(place, batch) {
                Ok((batch, identity)) => {
                    records += u64::from(batch.offset_count());
                    let admitted = Arc::clone(admitted);
                    offers.push(NewBatch {
                        batch,
                        identity,
                        acks,
                        admitted,
                    });
                }
                Err(failure) => {
                    invalid = Some(PartRefusal::Final(failure));
                    break;
                }
            }
        }
        self.core.metrics.produce_records.inc_by(records);
        self.core.metrics.produce_bytes.inc_by(bytes);
        (partition.offer(offers), invalid)
    }

    fn intake(&self, partition: &Partition, request_bytes: usize) -> BatchValidator {
        let now_ms = self.core.clock.wall_ms();
        let rules = partition.produce_policy(&self.core.metadata.state());
        BatchValidator::new(rules, now_ms, request_bytes)
    }

    async fn settle_part(&self, part: PendingPart, acks: Acks) -> Result<ProduceReceipt, Error> {
        let nobody_waits = acks == Acks::None;
        let judged = match part.offering {
            OfferAnswer::Judged(judged) => judged,
            OfferAnswer::Early(_) if nobody_waits && part.refusal.is_none() => {
                RequestOutcome::default()
            }
            OfferAnswer::Early(judged) => judged.await.unwrap_or_else(|_| RequestOutcome {
                refusal: Some(Error::Timeout),
                ..RequestOutcome::default()
            }),
        };
        let refusal = judged.refusal.map(PartRefusal::Final).or(part.refusal);
        // Nobody waits for what was queued, but a refusal is known already.
        if nobody_waits && refusal.is_none() {
            let base_offsets = vec![NO_OFFSET; part.batches];
            return Ok(ProduceReceipt {
                base_offsets,
                leader_epoch: LeaderEpoch(-1),
                append_time_ms: None,
            });
        }
        let mut base_offsets = Vec::with_capacity(judged.offered.len());
        let mut leader_epoch = LeaderEpoch(-1);
        let mut append_time_ms = part.append_time_ms;
        for offered in judged.offered {
            let BatchPosition { base_offset, epoch } = match offered {
                SequencedBatch::Duplicate(placed) => {
                    // A repeated batch keeps the time that it got when it was first sent.
                    append_time_ms = None;
                    placed
                }
                // Dropped without an answer only when the node stops.
                SequencedBatch::Pending(answer) => {
                    answer.await.unwrap_or_else(|_| Err(Error::Timeout))?
                }
            };
            base_offsets.push(base_offset);
            leader_epoch = epoch;
        }
        match refusal {
            None => Ok(ProduceReceipt {
                base_offsets,
                leader_epoch,
                append_time_ms,
            }),
            Some(PartRefusal::Final(failure)) => Err(confirm(part.partition, failure).await),
            // If the partition is known by now, the client must retry: the batches were not kept.
            Some(PartRefusal::Unknown) => Err(match self.resolve(part.key).await {
                Ok(_) => Error::NotLeader(None),
                Err(failure) => failure,
            }),
        }
    }
}

fn timeout_of(timeout_ms: u32) -> Duration {
    Duration::from_millis(timeout_ms.into()).min(TIMEOUT_MAX)
}

fn size_bytes(parts: &[ProducePart]) -> usize {
    let batches = parts.iter().flat_map(|part| &part.batches);
    batches.map(|batch| batch.len()).sum()
}

/// Who sent these batches, as far as they say and before they are checked.
fn identities(batches: &[Bytes]) -> impl Iterator<Item = BatchIdentity> {
    batches
        .iter()
        .filter_map(|batch| BatchIdentity::of(&BatchHeader::read(batch).ok()?))
}

/// A verdict about a producer's sequence stands only if this node led when it was made: a leader
/// that was replaced unnoticed does not know what its successor appended, and a producer that
/// believed it would send under a new identity what is in the log already.
async fn confirm(partition: Option<(Arc<Partition>, LeaderEpoch)>, failure: Error) -> Error {
    let judged = matches!(failure, Error::OutOfOrderSequence | Error::ProducerFenced);
    match partition {
        Some((partition, epoch)) if judged && !partition.leads_for_certain(epoch).await => {
            Error::NotLeader(None)
        }
        Some(_) | None => failure,
    }
}
