//! Decides when a get does without a partition, and remembers the outage so that later gets need not wait as long.
//!
//! Invariants:
//! - A partition whose leader asks for more time is not skipped.
//! - Every get tries every partition, and a response ends the outage.

use std::time::Duration;

use floe_model::ErrorCode;
use floe_rpc::Payload;

use super::Table;
use crate::error::Cause;
use crate::{Error, Message};

/// How long a get retries a partition that it can do without. An election takes less time.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// How long an outage is remembered, and how long a get tries the partition meanwhile.
const REMEMBERED_FOR: Duration = Duration::from_secs(15);
const PROBE_LIMIT: Duration = Duration::from_millis(100);
/// A leader can hold a request for a second, so a shorter silence than this proves nothing.
const SILENCE_MIN: Duration = Duration::from_millis(1400);

impl Table {
    pub(super) fn outage_after(&self) -> Duration {
        OUTAGE_AFTER.min(self.timeout / 2)
    }

    pub(super) fn has_outage(&self, partition: u32) -> bool {
        let core = &self.client.core;
        let outages = core.tables.outages.lock();
        outages
            .get(&(self.topic_id, partition))
            .is_some_and(|until| core.env.clock.now() < *until)
    }

    fn set_outage(&self, partition: u32, is_down: bool) {
        let (core, key) = (&self.client.core, (self.topic_id, partition));
        let (now, mut outages) = (core.env.clock.now(), core.tables.outages.lock());
        outages.retain(|one, until| *one != key && now < *until);
        if is_down {
            outages.insert(key, now + REMEMBERED_FOR);
        }
    }

    /// Reads keys from a partition. With `may_skip`, returns `None` for the records if the partition is unavailable.
    pub(super) async fn read_or_skip(
        &self,
        partition: u32,
        keys: Vec<Payload>,
        may_skip: bool,
    ) -> Result<(u32, Option<Vec<Message>>), Error> {
        if !may_skip || keys.is_empty() {
            return Ok((partition, Some(self.all_pages(partition, keys).await?)));
        }
        let mut table = self.clone().timeout(self.outage_after());
        if self.has_outage(partition) {
            // A request without keys waits for no transaction.
            let probe = self.clone().timeout(PROBE_LIMIT.min(table.timeout));
            match Box::pin(probe.end_of(partition)).await {
                Err(error) if error.is_retriable() && !needs_time(&error) => {
                    return Ok((partition, None));
                }
                Ok(_) | Err(_) => self.set_outage(partition, false),
            }
        }
        let messages = match table.all_pages(partition, keys.clone()).await {
            Err(error) if needs_time(&error) || may_be_waiting(&error) => {
                table.timeout = self.timeout - table.timeout;
                Some(Box::pin(table.all_pages(partition, keys)).await?)
            }
            Err(error) if error.is_retriable() => {
                self.set_outage(partition, true);
                None
            }
            read => Some(read?),
        };
        Ok((partition, messages))
    }
}

fn needs_time(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::Busy | ErrorCode::OffsetNotAvailable)
    )
}

/// Whether the timeout was too short to tell a leader that holds the request from one that has failed.
fn may_be_waiting(error: &Error) -> bool {
    if let Cause::DeadlineExceeded {
        last: Some(last), ..
    } = error.cause()
    {
        return may_be_waiting(last);
    }
    matches!(error.cause(), Cause::NoAnswer { after, .. } if *after < SILENCE_MIN)
}
