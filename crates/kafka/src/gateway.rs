//! The Kafka ports of a node: one acceptor task, which owns all Kafka connections.
//!
//! Invariant: all listeners share the limits on connections and memory, and the fetch sessions.

use std::net::SocketAddr;
use std::sync::Arc;

use floe_broker::api::ListenerId;
use floe_broker::{BoundPort, Broker, WarningLimit, accept_all};
use floe_env::{ClientPriority, Env, Listener, UnauthenticatedConnections};
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::GatewayLimits;
use crate::api::fetch::sessions::FetchSessions;
use crate::connection::addresses::Addresses;
use crate::connection::element_budget::ElementBudget;
use crate::connection::request_budget::RequestBudget;
use crate::connection::{ConnectionSetting, serve};
use crate::context::{GatewayCore, KafkaListener};
use crate::lookup::missing_topics::MissingTopics;

/// How many requests may list or describe groups at the same time. Coordinators build these responses before they count
/// against the memory budget.
const GROUP_DESCRIPTIONS_MAX: usize = 32;
/// The pause after a failed accept, which avoids a busy loop when file descriptors run out.
const ACCEPT_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

/// A running gateway.
pub struct Gateway {
    local_addr: SocketAddr,
    draining: CancellationToken,
    acceptor: JoinHandle<()>,
}

impl Gateway {
    /// Serves `broker` on the bound Kafka port of the default listener.
    #[must_use]
    pub fn start(
        listener: Box<dyn Listener>,
        broker: Broker,
        env: &Env,
        limits: GatewayLimits,
    ) -> Self {
        let port = (ListenerId::Default, listener);
        Self::start_on(port, Vec::new(), broker, env, limits)
    }

    /// Serves `broker` on the bound Kafka ports of one or more listeners.
    #[must_use]
    pub fn start_on(
        first: BoundPort,
        others: Vec<BoundPort>,
        broker: Broker,
        env: &Env,
        limits: GatewayLimits,
    ) -> Self {
        let local_addr = first.1.local_addr();
        let mut ports = vec![first];
        ports.extend(others);

        let draining = CancellationToken::new();
        let fetch_sessions = Arc::new(FetchSessions::new(broker.config().memory));
        fetch_sessions.report_to(&broker, &env.clock);
        let shared = Arc::new(GatewayCore {
            fetch_sessions,
            broker,
            env: env.clone(),
            group_descriptions: tokio::sync::Semaphore::new(GROUP_DESCRIPTIONS_MAX),
            elements: ElementBudget::new(limits.elements_max),
            response_wait_limit: limits.response_wait_limit,
            missing_topics: MissingTopics::default(),
            warnings: WarningLimit::default(),
            unauthenticated: UnauthenticatedConnections::for_clients(limits.connections_max),
            addresses: Addresses::default(),
            share_sessions: Arc::default(),
        });

        let setting = ConnectionSetting {
            shared,
            limits,
            budget: RequestBudget::new(&limits),
            draining: draining.clone(),
        };

        let acceptor = env.spawn.task(accept(ports, setting));
        Self {
            local_addr,
            draining,
            acceptor,
        }
    }

    /// The bound address of the first port.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Stops accepting connections and requests, answers the pending requests, and closes all
    /// connections. This takes about `GatewayLimits::drain_limit` at most.
    pub async fn shutdown(self) {
        self.draining.cancel();
        if let Err(error) = self.acceptor.await {
            tracing::warn!(%error, "the Kafka gateway task failed");
        }
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway")
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

async fn accept(ports: Vec<BoundPort>, setting: ConnectionSetting) {
    let mut incoming = accept_all(ports);
    let mut connections = JoinSet::new();
    let broker = &setting.shared.broker;
    let descriptors = &broker.config().client_descriptors;

    loop {
        let accepted = tokio::select! {
            biased;
            () = setting.draining.cancelled() => None,
            // A task keeps its memory, and counts against the limit, until it is joined.
            Some(_) = connections.join_next() => continue,
            accepted = incoming.next() => accepted,
        };

        match accepted {
            None => break,
            Some((id, Ok(connection))) => {
                let admit = || {
                    while connections.try_join_next().is_some() {}
                    let has_room = connections.len() < setting.limits.connections_max;
                    descriptors
                        .take(ClientPriority::Application)
                        .filter(|_| has_room)
                };
                let unauthenticated = &setting.shared.unauthenticated;
                if let Some(permit) = unauthenticated.admit_or_displace(admit).await {
                    let listener = KafkaListener::of(id, broker.config());
                    let serving = serve(connection, listener, setting.clone());
                    connections.spawn(serving.map(move |()| drop(permit)));
                    continue;
                }

                broker.gateway_metrics().connection_refused();
                if let Some(left_out) = setting.shared.may_warn() {
                    let peer_addr = connection.peer_addr;
                    tracing::warn!(%peer_addr, left_out, "too many Kafka connections");
                }
            }
            Some((_, Err(error))) => {
                broker.gateway_metrics().connection_refused();
                if let Some(left_out) = setting.shared.may_warn() {
                    tracing::warn!(%error, left_out, "failed to accept a Kafka connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    drop(incoming);
    // Each connection ends itself within `drain_limit`, so only one that is stuck is aborted.
    let limit = setting.limits.drain_limit * 2;
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limit, drained).await.is_err() {
        connections.shutdown().await;
    }
}
