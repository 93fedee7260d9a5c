//! The task that proposes a partition's queued batches to Raft and reports the outcomes to the sequencer.
//!
//! The task exists only while batches are queued or in flight. If the journal has no space for an entry, its
//! batches stay queued until it has. Only a full disk refuses them, and it does not refuse markers.
//!
//! Invariant: entries are proposed in queue order while the sequencer is locked. Raft refuses a proposal
//! immediately or not at all, so no batch is appended after an earlier one was refused.

use std::sync::Arc;
use std::time::Duration;

use floe_env::yield_to_ready_tasks;
use floe_model::LeaderEpoch;
use floe_raft::{AppliedEntry, LocallyDurableEntry, Proposal, ProposeError};
use futures::future::{BoxFuture, Either, OptionFuture, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::oneshot;

use super::Partition;
use super::sequencer::{BatchId, NextEntry, Sequencer};
use crate::error::Error;

/// An entry that has been proposed and has no outcome yet.
struct EntryInFlight {
    ids: Vec<BatchId>,
    epoch: LeaderEpoch,
    proposed_at: Duration,
    /// Signalled when the entry is on this node's disk. The field is `Some` only if a producer with acks=1 is waiting
    /// for the entry.
    local: Option<oneshot::Receiver<LocallyDurableEntry>>,
    committed: BoxFuture<'static, Result<AppliedEntry, ProposeError>>,
}

/// The immediate result of proposing an entry.
enum Attempt {
    InFlight(EntryInFlight),
    /// The outcome was known at once and has been sent to the producers.
    Settled,
    /// The journal has no space, so the entry's batches were put back into the queue.
    JournalFull {
        size_bytes: usize,
    },
}

impl Partition {
    /// If the queued batches can be proposed now or at a known time, starts or wakes the task that proposes them.
    pub(super) fn propose_soon(self: &Arc<Self>, sequencer: &mut Sequencer) {
        if sequencer.next_entry_at().is_none() {
            return;
        }

        if sequencer.has_proposer {
            self.queued.notify_one();
            return;
        }

        sequencer.has_proposer = true;
        let propose_all = Arc::clone(self).propose_all();
        // The join handle is not needed, because the node's task tracker joins the task. The task ends once Raft has
        // reported the outcome of its last proposal, and Raft always reports one.
        let task = self.tasks.track_future(propose_all);
        drop(self.env.spawn.unboxed_task(task));
    }

    /// Lets producers add only `bytes` more until the next call, or removes that limit. Further batches stay queued.
    pub(crate) fn allow_produce(self: &Arc<Self>, bytes: Option<i32>) {
        let mut sequencer = self.sequencer.lock();
        sequencer.allow(bytes);
        self.propose_soon(&mut sequencer);
    }

    /// Proposes entries and reports their outcomes, until nothing is in flight and nothing more may be proposed.
    async fn propose_all(self: Arc<Self>) {
        // The requests that have already arrived on other connections can share the first entry.
        yield_to_ready_tasks().await;

        let mut in_flight = FuturesUnordered::new();
        loop {
            // The size of the entry for which the journal has no space, if there is one.
            let mut lacks_bytes = None;
            let delay = {
                let mut sequencer = self.sequencer.lock();
                let now = self.env.clock.now();
                while let Some(entry) = sequencer.next_entry(now) {
                    match self.propose(&mut sequencer, entry, now) {
                        Attempt::InFlight(entry) => in_flight.push(self.settle_on_outcome(entry)),
                        Attempt::Settled => {}
                        Attempt::JournalFull { size_bytes } => {
                            lacks_bytes = Some(size_bytes);
                            break;
                        }
                    }
                }

                if in_flight.is_empty() && lacks_bytes.is_none() {
                    sequencer.has_proposer = false;
                    return;
                }
                sequencer.next_entry_at().map(|at| at.saturating_sub(now))
            };

            match lacks_bytes {
                Some(size_bytes) if in_flight.is_empty() => {
                    self.raft.wait_for_capacity(size_bytes).await
                }
                // The journal is full. This partition's own entries in flight may be using the space, so wait until one
                // of those entries completes.
                Some(_) => drop(in_flight.next().await),
                None => tokio::select! {
                    biased;
                    _ = in_flight.next() => {}
                    () = self.queued.notified() => {}
                    Some(()) = OptionFuture::from(delay.map(tokio::time::sleep)) => {}
                },
            }
        }
    }

    /// Proposes one entry to Raft, without waiting for its outcome.
    fn propose(
        &self,
        sequencer: &mut Sequencer,
        entry: NextEntry,
        proposed_at: Duration,
    ) -> Attempt {
        let epoch = entry.epoch;
        let proposal = Proposal::Data(entry.batches.clone());
        let size_bytes = proposal.size_bytes();

        // With one replica, durable means committed. Wait for the commit so that ListOffsets sees the record.
        let wants_local = entry.wants_local && self.raft.voters().len() > 1;
        let proposed = if wants_local {
            let proposed = self.raft.propose_observed(epoch, proposal);
            proposed.map(|proposed| (Some(proposed.local), proposed.committed))
        } else {
            Ok((None, self.raft.propose(epoch, proposal).boxed()))
        };

        // Raft reports a refusal at the first poll, while the sequencer is still locked.
        let outcome = match proposed {
            Ok((local, mut committed)) => match committed.as_mut().now_or_never() {
                Some(outcome) => outcome,
                None => {
                    return Attempt::InFlight(EntryInFlight {
                        ids: entry.ids,
                        epoch,
                        proposed_at,
                        local,
                        committed,
                    });
                }
            },
            Err(error) => Err(error),
        };

        match outcome {
            Err(ProposeError::Busy) => {
                sequencer.put_back(entry);
                return Attempt::JournalFull { size_bytes };
            }
            Err(ProposeError::DiskFull) if sequencer.blocks_marker(&entry) => {
                sequencer.refuse_all_but_markers(entry, proposed_at);
            }
            outcome => settle(sequencer, &entry.ids, epoch, outcome, proposed_at),
        }
        Attempt::Settled
    }

    /// Waits until an entry is committed or has failed, and responds to its producers. Those with acks=1 get their
    /// response as soon as the entry is on this node's disk.
    async fn settle_on_outcome(&self, entry: EntryInFlight) {
        let EntryInFlight {
            ids,
            epoch,
            proposed_at,
            local,
            committed,
        } = entry;

        let outcome = match local {
            None => committed.await,
            // The followers can commit the entry before this node's disk has written it.
            Some(local) => match select(local, committed).await {
                Either::Left((durable, committed)) => {
                    if let Ok(durable) = durable {
                        let mut sequencer = self.sequencer.lock();
                        sequencer.locally_durable(&ids, durable.base_offset, epoch);
                    }
                    committed.await
                }
                Either::Right((outcome, _)) => outcome,
            },
        };

        let mut sequencer = self.sequencer.lock();
        let now = self.env.clock.now();
        if outcome.is_ok() {
            let took = now.saturating_sub(proposed_at);
            self.append_seconds.observe(took.as_secs_f64());
            self.raft.note_commit_latency(took);
            sequencer.pace.note_latency(took);

            // Only a partition whose batches overlap has a use for the round-trip time.
            if sequencer.batches_waiting() > ids.len() {
                sequencer.pace.set_round_trip(self.raft.quorum_round_trip());
            }
        }

        settle(&mut sequencer, &ids, epoch, outcome, now);
    }
}

/// Reports the outcome of an entry to the sequencer, which responds to the producers of its batches.
fn settle(
    sequencer: &mut Sequencer,
    ids: &[BatchId],
    epoch: LeaderEpoch,
    outcome: Result<AppliedEntry, ProposeError>,
    now: Duration,
) {
    match outcome {
        Ok(applied) => {
            sequencer
                .leader_term
                .committed(epoch, applied.appended_at_ms);
            sequencer.committed(ids, applied.base_offset, epoch);
        }
        Err(ProposeError::Unknown) => {
            sequencer.unknown(ids, &Error::Timeout, epoch, now);
        }
        Err(error) => sequencer.refused(ids, &error.into(), epoch, now),
    }
}
