//! What nodes observe about producers and consumers, from which `floe doctor` derives advice.

use floe_model::GroupName;
use floe_rpc::{ClientReport, UnreadQuery, UnreadRecord};

use super::Admin;
use crate::Error;
use crate::routing::Call;

impl Admin {
    /// Returns what the node at `addr` has observed about its clients, or only about `group`.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn client_report(
        &self,
        addr: &str,
        group: Option<&GroupName>,
    ) -> Result<ClientReport, Error> {
        let ask =
            |call: Call| async move { call.api.client_report(call.context, group.cloned()).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns the first unread record for each query. An entry is `None` if there is no such record, or if the node
    /// at `addr` cannot read the partition as its leader.
    ///
    /// # Errors
    /// As for [`Self::client_report`].
    pub async fn unread_records(
        &self,
        addr: &str,
        queries: &[UnreadQuery],
    ) -> Result<Vec<Option<UnreadRecord>>, Error> {
        let mut records = Vec::with_capacity(queries.len());
        for chunk in queries.chunks(UnreadQuery::PER_REQUEST_MAX) {
            let ask = |call: Call| async move {
                call.api.unread_records(call.context, chunk.to_vec()).await
            };
            let asked = self.client.ask_once(addr, self.timeout, ask);
            records.extend(asked.await?);
        }
        Ok(records)
    }
}
