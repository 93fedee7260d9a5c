//! [`OffsetStore`]: lets any task report which messages it has processed.

use std::sync::{Arc, Weak};

use super::shared::ConsumerCore;
use super::unfinished::{FinishedBy, MessageId};
use super::{CALL_TIMEOUT, Consumer};
use crate::error::Cause;
use crate::{Error, Message};

/// Marks a consumer's messages as processed, from any task and in any order. Returned by
/// [`Consumer::offset_store`]. Cloning is cheap.
///
/// A partition is committed up to its first message that has not been stored. Unlike with librdkafka, storing a
/// message says nothing about earlier ones, so **store every message**, including those that you ignore. A partition
/// with a million missing messages returns an error, and stops until a seek to the first of them.
#[derive(Clone, Debug)]
pub struct OffsetStore {
    consumer: Weak<ConsumerCore>,
}

impl Consumer {
    /// Returns a handle that marks messages as processed. A message that is returned after this call is committed
    /// only when it has been [stored](OffsetStore::store), and a rebalance waits for that for up to half of the
    /// [rebalance timeout](crate::ConsumerBuilder::rebalance_timeout).
    #[must_use = "messages are no longer committed unless they are stored"]
    pub fn offset_store(&mut self) -> OffsetStore {
        self.shared.holding.lock().finished_by = FinishedBy::Store;
        OffsetStore {
            consumer: Arc::downgrade(&self.shared),
        }
    }
}

impl OffsetStore {
    /// Marks a message of this consumer, or a clone of it, as processed. This sends no request.
    ///
    /// Returns `false`, and has no effect, if the consumer has since closed, given up the partition, or seeked back to
    /// this message or an earlier one.
    pub fn store(&self, message: &Message) -> bool {
        let Ok(consumer) = running(&self.consumer) else {
            return false;
        };
        let mut holding = consumer.holding.lock();
        let Some(partition) = holding.origin_of(&MessageId::of(message)) else {
            return false;
        };

        partition.unfinished.finish(message.offset);
        if partition.is_revoked {
            consumer.member_wake.notify_one();
        }
        true
    }

    /// Commits the stored messages now. With auto-commit, this is optional.
    ///
    /// If this future is dropped, the commit may still take effect, but never after a later one.
    ///
    /// # Errors
    /// The same as [`Consumer::commit`], and `Closed`.
    pub async fn commit(&self) -> Result<(), Error> {
        let consumer = running(&self.consumer)?;
        let commit = consumer.holding.lock().commit_processed(|_| true);

        consumer.commit_each(commit, CALL_TIMEOUT).await?;
        consumer.holding.lock().report_lost()
    }
}

/// Handles do not keep a consumer alive, because its subscribers wait for the end of its events.
pub(super) fn running(consumer: &Weak<ConsumerCore>) -> Result<Arc<ConsumerCore>, Error> {
    match consumer.upgrade() {
        Some(consumer) if !consumer.stop.is_cancelled() => Ok(consumer),
        _ => Err(Cause::Closed.into()),
    }
}
