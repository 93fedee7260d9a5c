//! The methods of [`Broker`] that `features/fetch/` implements.

use floe_model::{NodeId, Offset};
use floe_rpc::PartitionKey;
use futures::future::BoxFuture;

use crate::broker::Broker;
use crate::error::Error;
use crate::features::fetch::{
    ConnectionSessions, Fetch, FetchOptions, FetchProtocol, FetchSession, PartitionRead,
    SessionReads, Source, Wanted,
};

impl Broker {
    /// Reads record batches, waiting for `min_bytes` up to `wait_ms_max`.
    pub fn fetch(&self, request: Fetch) -> impl Future<Output = Result<Vec<PartitionRead>, Error>> {
        self.features.fetching.fetch(request, Source::Leader)
    }

    /// Like [`fetch`](Self::fetch), but followers that are in sync serve their partitions too.
    pub fn fetch_from_replicas(
        &self,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<PartitionRead>, Error>> {
        self.features
            .fetching
            .fetch(request, Source::LeaderOrFollower)
    }

    /// Reads the partitions of a session that have changed and that `protocol` admits, waiting as `options` allow.
    pub fn fetch_in_session<'a, P: FetchProtocol>(
        &'a self,
        protocol: &'a P,
        session: &'a mut FetchSession<P::Wanted>,
        options: FetchOptions,
    ) -> BoxFuture<'a, SessionReads<P::Fault>> {
        let fetching = &self.features.fetching;
        fetching.fetch_in_session(protocol, session, options, self.access_phase())
    }

    /// Stores a session for its connection's next fetch, under the client's `id` if it has one. Returns whether it was kept.
    pub fn keep_fetch_session<W: Wanted>(
        &self,
        sessions: &ConnectionSessions<W>,
        id: Option<u64>,
        session: FetchSession<W>,
    ) -> bool {
        sessions.keep(&self.features.fetching.connection_sessions, id, session)
    }

    /// Selects the follower from which a consumer should fetch a partition, starting at `offset`.
    #[must_use]
    pub fn preferred_read_replica(
        &self,
        key: PartitionKey,
        offset: Offset,
        nearby: &[NodeId],
    ) -> Option<NodeId> {
        self.features
            .fetching
            .preferred_read_replica(key, offset, nearby)
    }
}
