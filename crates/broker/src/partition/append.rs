//! How batches of a request enter a partition.
//!
//! A replica that was elected may not serve before an entry of its own term is applied, which
//! takes one more round of the group. Requests that come meanwhile wait here instead of being
//! refused: the client would only ask the same node again, after a pause. Invariant: requests are
//! offered to the [`Sequencer`](super::sequencer::Sequencer) in the order of their arrival.

use std::sync::Arc;
use std::time::Duration;

use floe_raft::RoleState;
use tokio::sync::oneshot;

use super::Partition;
use super::sequencer::{NewBatch, SequencedBatch, Sequencer};
use crate::error::Error;

/// Longest wait for a new leader that does not get ready. Then clients look for another.
const EARLY_LIMIT: Duration = Duration::from_millis(500);

/// What came of the batches of one request, as far as they were taken, and why no more were.
#[derive(Default)]
pub(crate) struct RequestOutcome {
    pub(crate) offered: Vec<SequencedBatch>,
    pub(crate) refusal: Option<Error>,
}

/// The answer to an offer.
pub(crate) enum OfferAnswer {
    Judged(RequestOutcome),
    /// The leader is not ready. Told once; dropped only when the node stops.
    Early(oneshot::Receiver<RequestOutcome>),
}

/// A request that waits for the leader to get ready.
pub(super) struct EarlyRequest {
    offers: Vec<NewBatch>,
    judged: oneshot::Sender<RequestOutcome>,
}

impl Partition {
    /// Judges and queues batches of one request, in order, and has proposed what may go. Without an
    /// await: batches enter the queue in the order of the calls. Stops at the first refused one.
    pub(crate) fn offer(self: &Arc<Self>, offers: Vec<NewBatch>) -> OfferAnswer {
        let mut sequencer = self.sequencer.lock();
        if self.role().state == (RoleState::Leader { ready: false }) {
            return OfferAnswer::Early(self.keep_early(&mut sequencer, offers));
        }
        self.offer_early(&mut sequencer);
        OfferAnswer::Judged(self.offer_now(&mut sequencer, offers))
    }

    fn keep_early(
        self: &Arc<Self>,
        sequencer: &mut Sequencer,
        offers: Vec<NewBatch>,
    ) -> oneshot::Receiver<RequestOutcome> {
        let (judged, told) = oneshot::channel();
        sequencer.early.push_back(EarlyRequest { offers, judged });
        if sequencer.early.len() == 1 {
            let partition = Arc::clone(self);
            let offer_when_ready = async move {
                let mut role = partition.raft.watch_role();
                let ready = role.wait_for(|role| role.state != RoleState::Leader { ready: false });
                // After a timeout the waiting requests are refused, as they are whenever the leader did not get ready.
                drop(tokio::time::timeout(EARLY_LIMIT, ready).await);
                let mut sequencer = partition.sequencer.lock();
                partition.offer_early(&mut sequencer);
            };
            drop(
                self.env
                    .spawn
                    .task(self.tasks.track_future(offer_when_ready)),
            );
        }
        told
    }

    fn offer_early(self: &Arc<Self>, sequencer: &mut Sequencer) {
        for EarlyRequest { offers, judged } in std::mem::take(&mut sequencer.early) {
            // The caller may have stopped waiting.
            drop(judged.send(self.offer_now(sequencer, offers)));
        }
    }

    fn offer_now(
        self: &Arc<Self>,
        sequencer: &mut Sequencer,
        offers: Vec<NewBatch>,
    ) -> RequestOutcome {
        let now = self.env.clock.now();
        let entered = self
            .serving_epoch()
            .and_then(|epoch| sequencer.enter(epoch, now));
        if let Err(failure) = entered {
            for identity in offers.iter().filter_map(|offer| offer.identity) {
                sequencer.remember_refused(identity, now);
            }
            return RequestOutcome {
                offered: Vec::new(),
                refusal: Some(failure),
            };
        }
        let mut offered = Vec::with_capacity(offers.len());
        let mut refusal = None;
        {
            let state = self.state.lock();
            for offer in offers {
                match sequencer.append(offer, &state.producers, now) {
                    Ok(one) => offered.push(one),
                    Err(error) => {
                        refusal = Some(error);
                        break;
                    }
                }
            }
        }
        self.propose_soon(sequencer);
        RequestOutcome { offered, refusal }
    }
}
