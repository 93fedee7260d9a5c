//! Serves the `latest` request, on which get, list and watch are built.
//!
//! Invariants:
//! - A returned record is the newest of its key that this leader had committed when the request arrived, or a later one.
//!   Open and aborted transactions do not count. For a linearizable request, a majority first confirms the leadership.
//!   Far behind an open transaction, this holds only for linearizable requests for named keys: see `committed.rs`.
//! - `next_offset` never passes a record that was not looked at.
//! - If a tombstone at or after `from` may have been removed, the response says so instead of omitting the deletion.

mod changes;
mod committed;
mod locate;
mod page;
mod records;
mod tail;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, timeouts};
use floe_rpc::{KeySelection, Latest, LatestPage, Payload};

use super::Tables;
use crate::error::{Error, RetryCause};
use crate::features::fetch::WAIT_MAX;
use crate::features::tables::replica::IndexedReplica;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Partition;

/// How long a request waits for the index to catch up with the log. It is below a client's timeout, so that the
/// client receives the progress.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);
const _: () = assert!(CATCH_UP_LIMIT.as_millis() < timeouts::CLIENT_ATTEMPT.as_millis());

impl Tables {
    /// Returns one page of the newest records of the selected keys, waiting up to `wait_ms_max` if there is none.
    ///
    /// # Errors
    /// This node does not lead the partition, the topic has no key index, or the index is still being built.
    pub(crate) async fn latest(&self, mut request: Latest) -> Result<LatestPage, Error> {
        self.core.check_serving()?;
        normalize(&mut request)?;
        let (partition, _) = self.core.leader_replica(request.key).await?;
        let replica = self.indexed(&partition, request.partition_count).await?;

        let is_beyond_log = || request.from > Some(partition.log().high_watermark());
        // Only a confirmed leader can tell that an offset does not exist.
        if request.is_linearizable || is_beyond_log() {
            confirm_leadership(&replica).await?;
            if is_beyond_log() {
                return Ok(expired());
            }
        }

        let wait = Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
        let mut waited = pin!(tokio::time::sleep(wait));
        let mut may_wait = !wait.is_zero() && request.from.is_some() && request.after.is_none();

        loop {
            let page = Box::pin(page::read(self, &replica, &request)).await?;
            let is_empty = page.records.is_empty() && page.resume_after.is_none();
            if !may_wait || !is_empty || page.is_expired {
                return Ok(page);
            }

            request.from = Some(page.next_offset);
            let changed = self.wait_for_change(&replica, &request.selection, page.next_offset);
            tokio::select! {
                biased;
                // Look once more, so that the client's position moves past the records of other keys.
                () = &mut waited => may_wait = false,
                changed = changed => changed?,
            }
        }
    }

    /// Like `latest`, for a client whose offsets belong to the partition's `history`. Also returns the current
    /// history. If that is another one, the page is expired.
    ///
    /// # Errors
    /// The same as `latest`.
    pub(crate) async fn latest_in_history(
        &self,
        request: Latest,
        history: u32,
    ) -> Result<(LatestPage, u32), Error> {
        self.core.check_serving()?;
        let (partition, _) = self.core.leader_replica(request.key).await?;
        let current_history = || {
            partition
                .serving_epoch()
                .map(|epoch| partition.history(epoch))
        };

        if current_history()? != history {
            return Ok((expired(), current_history()?));
        }

        let page = self.latest(request).await?;

        // The node may have been elected again while the request waited.
        let history_after = current_history()?;
        if history_after != history {
            return Ok((expired(), history_after));
        }
        Ok((page, history))
    }

    /// Finds the key index of a local replica, and waits briefly if it is still being opened.
    async fn indexed(
        &self,
        partition: &Arc<Partition>,
        partition_count: u32,
    ) -> Result<Arc<IndexedReplica>, Error> {
        let indexes = &self.indexes;
        let topic_id = partition.key.topic_id;

        let mut state = self.core.metadata.state();
        let known_topic = state.topic(&topic_id);
        if !known_topic.is_some_and(|topic| topic.config.has_key_index()) {
            // The setting may have been changed through another node a moment ago.
            state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        }

        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        if !topic.config.has_key_index() {
            return Err(Error::invalid_request(format!(
                "the topic has no key index; enable it with: floe topic alter {} --set key.index.enable=true",
                topic.name
            )));
        }
        if topic.partitions.len() > partition_count as usize {
            let reason = "partitions were added to the topic; open the table again";
            return Err(Error::invalid_request(reason));
        }

        let opened = async {
            loop {
                let opened = indexes.opened.notified();
                match indexes.get(partition.group()) {
                    Some(replica) if Arc::ptr_eq(&replica.partition, partition) => return replica,
                    Some(_) | None => opened.await,
                }
            }
        };
        let opened = tokio::time::timeout(CATCH_UP_LIMIT, opened).await;
        opened.map_err(|_| Error::KeyIndexBehind {
            indexed: partition.log_start_offset(),
            high_watermark: partition.log().high_watermark(),
        })
    }

    /// Waits until one of the selected keys may have a record at or after `from`. Fails when this node stops leading.
    async fn wait_for_change(
        &self,
        replica: &IndexedReplica,
        selection: &KeySelection,
        from: Offset,
    ) -> Result<(), Error> {
        let waiting = &self.indexes.waiting;
        let _permit = waiting
            .try_acquire()
            .map_err(|_| Error::Retry(RetryCause::TooManyWatches))?;

        let leadership_changed = replica.leadership_changed.notified();
        replica.partition.serving_epoch()?;
        let registration = replica.waiters.register(selection);
        // Records that were indexed before the registration have not woken it.
        if changes::may_have_changed(replica, selection, from) {
            return Ok(());
        }

        tokio::select! {
            biased;
            () = registration.changed() => {}
            () = leadership_changed => {}
            () = replica.closed.cancelled() => return Err(Error::NotLeader(None)),
            () = self.core.draining.cancelled() => return Err(Error::ShuttingDown),
        }

        replica.partition.serving_epoch().map(drop)
    }
}

/// Confirms with a majority that this replica still leads (Raft's read index).
async fn confirm_leadership(replica: &IndexedReplica) -> Result<(), Error> {
    let partition = &replica.partition;
    let round = async { partition.raft().read_index().await.is_ok() };
    if replica.read_index.confirm(round).await {
        return Ok(());
    }

    // Prefer the partition's own error, which is more specific.
    partition.serving_epoch()?;
    Err(Error::Retry(RetryCause::LeadershipUnconfirmed))
}

/// Checks the limits of a request, sorts its keys, and drops those of earlier pages.
fn normalize(request: &mut Latest) -> Result<(), Error> {
    let (count, key_bytes) = match &request.selection {
        KeySelection::Keys(keys) => (keys.len(), keys.iter().map(|key| key.len()).sum()),
        KeySelection::Prefix(prefix) => (1, prefix.len()),
    };
    if count > Latest::KEYS_MAX || key_bytes > Latest::BYTES_MAX {
        return Err(Error::invalid_request(format!(
            "the request has {count} keys of {key_bytes} bytes in total; the limits are {} keys and {} bytes",
            Latest::KEYS_MAX,
            Latest::BYTES_MAX
        )));
    }
    if request.from.is_some_and(|from| from < Offset::ZERO) {
        return Err(Error::invalid_request("the offset must not be negative"));
    }

    if let KeySelection::Keys(keys) = &mut request.selection {
        let after = request.after.as_deref();
        keys.retain(|key| Some(&key[..]) > after);
        keys.sort_unstable_by(|Payload(left), Payload(right)| left.cmp(right));
        keys.dedup();
    }

    request.records_max = request.records_max.clamp(1, Latest::KEYS_MAX as u32);
    request.bytes_max = request.bytes_max.min(Latest::BYTES_MAX as u32);
    Ok(())
}

fn expired() -> LatestPage {
    LatestPage {
        is_expired: true,
        ..LatestPage::default()
    }
}

/// Waits until the index has reached the last stable offset, and returns the offset up to which it is complete.
async fn catch_up(replica: &IndexedReplica) -> Result<Offset, Error> {
    let stable_end = replica.partition.last_stable_offset();
    let mut progress = replica.progress.subscribe();
    let covered = progress.wait_for(|progress| progress.covers(stable_end));
    replica.awaited.notify_one();

    match tokio::time::timeout(CATCH_UP_LIMIT, covered).await {
        Ok(Ok(progress)) => Ok(progress.end),
        Ok(Err(_)) | Err(_) => Err(behind(replica)),
    }
}

fn behind(replica: &IndexedReplica) -> Error {
    Error::KeyIndexBehind {
        indexed: replica.index.end(),
        high_watermark: replica.partition.log().high_watermark(),
    }
}
