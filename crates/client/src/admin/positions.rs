//! Bulk queries for monitoring consumer lag. Each sends one request to one node, without retries.

use std::collections::BTreeMap;

use floe_model::Offset;
use floe_model::ordering::CollectMap as _;
use floe_rpc::{
    ListOffsetsPart, ListedOffset, OffsetAt, PartitionKey, PositionsPage, PositionsRequest,
    RecordTime, RecordTimes,
};

use super::Admin;
use crate::Error;
use crate::error::Cause;
use crate::routing::Call;

impl Admin {
    /// Returns the committed offsets of groups that the node at `addr` coordinates.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`,
    /// `TimedOut`.
    pub async fn group_positions(
        &self,
        addr: &str,
        request: PositionsRequest,
    ) -> Result<PositionsPage, Error> {
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.group_positions(call.context, request).await }
        };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns, for each offset in `places`, the timestamp of the first record at or after it, in
    /// milliseconds since the Unix epoch. An entry is `None` if there is no such record yet, or if
    /// the node at `addr` does not lead the partition. Markers and aborted records do not count.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`,
    /// `TimedOut`.
    pub async fn record_times(
        &self,
        addr: &str,
        places: &[(PartitionKey, Offset)],
    ) -> Result<Vec<Option<i64>>, Error> {
        let found = self.next_record_times(addr, places).await?;
        Ok(found.into_iter().map(|time| time.ok().flatten()).collect())
    }

    /// Like [`Admin::record_times`], but an entry is an error if its lookup failed. `Ok(None)` therefore means that
    /// there is nothing to read at or after the offset.
    ///
    /// # Errors
    /// The same as [`Admin::record_times`].
    pub async fn next_record_times(
        &self,
        addr: &str,
        places: &[(PartitionKey, Offset)],
    ) -> Result<Vec<Result<Option<i64>, Error>>, Error> {
        let ask = |call: Call| {
            let places = places.to_vec();
            async move {
                call.api
                    .record_times(call.context, RecordTimes { places })
                    .await
            }
        };
        let asked = self.client.ask_once(addr, self.timeout, ask);
        let found = asked.await?;
        if found.len() != places.len() {
            return Err(Cause::Answer.into());
        }
        let time =
            |RecordTime { outcome, .. }| outcome.map_err(|failure| Error::refused(&failure, None));
        Ok(found.into_iter().map(time).collect())
    }

    /// Returns the high watermarks of the given partitions, which may belong to different topics.
    /// Partitions that the node at `addr` does not lead are omitted.
    ///
    /// # Errors
    /// `Unavailable`, `TimedOut`.
    pub async fn ends_led_by(
        &self,
        addr: &str,
        keys: &[PartitionKey],
    ) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
        self.offsets_led_by(addr, keys, OffsetAt::HighWatermark)
            .await
    }

    /// Like [`Admin::ends_led_by`], but returns the log start offsets.
    ///
    /// # Errors
    /// `Unavailable`, `TimedOut`.
    pub async fn starts_led_by(
        &self,
        addr: &str,
        keys: &[PartitionKey],
    ) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
        self.offsets_led_by(addr, keys, OffsetAt::Start).await
    }

    /// Like [`Admin::ends_led_by`], but returns the last stable offsets.
    ///
    /// # Errors
    /// `Unavailable`, `TimedOut`.
    pub async fn last_stable_offsets_led_by(
        &self,
        addr: &str,
        keys: &[PartitionKey],
    ) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
        self.offsets_led_by(addr, keys, OffsetAt::End).await
    }

    async fn offsets_led_by(
        &self,
        addr: &str,
        keys: &[PartitionKey],
        at: OffsetAt,
    ) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
        let parts: Vec<_> = keys
            .iter()
            .map(|&key| ListOffsetsPart { key, at })
            .collect();
        let asked = self
            .client
            .list_offsets_at(addr, parts, self.timeout)
            .await?;
        let found = |ListedOffset { key, outcome }| Some((key, outcome.ok()??));
        Ok(asked.into_iter().filter_map(found).collect_map())
    }
}
