//! [`Job`]: one delivery of a record.
//!
//! Invariant: every job sends exactly one outcome to its consumer's task.

use std::sync::Arc;
use std::time::Duration;

use floe_record::EncodedHeaders;
use floe_rpc::JobOutcome;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::driver::Command;
use crate::error::Cause;
use crate::{Error, Message};

const DELAY_MAX: Duration = Duration::from_secs(12 * 3600);

/// The record for the application's next job. Until a poll takes it, the consumer's task can give it back.
pub(super) type Offer = Arc<Mutex<Option<Unseen>>>;

/// A locked record that the application has not taken yet.
#[derive(Debug)]
pub(super) struct Unseen {
    pub(super) id: u64,
    /// The message without its headers, which take much more memory once they are decoded.
    pub(super) message: Message,
    pub(super) headers: EncodedHeaders,
    pub(super) deliveries: u16,
    pub(super) fetched_at: Duration,
    pub(super) lost: CancellationToken,
}

/// A record that is locked for this consumer, which [renews](crate::QueueBuilder::renew_for) the lock and takes it along to
/// a new leader. Dropping a job is like [`retry`](Self::retry).
///
/// The methods that finish a job return when the outcome is on the disks of a majority. After an error, the record may
/// be delivered again. The error is `Fenced` if the lock was [lost](Self::lost).
#[derive(Debug)]
pub struct Job {
    message: Message,
    deliveries: u16,
    id: u64,
    lost: CancellationToken,
    commands: mpsc::Sender<Command>,
    /// The outcome if the job is dropped, or `None` once another has been sent.
    when_dropped: Option<JobOutcome>,
}

impl Job {
    pub(super) fn new(record: Unseen, commands: mpsc::Sender<Command>) -> Self {
        Self {
            message: Message {
                headers: record.headers.to_vec(),
                ..record.message
            },
            deliveries: record.deliveries,
            id: record.id,
            lost: record.lost,
            commands,
            when_dropped: Some(JobOutcome::Retry(None)),
        }
    }

    /// The record.
    #[must_use]
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// The number of this delivery, starting at 1. A delivery that a leader change has interrupted is not counted.
    #[must_use]
    pub fn deliveries(&self) -> u16 {
        self.deliveries
    }

    /// Completes when the consumer learns that it has lost the lock, so that another consumer may have the record. Stop
    /// the work then. It does not complete merely because the cluster is unreachable. This method is cancel safe.
    pub async fn lost(&self) {
        self.lost.cancelled().await;
    }

    /// Accepts the record, which the queue then never delivers again.
    ///
    /// Once this future has been polled, the outcome is sent even if it is dropped.
    ///
    /// # Errors
    /// `Fenced`, `Unavailable`, `TimedOut`, `Closed`.
    pub async fn ack(self) -> Result<(), Error> {
        self.finish(JobOutcome::Accept).await
    }

    /// Lets the queue deliver the record again after its backoff. At the delivery limit, it becomes a dead letter.
    ///
    /// Once this future has been polled, the outcome is sent even if it is dropped.
    ///
    /// # Errors
    /// The same as [`ack`](Self::ack).
    pub async fn retry(self) -> Result<(), Error> {
        self.finish(JobOutcome::Retry(None)).await
    }

    /// Like [`retry`](Self::retry), with `delay` instead of the backoff. A delay above 12 hours is reduced to that.
    ///
    /// Once this future has been polled, the outcome is sent even if it is dropped.
    ///
    /// # Errors
    /// The same as [`ack`](Self::ack).
    pub async fn retry_after(self, delay: Duration) -> Result<(), Error> {
        let delay_ms = u32::try_from(delay.min(DELAY_MAX).as_millis()).ok();
        self.finish(JobOutcome::Retry(delay_ms)).await
    }

    /// Makes the record a dead letter, which carries the first 200 bytes of `reason`.
    ///
    /// Once this future has been polled, the outcome is sent even if it is dropped.
    ///
    /// # Errors
    /// The same as [`ack`](Self::ack).
    pub async fn reject(self, reason: impl AsRef<str>) -> Result<(), Error> {
        let reason = reason.as_ref().chars().take(200).collect();
        self.finish(JobOutcome::Reject(reason)).await
    }

    /// Gives back a record on which no work was done. This delivery does not count, and there is no backoff.
    ///
    /// Once this future has been polled, the outcome is sent even if it is dropped.
    ///
    /// # Errors
    /// The same as [`ack`](Self::ack).
    pub async fn give_back(self) -> Result<(), Error> {
        self.finish(JobOutcome::Return).await
    }

    async fn finish(mut self, outcome: JobOutcome) -> Result<(), Error> {
        let (reply, done) = oneshot::channel();
        self.when_dropped = None;
        let command = Command::Finish(self.id, outcome, Some(reply));
        drop(self.commands.try_send(command));

        let finished = done.await.unwrap_or_else(|_| Err(Cause::Closed.into()));
        finished.map_err(|error| error.in_partition(&self.message.topic, self.message.partition))
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(outcome) = self.when_dropped.take() {
            let command = Command::Finish(self.id, outcome, None);
            drop(self.commands.try_send(command));
        }
    }
}
