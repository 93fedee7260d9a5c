//! Holds a producer's requests while its coordinator verifies the first write of a transaction (KIP-890).
//!
//! Without verification, a delayed batch could open a transaction after its marker, and nothing would ever end it.
//!
//! Invariants:
//! - The requests of one producer reach the sequencer in the order of their arrival. Other producers are not delayed.
//! - A producer has one task for as long as it has parked requests, and only that task releases them.
//! - A response of the coordinator applies only to the request that caused the call. For a later request it may be out
//!   of date.
//! - A request is parked for at most [`PARKED_MAX`], plus the allowance for slow disks. Its memory counts against the
//!   produce budget, which bounds the queues.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, ProducerId, ProducerIdentity, TopicIdPartition, TransactionError};
use futures::future::BoxFuture;

use super::Partition;
use super::append::HeldRequest;
use super::sequencer::{Sequencer, Verification};

/// This exceeds the time for which a coordinator waits until the producer's previous transaction is complete.
pub(crate) const PARKED_MAX: Duration = Duration::from_secs(2);

type Verified = Result<Verification, TransactionError>;

/// Asks the coordinator of a request's transactional id whether a producer may write to a partition.
pub(crate) type Verifier =
    Arc<dyn Fn(TopicIdPartition, ProducerIdentity) -> BoxFuture<'static, Verified> + Send + Sync>;

/// A request that waits for its own verification, or behind an earlier request of its producer.
pub(super) struct ParkedRequest {
    request: HeldRequest,
    deadline: Duration,
}

/// A call to a coordinator.
struct Call {
    verifier: Verifier,
    producer: ProducerIdentity,
    leader_epoch: LeaderEpoch,
    deadline: Duration,
}

impl Partition {
    /// Passes a request to the sequencer, unless it has to wait for a verification.
    pub(super) fn sequence_or_park(
        self: &Arc<Self>,
        sequencer: &mut Sequencer,
        request: HeldRequest,
    ) {
        if request.verifier.is_none() {
            return self.release(sequencer, request, Verification::Impossible);
        }
        let Some(id) = producer_of(&request).map(|producer| producer.producer_id) else {
            return self.release(sequencer, request, Verification::Skipped);
        };
        let deadline = self.env.clock.now() + PARKED_MAX;
        let parked = ParkedRequest { request, deadline };
        if let Some(queue) = sequencer.parked.get_mut(&id) {
            return queue.push_back(parked);
        }
        let Some(call) = self.call_for(sequencer, &parked) else {
            return self.release(sequencer, parked.request, Verification::Skipped);
        };
        sequencer.parked.insert(id, VecDeque::from([parked]));
        let verify_all = Arc::clone(self).verify_all(call);
        // The join handle is not needed, because the node's task tracker joins the task.
        drop(
            self.env
                .spawn
                .unboxed_task(self.tasks.track_future(verify_all)),
        );
    }

    /// The call that must precede the request, or `None` if the sequencer can accept or refuse it at once.
    fn call_for(&self, sequencer: &mut Sequencer, parked: &ParkedRequest) -> Option<Call> {
        let leader_epoch = self.enter(sequencer).ok()?;
        let state = self.state.lock();
        let mut identities = parked.request.batches.iter().filter_map(|one| one.identity);
        if !identities.any(|identity| sequencer.needs_verification(&identity, &state)) {
            return None;
        }
        Some(Call {
            verifier: parked.request.verifier.clone()?,
            producer: producer_of(&parked.request)?,
            leader_epoch,
            deadline: parked.deadline,
        })
    }

    async fn verify_all(self: Arc<Self>, first: Call) {
        let (id, mut next) = (first.producer.producer_id, Some(first));
        while let Some(call) = next {
            let verification = self.verify(call).await.unwrap_or_else(Verification::Failed);
            next = self.release_parked(id, verification);
        }
    }

    async fn verify(&self, call: Call) -> Verified {
        let (mut role, epoch) = (self.raft.watch_role(), Some(call.leader_epoch));
        let deposed =
            async move { drop(role.wait_for(|role| role.serving_epoch() != epoch).await) };
        let now = self.env.clock.now();
        let left = call.deadline.saturating_sub(now);
        let overdue = now.saturating_sub(call.deadline);
        let verifying = (call.verifier)(self.key, call.producer);
        let never = std::future::pending::<()>();
        let expired = floe_raft::patient_timeout(
            left,
            || self.raft.disk_patience().saturating_sub(overdue),
            never,
        );
        tokio::select! {
            biased;
            () = deposed => Err(TransactionError::CoordinatorUnavailable),
            _ = expired => Err(TransactionError::CoordinatorUnavailable),
            verified = verifying => verified,
        }
    }

    /// Releases the producer's first request with its verification, and then the requests that need none. Returns the
    /// call for the first request that stays parked.
    fn release_parked(
        self: &Arc<Self>,
        id: ProducerId,
        verification: Verification,
    ) -> Option<Call> {
        let mut sequencer = self.sequencer.lock();
        let mut queue = sequencer.parked.remove(&id)?;
        self.release(&mut sequencer, queue.pop_front()?.request, verification);
        loop {
            if let Some(call) = self.call_for(&mut sequencer, queue.front()?) {
                sequencer.parked.insert(id, queue);
                return Some(call);
            }
            let request = queue.pop_front()?.request;
            self.release(&mut sequencer, request, Verification::Skipped);
        }
    }
}

/// The producer of the request's transactional batches. Validation ensures that they all have the same one.
fn producer_of(request: &HeldRequest) -> Option<ProducerIdentity> {
    let mut identities = request.batches.iter().filter_map(|batch| batch.identity);
    identities.find_map(|identity| identity.transactional_producer())
}
