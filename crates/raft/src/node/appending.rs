//! Handles the appends that a follower receives from the leaders on another node.
//!
//! Invariants:
//! - Appends reach the journal or openraft in the order in which they arrive on the connection, because
//!   [`begin_appends`] queues them before it returns its future. A sender uses one connection per group at a time.
//! - No batch is stored unless it matches its CRC, whatever the leader's release.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::{LogKind, StoreStatus};
use floe_model::{NodeId, Term};
use floe_record::EntryKind;
use floe_rpc::{AppendEntries, AppendOutcome, AppendReply, PeerIdentity, WireEntry};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture, join};
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::sync::oneshot;

use super::core::NodeCore;
use super::divergence;
use super::takeover::is_left_behind;
use crate::binding::direct_appends::{AppendHeader, DirectState};
use crate::binding::layout::{self, LayoutError};
use crate::binding::type_config::{LogEntry, Types, to_raft};
use crate::disk;
use crate::replica::Replica;

/// An append counts as replica recovery if it ends more than this many entries before the leader's commit position. A
/// follower that keeps up lags by no more than the few appends in flight.
const RECOVERY_LAG_ENTRIES: u64 = 64;

/// The state of an append after it has arrived.
enum AppendAttempt {
    Answered(AppendOutcome),
    /// The entries went straight to the journal. The sender is dropped if the journal refused them.
    Direct(oneshot::Receiver<AppendOutcome>),
    Queued(BoxFuture<'static, AppendOutcome>),
}

impl AppendAttempt {
    async fn outcome(self) -> AppendOutcome {
        match self {
            Self::Answered(outcome) => outcome,
            Self::Direct(outcome) => outcome.await.unwrap_or(AppendOutcome::Busy),
            Self::Queued(outcome) => outcome.await,
        }
    }
}

/// Starts the appends of one call from `peer`, and returns a future for their replies.
pub(super) fn begin_appends(
    core: &NodeCore,
    peer: &PeerIdentity,
    requests: Vec<AppendEntries>,
) -> impl Future<Output = Vec<AppendReply>> + Send + use<> {
    let now = core.now();
    let is_disk_retired = core.cluster.is_retired(&peer.node_uuid);
    let begin = |request: AppendEntries| {
        (
            request.route.group,
            begin(core, peer.node_id, is_disk_retired, request, now),
        )
    };
    let attempts: Vec<_> = requests.into_iter().map(begin).collect();
    let timeout = disk::follower_append_timeout(core.liveness.lock().write_latency());

    async move {
        // One deadline covers the whole call, so that a stuck group cannot delay the other replies for long.
        let mut deadline = std::pin::pin!(tokio::time::sleep(timeout));
        let mut replies = Vec::with_capacity(attempts.len());
        // All appends are already queued, so awaiting them in sequence delays none of them.
        for (group, attempt) in attempts {
            // Without `unconstrained`, a yield for fairness would count as a timeout once the deadline has passed.
            let outcome = tokio::select! {
                biased;
                outcome = tokio::task::unconstrained(attempt.outcome()) => outcome,
                () = &mut deadline => AppendOutcome::Busy,
            };
            replies.push(AppendReply { group, outcome });
        }
        replies
    }
}

fn begin(
    core: &NodeCore,
    sender: NodeId,
    is_disk_retired: bool,
    mut request: AppendEntries,
    now: Duration,
) -> AppendAttempt {
    let Some(replica) = core.addressed_replica(&request.route) else {
        return AppendAttempt::Answered(AppendOutcome::UnknownReplica);
    };
    if is_left_behind(
        &replica,
        is_disk_retired,
        request.route.from,
        Some(&request.vote),
    ) {
        return AppendAttempt::Answered(AppendOutcome::UnknownReplica);
    }
    if replica.signals.is_damaged() {
        return AppendAttempt::Answered(AppendOutcome::Damaged);
    }
    let group = request.route.group;
    if replica.signals.restraint.is_held() || !core.liveness.lock().may_accept_from(group, sender) {
        return AppendAttempt::Answered(AppendOutcome::Busy);
    }
    let has_records = |entry: &WireEntry| entry.0.kind() == EntryKind::Data;
    if request.entries.iter().any(has_records) {
        core.note_written(&replica, now);
    }

    // Drop entries that are corrupt or find no capacity, but still process the term and commit position. The leader
    // sends them again. Entries that waited inside openraft would fill the memory.
    let is_storable =
        || has_capacity(core, &replica, &request) && verify_batches(core, sender, &request);
    let left_out = !request.entries.is_empty() && !is_storable();
    if left_out {
        request.entries.clear();
    }
    let Ok(vote) = layout::decode_vote(&request.vote) else {
        return AppendAttempt::Answered(AppendOutcome::Stopped);
    };
    let header = AppendHeader {
        vote,
        prev: request.prev,
        commit: request.commit,
    };
    // A direct append is applied late, which would delay the consumers that read from this follower.
    let has_readers = core.readers.exist(group, core.config.node_id, now);
    let mut direct = replica.direct.lock();
    let entries = request.entries.iter().map(|entry| &entry.0);
    if !has_readers
        && replica.may_append_directly()
        && direct.allows(&replica.log, &header, entries)
    {
        return append_directly(&replica, &mut direct, &header, request.entries, now);
    }
    if replica.signals.has_diverged()
        || divergence::is_revealed_by(&replica.log, &header, &request.entries)
    {
        replica.signals.mark_diverged();
        return AppendAttempt::Answered(AppendOutcome::Stopped);
    }
    match openraft_request(&header, request.entries) {
        Ok(request) => queue(Arc::clone(&replica), &mut direct, request, left_out),
        Err(_) => AppendAttempt::Answered(AppendOutcome::Stopped),
    }
}

fn append_directly(
    replica: &Replica,
    direct: &mut DirectState,
    header: &AppendHeader,
    entries: Vec<WireEntry>,
    now: Duration,
) -> AppendAttempt {
    let (answer, outcome) = oneshot::channel();
    let done = Box::new(move |synced: Result<_, _>| {
        // The leader may have stopped waiting.
        drop(answer.send(match synced {
            Ok(_) => AppendOutcome::Appended,
            Err(_) => AppendOutcome::Stopped,
        }));
    });
    let entries = entries.into_iter().map(|entry| entry.0).collect();
    if let Some(report) = direct.append(&replica.log, header, entries, done, now) {
        // The first poll queues the report. If openraft's queue is full, a later report covers the same entries.
        let reported = Box::pin(replica.raft.append_entries(report));
        drop(tokio::task::unconstrained(reported).now_or_never());
    }
    AppendAttempt::Direct(outcome)
}

/// Queues an append in openraft. `left_out` says that its entries were dropped.
fn queue(
    replica: Arc<Replica>,
    direct: &mut DirectState,
    request: AppendEntriesRequest<Types>,
    left_out: bool,
) -> AppendAttempt {
    // A former leader steps down when openraft gets this append.
    let term = Term(request.vote.leader_id.term);
    replica.commits.lock().note_term(term);

    let (generation, report) = direct.begin_queued(request.vote);
    let raft = replica.raft.clone();
    let mut answer = Box::pin(async move {
        let reported = OptionFuture::from(report.map(|report| raft.append_entries(report)));
        join(reported, raft.append_entries(request)).await.1
    });
    // The first poll puts both messages into openraft's queue, which preserves their order even when it is full.
    let early = tokio::task::unconstrained(&mut answer).now_or_never();

    AppendAttempt::Queued(Box::pin(async move {
        let answer = match early {
            Some(answer) => answer,
            None => answer.await,
        };
        if let Ok(answer) = &answer
            && !matches!(answer, Err(AppendError::HigherVote(_)))
        {
            replica.signals.note_leader_append();
        }

        match answer {
            Ok(Ok(_)) if left_out => AppendOutcome::Busy,
            Ok(Ok(_)) => {
                replica.direct.lock().accept(generation);
                AppendOutcome::Appended
            }
            Ok(Err(AppendError::Conflict { .. })) => AppendOutcome::Conflict,
            Ok(Err(AppendError::HigherVote(vote))) => {
                AppendOutcome::HigherVote(layout::encode_vote(&vote).into())
            }
            Err(_) => AppendOutcome::Stopped,
        }
    }))
}

/// Returns whether the batches are intact, and reports the append otherwise.
fn verify_batches(core: &NodeCore, sender: NodeId, request: &AppendEntries) -> bool {
    let is_intact = request.has_intact_batches();
    if !is_intact {
        core.corrupt_messages.lock().note(&sender, core.now());
    }
    is_intact
}

fn has_capacity(core: &NodeCore, replica: &Replica, request: &AppendEntries) -> bool {
    let log = &replica.log;
    if log.kind() != LogKind::Data {
        return true;
    }
    if matches!(*core.store_status.borrow(), StoreStatus::Full { .. }) {
        let bytes = request.size_bytes() as u64;
        let is_command = |entry: &WireEntry| entry.0.batches().is_empty();
        return match request.entries.iter().all(is_command) {
            true => log.has_space_for_replicated(bytes),
            false => log.has_space_for_replicated_records(bytes),
        };
    }
    let end = request.entries.last().map_or(0, |entry| entry.0.index.0);
    let is_recovery = request
        .commit
        .is_some_and(|commit| commit.index.0 > end + RECOVERY_LAG_ENTRIES);
    log.has_memory_for_replicated(is_recovery)
}

fn openraft_request(
    header: &AppendHeader,
    entries: Vec<WireEntry>,
) -> Result<AppendEntriesRequest<Types>, LayoutError> {
    let entries = entries.into_iter();
    Ok(AppendEntriesRequest {
        vote: header.vote,
        prev_log_id: header.prev.map(to_raft),
        leader_commit: header.commit.map(to_raft),
        entries: entries
            .map(|entry| LogEntry::from_entry(entry.0))
            .collect::<Result<_, _>>()?,
    })
}
