//! Lets a reader that stops at a fixed offset find out whether compaction has overtaken it.

use floe_model::{Offset, TopicPartition};

use super::Admin;
use crate::routing::{ATTEMPT_TIMEOUT, Call, RetryState, is_final};
use crate::{Error, ErrorKind};

impl Admin {
    /// Checks a read of a partition that has stopped before `end`. Returns `None` if compaction has not passed `end`.
    ///
    /// Otherwise compaction may have replaced records with newer ones beyond `end` before they were read, so keys may
    /// be missing. Read on to the returned offset, and check again.
    ///
    /// # Errors
    /// `Incompatible` if the leader's release does not support this request; `NotFound`, `Unavailable`.
    pub async fn end_after_compaction(
        &self,
        target: &TopicPartition,
        end: Offset,
    ) -> Result<Option<Offset>, Error> {
        let (client, topic) = (&self.client, &target.topic);
        let mut retry = RetryState::new(client, self.timeout);
        let mut known = client.core.layouts.topic(topic);
        loop {
            let layout = match known.take() {
                Some(layout) => layout,
                None => client.fresh_layout_of(topic, false, retry.left()).await?,
            };
            let key = layout.key(target.partition)?;
            let ask =
                |call: Call| async move { call.api.compaction_bounds(call.context, key).await };
            let outcome = match client.core.layouts.leader(key) {
                Some((_, _, addr)) => client.ask_once(&addr, ATTEMPT_TIMEOUT, ask).await,
                None => Err(client.core.layouts.missing_leader(key)),
            };
            match outcome.map_err(|error| error.in_partition(topic, target.partition)) {
                Ok(bounds) => {
                    return Ok((bounds.compacted_before > end).then_some(bounds.last_stable_offset));
                }
                Err(error) if is_final(&error) || error.kind() == ErrorKind::Incompatible => {
                    return Err(error);
                }
                Err(error) => retry.pause(error).await?,
            }
        }
    }
}
