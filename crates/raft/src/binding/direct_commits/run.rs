//! One run of direct commits: the replicas that take part, and the entries on their way to them.
//!
//! A follower takes part if it has acknowledged the whole log when the run begins. The other members must be unreachable.
//! A member that can be caught up thus keeps the partition with openraft, which knows how to do that.
//!
//! Invariants:
//! - Each follower is sent every entry of the run, in order and once. Openraft repeats what fails.
//! - A replica counts only after its sync, and only if [`Acknowledgements::note`] accepts the reply.
//!
//! [`Acknowledgements::note`]: crate::binding::acknowledged::Acknowledgements::note

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::AppendError;
use floe_model::{LogId, NodeId, Offset};
use floe_record::Entry;
use floe_rpc::{
    AppendEntries, AppendOutcome, AppendReply, Pace, Payload, PeerLink, Route, WireEntry,
};
use openraft::entry::RaftEntry as _;
use openraft::{EntryPayload, Raft};
use tokio::sync::oneshot;

use super::Span;
use super::positions::{Position, Positions};
use super::report::{self, QueuedReport};
use super::task::RunTask;
use crate::binding::layout;
use crate::binding::responder::Proposer;
use crate::binding::shared_applier::SharedApplier;
use crate::binding::type_config::{Command, LogEntry, RaftVote, StoredMembership, Types, to_raft};
use crate::node::core::NodeCore;
use crate::replica::{Replica, members};
use crate::{LocallyDurableEntry, ProposeError};

/// A run ends when a replica lags by this many entries, because openraft sends a slow follower fewer and larger appends.
const LAG_ENTRIES_MAX: u64 = 2 * Pace::DEPTH_MAX as u64;

/// An entry that the run has not applied yet.
pub(super) struct PendingEntry {
    pub(super) entry: Arc<Entry>,
    pub(super) proposer: Proposer,
}

struct Follower {
    node: NodeId,
    route: Route,
    link: PeerLink,
}

/// The members of the Raft group, by their part in a run.
#[derive(Default)]
struct Participants {
    followers: Vec<Follower>,
    unreachable: Vec<NodeId>,
    positions: Vec<Position>,
}

pub(super) struct Run {
    raft: Raft<Types, SharedApplier>,
    vote: Payload,
    followers: Vec<Follower>,
    unreachable: Vec<NodeId>,
    next_offset: Offset,
    /// The commit position that followers are sent. No follower thus serves a record before the leader does.
    applied: LogId,
    /// The limits on proposals bound this queue, and so does `LAG_ENTRIES_MAX`.
    pending: VecDeque<PendingEntry>,
    /// Passes the report to the run's task. Dropping it ends that task at once.
    ended: oneshot::Sender<QueuedReport>,
}

impl Run {
    /// Begins a run after `prev`, which openraft has applied, unless the group's members are not ready for one.
    pub(super) fn begin(
        core: &Arc<NodeCore>,
        replica: &Arc<Replica>,
        prev: LogId,
    ) -> Option<(Self, Span)> {
        let log = replica.log.progress();
        if log.last != Some(prev) || log.applied != Some(prev) {
            return None;
        }

        // The whole log is applied, so the applied membership is the newest one, and it is committed.
        let applier = replica.applier.upgrade()?;
        let membership = applier.try_membership()?;
        let [voters] = &membership.membership().get_joint_config()[..] else {
            return None;
        };

        let participants = Participants::of(core, replica, &membership, prev)?;
        let positions = Arc::new(Positions::new(prev, participants.positions, voters.len())?);

        let (ended, report) = oneshot::channel();
        let task = RunTask {
            core: Arc::clone(core),
            replica: Arc::clone(replica),
            applier,
            positions: Arc::clone(&positions),
            applied: prev,
        };
        core.spawn(task.run(report));

        let vote = RaftVote::new_committed(prev.term.0, replica.spec.replica_id.0);
        let run = Self {
            raft: replica.raft.clone(),
            vote: layout::encode_vote(&vote).into(),
            followers: participants.followers,
            unreachable: participants.unreachable,
            next_offset: log.high_watermark,
            applied: prev,
            pending: VecDeque::new(),
            ended,
        };
        let span = Span {
            prev,
            base_offset: log.high_watermark,
            last: prev,
            taken: prev,
            known: prev,
            positions,
        };
        Some((run, span))
    }

    /// Whether the run may take another entry.
    pub(super) fn may_continue(&self, core: &NodeCore, span: &Span) -> bool {
        let entries = span.last.index.0 - span.prev.index.0;
        let slowest = span.positions.slowest().unwrap_or_default();
        let lag_entries = span.last.index.0.saturating_sub(slowest.index.0);

        entries < core.config.direct_commit_entries
            && lag_entries < LAG_ENTRIES_MAX
            && !self
                .unreachable
                .iter()
                .any(|&node| is_reachable(core, node))
    }

    /// Appends an entry to the journal, and sends it to the followers.
    pub(super) fn append(
        &mut self,
        replica: &Replica,
        span: &mut Span,
        mut command: Command,
        proposer: Proposer,
    ) -> Result<(), ProposeError> {
        let prev = span.last;
        let id = LogId {
            term: prev.term,
            index: prev.index.next(),
        };
        let local = command.local.take();
        let entry = LogEntry::new(to_raft(id), EntryPayload::Normal(command)).into_entry();
        let entry = entry.map_err(|_| ProposeError::StorageFailed)?;

        let durable = LocallyDurableEntry {
            log_id: id,
            base_offset: self.next_offset,
            offset_count: entry.offset_count(),
        };
        let positions = Arc::clone(&span.positions);
        let me = replica.spec.replica_id;
        let on_synced = Box::new(move |synced: Result<_, _>| {
            if synced.is_err() {
                return positions.note_failure();
            }
            if let Some(local) = local {
                // The send fails if the proposer has stopped waiting, which is harmless.
                drop(local.send(durable));
            }
            positions.note_durable(me, id);
        });

        let entry = replica.log.append_one(entry, on_synced);
        let entry = entry.map_err(|error| refusal(&error))?;
        debug_assert_eq!(entry.base_offset, self.next_offset);
        self.next_offset = entry.next_offset();
        span.last = id;

        for follower in &self.followers {
            let entries = vec![WireEntry(Entry::clone(&entry))];
            follower.replicate(replica, span, self.message(follower, prev, entries));
        }
        self.pending.push_back(PendingEntry { entry, proposer });
        Ok(())
    }

    /// Takes the oldest unapplied entry if it is committed. The caller must hold the lock of the state machine until it
    /// has applied the entry.
    pub(super) fn take(&mut self, span: &mut Span, committed: LogId) -> Option<PendingEntry> {
        let id = self.pending.front()?.entry.log_id();
        if id > committed {
            return None;
        }

        debug_assert_eq!(id.index, span.taken.index.next());
        span.taken = id;
        self.pending.pop_front()
    }

    /// Records that the entries up to `id` are applied. Only the followers that serve consumers learn that at once.
    pub(super) fn note_applied(&mut self, core: &NodeCore, span: &Span, id: LogId, now: Duration) {
        self.applied = self.applied.max(id);

        for follower in &self.followers {
            if !core.readers.exist(follower.route.group, follower.node, now) {
                continue;
            }

            let positions = Arc::clone(&span.positions);
            let message = self.message(follower, span.last, Vec::new());
            follower.link.append_then(message, move |reply| {
                if !is_appended(reply.ok()) {
                    positions.note_failure();
                }
            });
        }
    }

    /// Queues the report in openraft, which takes over the unapplied entries.
    pub(super) fn end(self, span: &Span) {
        if span.last == span.prev {
            return;
        }

        let report = report::queue(self.raft, span.prev, span.last, self.pending);
        // The task is gone only if the node is stopping.
        drop(self.ended.send(report));
    }

    fn message(&self, follower: &Follower, prev: LogId, entries: Vec<WireEntry>) -> AppendEntries {
        AppendEntries {
            route: follower.route,
            vote: self.vote.clone(),
            prev: Some(prev),
            commit: Some(self.applied),
            entries,
        }
    }
}

impl Follower {
    /// Sends the append with the last entry of `span`, and counts its reply.
    fn replicate(&self, replica: &Replica, span: &Span, message: AppendEntries) {
        let to = self.route.to;
        let id = span.last;
        let positions = Arc::clone(&span.positions);
        let acknowledged = Arc::clone(&replica.acknowledged);
        let asked = acknowledged.ask(to);

        self.link.append_then(message, move |reply| {
            if is_appended(reply.ok()) && acknowledged.note(to, asked, id.term, Some(id)) {
                positions.note_durable(to, id);
            } else {
                positions.note_failure();
            }
        });
    }
}

impl Participants {
    /// Returns `None` if a reachable member has not acknowledged `end`.
    fn of(
        core: &NodeCore,
        replica: &Replica,
        membership: &StoredMembership,
        end: LogId,
    ) -> Option<Self> {
        let me = replica.spec.replica_id;
        let mut participants = Self::default();

        for member in members(membership) {
            let mut position = Position {
                replica: member.replica_id,
                votes: membership.voter_ids().any(|id| id == member.replica_id.0),
                durable: replica.acknowledged.end(member.replica_id, end.term),
            };

            if member.replica_id == me {
                position.durable = replica.log.durable_log_id();
            } else if position.durable == Some(end) {
                participants.followers.push(Follower {
                    node: member.node_id,
                    route: Route {
                        group: replica.spec.group,
                        from: me,
                        to: member.replica_id,
                        to_node_uuid: member.node_uuid,
                    },
                    link: core.links.get(member.node_id)?,
                });
            } else if is_reachable(core, member.node_id) {
                return None;
            } else {
                participants.unreachable.push(member.node_id);
                continue;
            }
            participants.positions.push(position);
        }

        Some(participants)
    }
}

fn is_reachable(core: &NodeCore, node: NodeId) -> bool {
    let is_up = core.links.get(node).is_some_and(|link| link.is_up());
    is_up && !core.liveness.lock().suspects(node)
}

/// Any other reply is left to openraft, which gets the same one when it repeats the append.
fn is_appended(reply: Option<AppendReply>) -> bool {
    reply.is_some_and(|reply| reply.outcome == AppendOutcome::Appended)
}

fn refusal(error: &AppendError) -> ProposeError {
    match error {
        AppendError::Full => ProposeError::Busy,
        AppendError::Closed | AppendError::Deleted => ProposeError::ShuttingDown,
        _ => ProposeError::StorageFailed,
    }
}
