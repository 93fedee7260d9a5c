//! Appends the batches of one produce request to a partition, and waits for their outcome.
//!
//! A newly elected leader cannot serve until it has applied an entry of its own term, which takes one round of
//! replication. Requests that arrive earlier are held here. Refusing them would not help, because the client
//! would only retry on the same node after a pause.
//!
//! Invariants:
//! - Requests reach the [`Sequencer`] in the order of their arrival, except that a request that is parked for its
//!   transaction coordinator can be overtaken by those of other producers.
//! - A sequence error is reported only after a majority has confirmed that this replica still leads.
//! - Once a closing is in the log, no leader accepts a batch before its own metadata shows that the topic has reopened.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, Offset, TransactionError};
use floe_raft::RoleState;
use tokio::sync::oneshot;

use super::sequencer::{NewBatch, SequencedBatch, Sequencer, Verification};
use super::{Control, Partition, Verifier};
use crate::error::{Error, RetryCause};

/// The batches of one request on their way into the log of a partition.
pub(crate) struct PendingAppend {
    partition: Arc<Partition>,
    /// The replica's leader epoch when the request arrived.
    epoch: LeaderEpoch,
    stage: Stage,
}

enum Stage {
    /// The request may have to wait for the new leader to be ready, or for a transaction coordinator. The channel
    /// delivers the result, and closes without a result only when the node stops.
    Held(oneshot::Receiver<Sequenced>),
    Sequenced(Sequenced),
}

/// The result of checking the producer sequence numbers of a request: the batches that were accepted, and the error for
/// the first refused batch, if any.
struct Sequenced {
    accepted: Vec<SequencedBatch>,
    refusal: Option<Error>,
}

/// Where the batches of a request are in the log.
pub(crate) struct Appended {
    pub(crate) base_offsets: Vec<Offset>,
    /// The epoch in which the last batch was appended; -1 if there were no batches.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether one of the batches was a retry of a batch that the log already had.
    pub(crate) has_duplicate: bool,
}

/// A request whose result is delivered through a channel, because it may not be checked at once.
pub(super) struct HeldRequest {
    pub(super) batches: Vec<NewBatch>,
    /// `None` if the request has no transactional id.
    pub(super) verifier: Option<Verifier>,
    sequenced: oneshot::Sender<Sequenced>,
}

impl PendingAppend {
    /// Whether one of the request's batches is already known to have been refused.
    pub(crate) fn is_refused(&self) -> bool {
        matches!(&self.stage, Stage::Sequenced(sequenced) if sequenced.refusal.is_some())
    }

    /// Waits until every accepted batch is as durable as its `acks` setting requires.
    pub(crate) async fn wait(self) -> Result<Appended, Error> {
        let Sequenced { accepted, refusal } = match self.stage {
            Stage::Sequenced(sequenced) => sequenced,
            Stage::Held(sequenced) => sequenced.await.map_err(|_| Error::Timeout)?,
        };

        let mut appended = Appended {
            base_offsets: Vec::with_capacity(accepted.len()),
            leader_epoch: LeaderEpoch(-1),
            has_duplicate: false,
        };
        for batch in accepted {
            let position = match batch {
                SequencedBatch::Duplicate(position) => {
                    appended.has_duplicate = true;
                    position
                }
                // The sender is dropped without a result only when the node stops.
                SequencedBatch::Pending(answer) => answer.await.map_err(|_| Error::Timeout)??,
            };
            appended.base_offsets.push(position.base_offset);
            appended.leader_epoch = position.epoch;
        }

        let Some(refusal) = refusal else {
            return Ok(appended);
        };

        // Report a sequence error only after confirming that this node still leads. A deposed leader does not know what
        // the new leader has appended. A wrong sequence error would make the producer resend, under a new producer
        // identity, records that are already in the log.
        let is_sequence_error = matches!(
            refusal,
            Error::OutOfOrderSequence
                | Error::ProducerFenced
                | Error::Transaction(TransactionError::InvalidState)
        );
        if is_sequence_error && !Box::pin(self.partition.is_confirmed_leader(self.epoch)).await {
            return Err(Error::Retry(RetryCause::LeadershipUnconfirmed));
        }
        Err(refusal)
    }
}

impl Partition {
    /// Checks and queues the batches of one request, up to the first one that is refused. This function does
    /// not await, so batches enter the log in the order of the calls.
    pub(crate) fn append(
        self: &Arc<Self>,
        batches: Vec<NewBatch>,
        verifier: Option<Verifier>,
    ) -> PendingAppend {
        let epoch = self.role().epoch;
        let mut sequencer = self.sequencer.lock();

        // A request is early if it arrives before a new leader is ready. Those that were early go first.
        let is_early = self.role().state == (RoleState::Leader { ready: false });
        if !is_early {
            self.sequence_early(&mut sequencer);
        }

        let stage = if is_early || verifier.is_some() {
            let (sequenced, receiver) = oneshot::channel();
            let request = HeldRequest {
                batches,
                verifier,
                sequenced,
            };
            if is_early {
                self.hold_until_ready(&mut sequencer, request);
            } else {
                self.sequence_or_park(&mut sequencer, request);
            }
            Stage::Held(receiver)
        } else {
            Stage::Sequenced(self.sequence(&mut sequencer, batches, Verification::Impossible))
        };

        PendingAppend {
            partition: Arc::clone(self),
            epoch,
            stage,
        }
    }

    /// Holds a request until the new leader is ready. The first such request starts the task that releases them all.
    fn hold_until_ready(self: &Arc<Self>, sequencer: &mut Sequencer, request: HeldRequest) {
        sequencer.early.push_back(request);
        if sequencer.early.len() > 1 {
            return;
        }

        let partition = Arc::clone(self);
        let release = async move {
            let mut role = partition.raft.watch_role();
            let ready = role.wait_for(|role| role.state != RoleState::Leader { ready: false });
            // If the wait times out, the leader is still not ready, and the held requests are refused below.
            drop(tokio::time::timeout(partition.early_limit, ready).await);

            let mut sequencer = partition.sequencer.lock();
            partition.sequence_early(&mut sequencer);
        };
        drop(self.env.spawn.task(self.tasks.track_future(release)));
    }

    /// Passes on the requests that arrived before the leader was ready, in the order of their arrival.
    fn sequence_early(self: &Arc<Self>, sequencer: &mut Sequencer) {
        for request in std::mem::take(&mut sequencer.early) {
            self.sequence_or_park(sequencer, request);
        }
    }

    /// Checks and queues the batches of a held request, and delivers the result.
    pub(super) fn release(
        self: &Arc<Self>,
        sequencer: &mut Sequencer,
        request: HeldRequest,
        verification: Verification,
    ) {
        let sequenced = self.sequence(sequencer, request.batches, verification);
        // The caller may have stopped waiting.
        drop(request.sequenced.send(sequenced));
    }

    /// Prepares the sequencer for accepting batches in the current leader epoch, and returns that epoch.
    pub(super) fn enter(&self, sequencer: &mut Sequencer) -> Result<LeaderEpoch, Error> {
        let epoch = self.serving_epoch()?;
        sequencer.enter(epoch, self.env.clock.now())?;
        self.skip_lost_end(sequencer, epoch);
        Ok(epoch)
    }

    /// Like [`Partition::enter`], but also fails if the topic is closed, or a mirror has begun since the request was admitted.
    fn enter_for_produce(&self, sequencer: &mut Sequencer, now: Duration) -> Result<(), Error> {
        let epoch = self.serving_epoch()?;
        sequencer.enter(epoch, now)?;
        self.skip_lost_end(sequencer, epoch);

        if self.state.lock().is_mirroring() {
            return Err(Error::Retry(RetryCause::MirrorChanging));
        }
        self.check_open()
    }

    /// Fails while the topic is closed for its deletion. The error is retriable, because the topic may reopen.
    pub(super) fn check_open(&self) -> Result<(), Error> {
        let closed_at_version = self.state.lock().closed_at_version;
        if closed_at_version == 0 {
            return Ok(());
        }

        let metadata = self.metadata.state();
        let topic_id = &self.key.topic_id;
        let has_reopened = metadata.version() >= closed_at_version
            && metadata.topic(topic_id).is_some()
            && metadata.deletions().closing(topic_id).is_none();
        if !has_reopened {
            return Err(Error::Retry(RetryCause::TopicClosing));
        }
        Ok(())
    }

    /// Makes this and every later leader refuse producers during the closing that `version` of the metadata has begun.
    /// Returns the end of the log, or fails while accepted batches are still on their way.
    pub(crate) async fn close_to_producers(&self, version: u64) -> Result<Offset, Error> {
        let epoch = self.serving_epoch()?;
        let is_closed = self.state.lock().closed_at_version >= version;
        if !is_closed {
            self.control_in(epoch, Control::Close(version)).await?;
        }

        self.settled_end(epoch)
    }

    /// Checks and queues batches up to the first one that is refused, and wakes the proposer.
    fn sequence(
        self: &Arc<Self>,
        sequencer: &mut Sequencer,
        batches: Vec<NewBatch>,
        verification: Verification,
    ) -> Sequenced {
        let now = self.env.clock.now();
        if let Err(error) = self.enter_for_produce(sequencer, now) {
            for identity in batches.iter().filter_map(|batch| batch.identity) {
                sequencer.remember_refused(identity, now);
            }
            return Sequenced {
                accepted: Vec::new(),
                refusal: Some(error),
            };
        }

        let mut accepted = Vec::with_capacity(batches.len());
        let mut refusal = None;
        {
            let state = self.state.lock();
            for batch in batches {
                if batch.identity.is_some() {
                    sequencer.room = self.room();
                }
                match sequencer.append_checked(batch, verification, &state, now) {
                    Ok(sequenced) => accepted.push(sequenced),
                    Err(error) => {
                        refusal = Some(error);
                        break;
                    }
                }
            }
        }

        self.propose_soon(sequencer);
        Sequenced { accepted, refusal }
    }
}
