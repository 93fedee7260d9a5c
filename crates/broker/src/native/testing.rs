//! Gives this crate's integration tests the few internals that they need.
//!
//! A unit test that starts a node would make the library's test binary generate the whole broker again, so such tests
//! are in `tests/cluster`. The product calls nothing in this file.

use std::net::Ipv4Addr;

use floe_rpc::{
    Caller, ClientApi as _, ClientApiRequest, ClientApiResponse, Failure, GroupDescription,
    Serve as _, ServerError,
};
use futures::future::BoxFuture;

use crate::broker::Broker;
use crate::native::authorization::ClientService;
use crate::native::listener;

/// A native client that calls the request handlers without a connection, as any principal.
pub struct DirectClient(ClientService);

impl DirectClient {
    /// A client on this host that has authenticated as `caller`.
    #[must_use]
    pub fn new(broker: &Broker, caller: Caller) -> Self {
        let address = Ipv4Addr::LOCALHOST.into();
        Self(ClientService::new(broker.clone(), caller, address))
    }

    /// Handles a request, even if the client [is not admitted](Self::is_admitted).
    pub fn call(
        &self,
        request: ClientApiRequest,
    ) -> BoxFuture<'static, Result<ClientApiResponse, ServerError>> {
        let context = tarpc::context::current();
        Box::pin(self.0.clone().serve().serve(context, request))
    }

    /// Whether the listener would keep this client's connection open.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.0.is_admitted()
    }

    /// The part of a group's description that this client may see.
    #[must_use]
    pub fn shown_group(&self, group: GroupDescription) -> GroupDescription {
        self.0.shown_group(group)
    }
}

/// The error of a response, if the request failed as a whole.
#[must_use]
pub fn failure_of(response: &ClientApiResponse) -> Option<&Failure> {
    listener::failure_of(response)
}

/// Makes a node treat its users and ACLs as possibly stale, as it does after a restart.
pub fn distrust_access(broker: &Broker) {
    broker.core().metadata.trust_access(false);
}

/// What a node with a saturated disk asks of the producers of all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerLimits {
    /// The rate limit of each connection.
    pub connection_bytes_per_s: Option<u64>,
    /// The bytes in flight of a light connection, to which the others yield.
    pub light_connection_bytes: Option<u64>,
}

impl ProducerLimits {
    /// The limits that a node applies.
    #[must_use]
    pub fn applied_by(broker: &Broker) -> Self {
        let load = &broker.features.producing.load;
        let light_connection = load.congestion.light_connection();

        Self {
            connection_bytes_per_s: load.connection_limit(),
            light_connection_bytes: light_connection.map(|light| light.held_bytes),
        }
    }

    /// Puts these limits into a node's health report, until its next sample replaces the report.
    pub fn report_from(self, broker: &Broker) {
        let core = broker.core();
        let node_id = core.config.node_id;

        let mut report = core.health.report_of(node_id);
        report.producer_bytes_per_s = self.connection_bytes_per_s;
        report.light_connection_bytes = self.light_connection_bytes;

        core.health.store(node_id, report, core.env.clock.now());
        core.health.own_report_changed.notify_one();
    }
}
