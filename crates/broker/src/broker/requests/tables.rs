//! The methods of [`Broker`] that `features/tables/` implements.

use floe_rpc::{Latest, LatestPage, LocateKeys};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    pub(crate) fn locate_keys(
        &self,
        request: LocateKeys,
    ) -> impl Future<Output = Result<Vec<Option<Vec<u16>>>, Error>> {
        self.features.tables.locate_keys(request)
    }

    /// Returns one page of the newest records of the selected keys, waiting up to `wait_ms_max` if there is none.
    pub fn latest(&self, request: Latest) -> impl Future<Output = Result<LatestPage, Error>> {
        self.features.tables.latest(request)
    }

    /// Like [`Broker::latest`], for a client whose offsets belong to the partition's `history`.
    pub fn latest_in_history(
        &self,
        request: Latest,
        history: u32,
    ) -> impl Future<Output = Result<(LatestPage, u32), Error>> {
        self.features.tables.latest_in_history(request, history)
    }
}
