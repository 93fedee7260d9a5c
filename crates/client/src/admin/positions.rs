//! Bulk queries for monitoring consumer lag. Each sends one request to one node, without retries.

use std::collections::BTreeMap;

use floe_model::Offset;
use floe_rpc::{
    ListOffsets, ListOffsetsPart, ListedOffset, OffsetAt, PartitionKey, PositionsPage,
    PositionsRequest, RecordTime, RecordTimes,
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
        self.client
            .ask_newer(addr, "group_positions", self.timeout, ask)
            .await
    }

    /// Returns, for each offset in `places`, the timestamp of the first record at or after it, in
    /// milliseconds since the Unix epoch. An entry is `None` if there is no such record yet, or if
    /// the node at `addr` does not lead the partition.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`,
    /// `TimedOut`.
    pub async fn record_times(
        &self,
        addr: &str,
        places: &[(PartitionKey, Offset)],
    ) -> Result<Vec<Option<i64>>, Error> {
        let ask = |call: Call| {
            let places = places.to_vec();
            async move {
                call.api
                    .record_times(call.context, RecordTimes { places })
                    .await
            }
        };
        let asked = self
            .client
            .ask_newer(addr, "record_times", self.timeout, ask);
        let found = asked.await?;
        if found.len() != places.len() {
            return Err(Cause::Answer.into());
        }
        let time = |RecordTime { outcome, .. }| outcome.ok().flatten();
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
        let at = OffsetAt::End;
        let ask = |call: Call| {
            let parts = keys.iter().map(|&key| ListOffsetsPart { key, at });
            let parts = parts.collect();
            async move {
                call.api
                    .list_offsets(call.context, ListOffsets { parts })
                    .await
            }
        };
        let control = &self.client.core.control;
        let found = |ListedOffset { key, outcome }| Some((key, outcome.ok()??));
        let asked = control.ask(addr, self.timeout, false, ask).await?;
        Ok(asked.into_iter().filter_map(found).collect())
    }
}
