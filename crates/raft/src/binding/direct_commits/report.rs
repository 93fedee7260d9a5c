//! Tells openraft about the entries of a run that has ended.
//!
//! Invariants:
//! - The report has its place in openraft's queue when [`queue`] returns, even if that queue is full.
//! - Openraft accepts it only as a whole, in the run's term, and directly after the entry that preceded the run.
//! - No proposer of a reported entry is told that it was refused, because the entry is in the log.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::LogId;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::Raft;
use openraft::raft::WriteOption;
use tokio::sync::oneshot;

use super::run::PendingEntry;
use crate::binding::responder::ProposalResponder;
use crate::binding::shared_applier::SharedApplier;
use crate::binding::type_config::{Command, Types, to_raft};

/// A report on its way through openraft.
pub(super) struct QueuedReport {
    /// Its last entry.
    pub(super) last: LogId,
    /// Resolves when openraft has applied, discarded or refused the report, or has stopped. It must be polled until then.
    pub(super) answered: BoxFuture<'static, ()>,
}

/// Queues the report of the entries after `prev` up to `last`. Openraft answers the proposers of `pending`.
pub(super) fn queue(
    raft: Raft<Types, SharedApplier>,
    prev: LogId,
    last: LogId,
    mut pending: VecDeque<PendingEntry>,
) -> QueuedReport {
    let (unanswered, answered) = oneshot::channel();
    let unanswered = Arc::new(unanswered);

    let first_pending = pending.front().map_or(last.index, |one| one.entry.index);
    let writes = (prev.index.0 + 1..=last.index.0).map(move |index| {
        let responder = (index >= first_pending.0).then(|| {
            let proposer = pending.pop_front().map(|one| one.proposer);
            ProposalResponder::of_report(proposer, Arc::clone(&unanswered))
        });
        (Command::unread(), responder)
    });

    let option = WriteOption::expect_last_log_id(to_raft(prev)).with_leader(prev.term.0);
    let send = async move {
        // If openraft has stopped, it drops the responders.
        drop(raft.write_many(writes).with_option(option).await);
    };
    let mut send = send.boxed();
    let is_sent = tokio::task::unconstrained(&mut send)
        .now_or_never()
        .is_some();

    let answered = async move {
        if !is_sent {
            send.await;
        }
        // Nothing is ever sent, so this ends when the last responder is dropped.
        drop(answered.await);
    };
    QueuedReport {
        last,
        answered: answered.boxed(),
    }
}
