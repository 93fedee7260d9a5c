//! The methods of [`Broker`] that `features/advice/` implements.

use std::net::IpAddr;

use floe_model::GroupName;
use floe_rpc::{ClientReport, UnreadQuery, UnreadRecord};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::health::advice::Sees;
use crate::features::produce::Produce;

impl Broker {
    /// Remembers the sender of a produce request that does not wait for a majority of the replicas.
    pub fn observe_producer(&self, client_id: &str, host: IpAddr, request: &Produce) {
        self.features
            .advice
            .observe_producer(client_id, host, request)
    }

    pub(crate) fn client_report(
        &self,
        only: Option<GroupName>,
        sees: Sees<'_>,
    ) -> impl Future<Output = Result<ClientReport, Error>> {
        self.features.advice.client_report(only, sees)
    }

    pub(crate) fn unread_records(
        &self,
        queries: Vec<UnreadQuery>,
    ) -> impl Future<Output = Result<Vec<Option<UnreadRecord>>, Error>> {
        self.features.advice.unread_records(queries)
    }
}
