//! The task of a transaction coordinator, which proposes commands, enforces timeouts and writes markers.
//!
//! The task is active while its replica leads the offsets partition. Unlike a group coordinator, it does not wait for
//! the controller when it takes over.
//!
//! Invariants:
//! - Markers are written only for an outcome that is committed and applied.
//! - A transaction is completed only after every participant has confirmed its marker.
//! - The task acts on the replicated state, not on the results of its proposals. A proposal whose result is lost
//!   therefore delays a transaction by at most [`SWEEP_INTERVAL`].

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, TransactionError, TransactionNumber, TransactionalId};
use floe_transaction::{Action, Command, Effect, Outcome};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::tracker::Tracker;
use super::waiting_requests::WaitingRequests;
use super::{Transactions, markers, waiting_requests};
use crate::error::{Error, StateKind};
use crate::features::transactions::handle::{TransactionCoordinator, TransactionRequest};
use crate::offsets_partition::{OffsetsPartitionState, OffsetsReplica, refuse_until};

/// How many log entries may be in flight. Requests that arrive meanwhile share the next entry.
const ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// How many requests one entry carries, and also how many timeouts and completions.
const ENTRY_COMMANDS_MAX: usize = 256;
/// An entry accepts no further request once it adds this many participants.
const ENTRY_PARTICIPANTS_MAX: usize = 10_000;
/// How often all unfinished transactions are compared with the replicated state.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the transaction coordinator of this node's replica of an offsets partition. The task runs until the node
/// stops or the replica is reopened.
pub(crate) fn start(
    transactions: &Arc<Transactions>,
    replica: Arc<OffsetsReplica>,
    state: OffsetsPartitionState,
) {
    let core = &transactions.core;
    let replaced = replica.replaced.clone();
    let budget = core.budget(StateKind::Transactions);

    let create = |mailbox| TransactionCoordinator {
        replica,
        state,
        budget,
        repairs: Mutex::default(),
        mailbox,
    };
    let (coordinator, requests) = transactions.coordinators.insert(create);

    let running = run(Arc::clone(transactions), coordinator, requests);
    core.spawn_until_stop(async move {
        let _replaced = replaced.run_until_cancelled(running).await;
    });
}

/// Coordinates while the local replica leads, and refuses requests at all other times.
async fn run(
    transactions: Arc<Transactions>,
    coordinator: Arc<TransactionCoordinator>,
    mut requests: mpsc::Receiver<TransactionRequest>,
) {
    let replica = &coordinator.replica;
    let refuse = |request: TransactionRequest, error| request.answer(Err(error));

    while let Some(epoch) = refuse_until(replica.leadership_begins(), &mut requests, refuse).await {
        let active = ActiveCoordinator::new(transactions.clone(), Arc::clone(&coordinator), epoch);
        tokio::select! {
            biased;
            () = replica.leadership_ends(epoch) => {}
            () = active.serve(&mut requests) => return,
        }
    }
}

/// A log entry whose proposal has ended. Its last commands are those of `requests`.
struct ProposedEntry {
    commands: Vec<Command>,
    requests: Vec<TransactionRequest>,
    outcomes: Result<Vec<Outcome>, Error>,
}

struct ActiveCoordinator {
    transactions: Arc<Transactions>,
    coordinator: Arc<TransactionCoordinator>,
    epoch: LeaderEpoch,
    tracker: Tracker,
    /// The requests for the next log entry.
    queued: VecDeque<TransactionRequest>,
    waiting: WaitingRequests,
    proposals: FuturesUnordered<BoxFuture<'static, ProposedEntry>>,
    /// One future for each transaction whose markers are being written.
    markers: FuturesUnordered<BoxFuture<'static, (TransactionalId, TransactionNumber)>>,
    sweep_due: Duration,
}

impl ActiveCoordinator {
    fn new(
        transactions: Arc<Transactions>,
        coordinator: Arc<TransactionCoordinator>,
        epoch: LeaderEpoch,
    ) -> Self {
        Self {
            transactions,
            coordinator,
            epoch,
            tracker: Tracker::default(),
            queued: VecDeque::new(),
            waiting: WaitingRequests::default(),
            proposals: FuturesUnordered::new(),
            markers: FuturesUnordered::new(),
            sweep_due: Duration::ZERO,
        }
    }

    /// Serves until the mailbox closes. The first sweep takes over the transactions of the previous coordinator.
    async fn serve(mut self, requests: &mut mpsc::Receiver<TransactionRequest>) {
        let mut received = Vec::new();
        loop {
            let now = self.now();
            if now >= self.sweep_due {
                self.sweep(now);
            }
            self.waiting.expire(now);
            self.propose_due(now);

            let pause = self.next_due().map(|due| due.saturating_sub(now));
            let has_room = self.queued.len() < ENTRY_COMMANDS_MAX;
            tokio::select! {
                biased;
                Some(entry) = self.proposals.next() => self.finish_entry(entry),
                Some((id, number)) = self.markers.next() => self.finish_markers(&id, number),
                count = requests.recv_many(&mut received, ENTRY_COMMANDS_MAX), if has_room => {
                    if count == 0 {
                        return;
                    }
                    for request in received.drain(..) {
                        self.admit(request);
                    }
                }
                () = sleep_for(pause) => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.transactions.core.env.clock.now()
    }

    /// When the task must wake up even if nothing happens. A coordinator without transactional ids has no timer.
    fn next_due(&self) -> Option<Duration> {
        let has_ids = !self.coordinator.state.transactions.lock().is_empty();
        let sweep = has_ids.then_some(self.sweep_due);

        // Timeouts and completions need a log entry, so they cannot be served while too many are in flight.
        let proposal = if self.can_propose() {
            self.tracker.next_due()
        } else {
            None
        };

        [sweep, proposal, self.waiting.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn can_propose(&self) -> bool {
        self.proposals.len() < ENTRIES_IN_FLIGHT_MAX
    }

    /// Compares all unfinished transactions with the replicated state, in case the result of a proposal was lost.
    fn sweep(&mut self, now: Duration) {
        self.sweep_due = now + SWEEP_INTERVAL;

        let mut ids: BTreeSet<TransactionalId> = self.tracker.ids().cloned().collect();
        let state = self.coordinator.state.transactions.lock();
        ids.extend(state.unfinished().map(|(id, _)| id.clone()));
        drop(state);

        for id in &ids {
            self.follow(id, now);
            self.tracker.schedule_completion(id, now);
        }
    }

    /// Starts the timeout or the markers of an id's transaction, if its replicated state calls for that.
    fn follow(&mut self, id: &TransactionalId, now: Duration) {
        let state = self.coordinator.state.transactions.lock();
        let record = state.get(id);
        let needs_markers = self.tracker.follow(id, record, now);

        if needs_markers
            && let Some(record) = record
            && let Some(marker) = record.marker(self.epoch)
        {
            let participants = record.participants().iter().copied().collect();
            let transactions = Arc::clone(&self.transactions);
            let id = id.clone();
            let replica = Arc::clone(&self.coordinator.replica);
            self.markers.push(Box::pin(async move {
                markers::write_all(&transactions, &replica, marker, participants).await;
                (id, marker.number)
            }));
        }
    }

    /// Queues a request for the next entry, unless the request must wait for markers.
    fn admit(&mut self, request: TransactionRequest) {
        self.follow(&request.id, self.now());

        let state = self.coordinator.state.transactions.lock();
        let record = state.get(&request.id);
        let is_delayed = record.is_some_and(|record| record.delays(&request.action));
        drop(state);

        if is_delayed && self.tracker.completion(&request.id).is_none() {
            self.waiting.push(request);
        } else {
            self.queued.push_back(request);
        }
    }

    /// Notes that all markers of a transaction are written, and resumes the requests that waited for them.
    fn finish_markers(&mut self, id: &TransactionalId, number: TransactionNumber) {
        let now = self.now();
        self.tracker.markers_written(id, number, now);

        for request in self.waiting.take(id) {
            self.admit(request);
        }
    }

    /// Proposes entries for the queued requests and for what is due, as far as the limit on entries in flight allows.
    fn propose_due(&mut self, now: Duration) {
        while self.can_propose() && self.has_due_commands(now) {
            let requests = self.take_requests();
            let commands = self.take_commands(&requests, now);
            if commands.is_empty() {
                continue;
            }

            let coordinator = Arc::clone(&self.coordinator);
            let epoch = self.epoch;
            self.proposals.push(Box::pin(async move {
                let outcomes = coordinator.propose(epoch, &commands).await;
                ProposedEntry {
                    commands,
                    requests,
                    outcomes,
                }
            }));
        }
    }

    fn has_due_commands(&self, now: Duration) -> bool {
        !self.queued.is_empty() || self.tracker.next_due().is_some_and(|due| due <= now)
    }

    /// The commands of the next entry: first the coordinator's own aborts and completions, then one for each request.
    fn take_commands(&mut self, requests: &[TransactionRequest], now: Duration) -> Vec<Command> {
        let mut actions = self.tracker.take_actions(now, ENTRY_COMMANDS_MAX);

        // A request carries the completion that it depends on, because an earlier entry with it may still fail.
        for request in requests {
            if let Some(action) = self.tracker.completion(&request.id) {
                let completion = (request.id.clone(), action);
                if !actions.contains(&completion) {
                    actions.push(completion);
                }
            }
        }

        let requested = requests
            .iter()
            .map(|request| (request.id.clone(), request.action.clone()));
        actions.extend(requested);

        actions
            .into_iter()
            .map(|(id, action)| Command::Change(id, action))
            .collect()
    }

    /// Takes the requests for one entry from the queue. It drops those whose caller has given up, so that the retries
    /// of a producer during an outage do not use up its epochs.
    fn take_requests(&mut self) -> Vec<TransactionRequest> {
        let mut requests = Vec::new();
        let mut participant_count = 0;

        while requests.len() < ENTRY_COMMANDS_MAX
            && participant_count < ENTRY_PARTICIPANTS_MAX
            && let Some(request) = self.queued.pop_front()
        {
            if let Action::Add { participants, .. } = &request.action {
                participant_count += participants.len();
            }
            if !request.reply.is_closed() {
                requests.push(request);
            }
        }

        requests
    }

    /// Acts on the state that an entry has left, and responds to its requests.
    fn finish_entry(&mut self, entry: ProposedEntry) {
        let now = self.now();
        for command in &entry.commands {
            if let Command::Change(id, _) = command {
                self.follow(id, now);
            }
        }

        let outcomes = match entry.outcomes {
            Ok(outcomes) => outcomes,
            Err(failure) => {
                for request in entry.requests {
                    request.answer(Err(failure.clone()));
                }
                return;
            }
        };

        let own_count = entry.commands.len() - entry.requests.len();
        log_aborts(&entry.commands, &outcomes, own_count);

        let outcomes = outcomes.into_iter().skip(own_count);
        for (request, outcome) in entry.requests.into_iter().zip(outcomes) {
            match outcome {
                // The request must be repeated once the markers of the previous transaction are written.
                Ok(Effect::Aborting) | Err(TransactionError::Concurrent) => {
                    if now < request.waits_until {
                        self.admit(request);
                    } else {
                        waiting_requests::refuse(request);
                    }
                }
                outcome => request.answer(outcome.map_err(Error::from)),
            }
        }
    }
}

/// Logs the transactions that an entry has aborted without their producer, to which this looks like fencing. The first
/// `own_count` commands are the coordinator's own. A repeated abort changes nothing, so it is not logged again.
fn log_aborts(commands: &[Command], outcomes: &[Outcome], own_count: usize) {
    for (index, applied) in commands.iter().zip(outcomes).enumerate() {
        if let (Command::Change(id, Action::Abort { .. }), Ok(Effect::Changed)) = applied {
            let cause = if index < own_count {
                "timeout"
            } else {
                "operator"
            };
            tracing::info!(transactional_id = ?id.as_str(), cause, "aborted a transaction");
        }
    }
}

async fn sleep_for(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}
