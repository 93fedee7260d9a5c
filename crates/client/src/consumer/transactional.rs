//! Commits a consumer's offsets in a transaction, and returns the consumer to its committed offsets if that fails.
//!
//! Invariants:
//! - After a transaction that was not committed, the consumer returns the transaction's messages again.
//! - After a transaction whose outcome is unknown, the consumer reads its offsets from the group coordinator, which
//!   responds only when the outcome is decided.

use std::time::Duration;

use floe_rpc::{ProducerIdentity, StageOffsets};

use super::Consumer;
use super::assignment::Commit;
use super::shared::ConsumerCore;
use super::unfinished::FinishedBy;
use crate::Error;
use crate::error::Cause;
use crate::routing::Call;

/// The offsets of a transaction that is being committed. Dropping this value moves the consumer to where it must
/// continue, so that a cancelled commit is handled like a failed one.
pub(crate) struct TransactionalOffsets<'a> {
    shared: &'a ConsumerCore,
    commit: Commit,
    outcome: Outcome,
}

enum Outcome {
    NotCommitted,
    Unknown,
    Committed,
}

impl Consumer {
    /// Returns every partition to the offset that this consumer committed last, or to the offset at which it began to
    /// read. A seek counts as a new beginning unless it passes a member's uncommitted messages. Call this after aborting
    /// a transaction, to process its messages again.
    pub fn rewind(&mut self) {
        self.shared.rewind();
    }

    /// Takes the position of every partition that has uncommitted progress.
    pub(crate) fn offsets_for_transaction(&mut self) -> Result<TransactionalOffsets<'_>, Error> {
        let group = self.shared.group.as_ref().ok_or(Cause::NoGroup)?;
        if group.auto_commit.is_some() {
            let option = "the consumer";
            let range = "built with manual_commit to commit in a transaction";
            return Err(Cause::Option { option, range }.into());
        }
        let mut holding = self.shared.holding.lock();
        if holding.finished_by != FinishedBy::NextPoll {
            // The output of a message behind an unfinished one would be committed without its offset.
            let option = "the consumer";
            let range = "used without an offset store to commit in a transaction";
            return Err(Cause::Option { option, range }.into());
        }

        holding.finish();
        let commit = holding.commit_positions();
        drop(holding);
        Ok(TransactionalOffsets {
            shared: &self.shared,
            commit,
            outcome: Outcome::NotCommitted,
        })
    }
}

impl ConsumerCore {
    fn rewind(&self) {
        self.holding.lock().rewind();
        self.fetch_wake.notify_one();
        self.member_wake.notify_one();
    }
}

impl TransactionalOffsets<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.commit.progress.is_empty()
    }

    /// Adds the offsets to the producer's open transaction.
    ///
    /// # Errors
    /// `Fenced` if a partition was lost with uncommitted messages, because its next owner processes them again.
    pub(crate) async fn stage(
        &self,
        transactional_id: &str,
        producer: ProducerIdentity,
        timeout: Duration,
    ) -> Result<(), Error> {
        let shared = self.shared;
        let group = shared.group.as_ref().ok_or(Cause::NoGroup)?;
        if !self.is_empty() {
            let ask = |call: Call| {
                let request = StageOffsets {
                    transactional_id: transactional_id.to_owned(),
                    producer,
                    commit: shared.commit_request(group, &self.commit),
                };
                async move { call.api.stage_offsets(call.context, request).await }
            };
            let client = &shared.client;
            client
                .ask_coordinator(&group.coordinator, timeout, ask)
                .await?;
        }
        // Check for losses last. From now on, a member that is assigned one of these partitions waits for the
        // transaction's outcome, so only an earlier loss can cause a message to be processed twice.
        shared.holding.lock().report_lost()
    }

    pub(crate) fn commit_requested(&mut self) {
        self.outcome = Outcome::Unknown;
    }

    pub(crate) fn committed(mut self) {
        self.outcome = Outcome::Committed;
    }
}

impl Drop for TransactionalOffsets<'_> {
    fn drop(&mut self) {
        let shared = self.shared;
        match self.outcome {
            Outcome::NotCommitted => shared.rewind(),
            Outcome::Unknown => {
                // The next heartbeat response assigns the partitions again, which reads their committed offsets.
                shared.holding.lock().remember_begins();
                shared.lose_all();
                shared.holding.lock().forget_losses();
                shared.request_heartbeat();
            }
            Outcome::Committed => {
                let mut holding = shared.holding.lock();
                holding.committed(&self.commit);
                // The transaction has also committed the messages of partitions that were lost after staging.
                holding.forget_losses();
                drop(holding);
                shared.member_wake.notify_one();
            }
        }
    }
}
