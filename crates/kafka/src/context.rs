//! What a request handler may use: the node, its machine, and who asks.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use floe_access::{Credential, Mechanism, Principal, Protocol, UserName};
use floe_broker::api::ClientListener;
use floe_broker::{AuditedChange, Broker, OpenSession, WarningLimit};
use floe_env::{Env, UnauthenticatedConnections};
use tokio_util::sync::CancellationToken;

use crate::api::fetch::sessions::FetchSessions;
use crate::api::offset_commit::standalone::StandaloneCommits;
use crate::connection::addresses::Addresses;
use crate::connection::throttle::Pause;
use crate::errors::admin::AdminError;
use crate::lookup::endpoints::Endpoints;
use crate::lookup::missing_topics::MissingTopics;
use crate::security::pattern_subscription::PatternSubscription;

/// What all connections of a gateway share.
pub(crate) struct GatewayCore {
    pub(crate) broker: Broker,
    pub(crate) env: Env,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) missing_topics: MissingTopics,
    pub(crate) warnings: WarningLimit,
    pub(crate) strangers: UnauthenticatedConnections,
    pub(crate) addresses: Addresses,
}

impl GatewayCore {
    /// Whether there may be a warning of what a client did, and if so how many were left out
    /// before it.
    pub(crate) fn may_warn(&self) -> Option<u64> {
        self.warnings.allow(self.env.clock.now())
    }
}

/// One request's surroundings. Handlers keep no state between requests but in [`GatewayCore`] and
/// [`ConnectionMemory`].
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) shared: Arc<GatewayCore>,
    /// How the client calls itself.
    pub(crate) client_id: Option<Arc<str>>,
    /// Where it connects from.
    pub(crate) peer_addr: SocketAddr,
    /// Who it is.
    pub(crate) principal: Arc<Principal>,
    pub(crate) connection: Arc<ConnectionMemory>,
    /// Keeps the session tracked for as long as any request of it is in progress.
    session: Option<Arc<OpenSession>>,
}

/// What is remembered from one request of a connection to the next.
#[derive(Debug, Default)]
pub(crate) struct ConnectionMemory {
    /// When it is read again.
    pub(crate) pause: Pause,
    pub(crate) pattern: PatternSubscription,
    /// Cancelled when the connection's user is deleted.
    pub(crate) session_ended: CancellationToken,
    pub(crate) standalone_commits: StandaloneCommits,
}

impl RequestContext {
    /// A connection of a stranger.
    pub(crate) fn new(shared: Arc<GatewayCore>, peer_addr: SocketAddr) -> Self {
        Self {
            shared,
            client_id: None,
            peer_addr,
            principal: Arc::new(Principal::anonymous(peer_addr.ip()).via(Protocol::Kafka)),
            connection: Arc::default(),
            session: None,
        }
    }

    /// Makes an authenticated user the principal of the connection; see [`Broker::open_session`].
    pub(crate) fn open_session(
        &mut self,
        user: UserName,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
    ) {
        let principal = Principal::user(user, self.peer_addr.ip()).via(Protocol::Kafka);
        let ended = self.connection.session_ended.clone();
        let session = self
            .broker()
            .open_session(principal, credential, mechanism, ended);
        self.principal = Arc::new(session.principal().clone());
        self.session = Some(Arc::new(session));
    }

    /// Starts the audit record of a change that this client is authorized to make.
    pub(crate) fn audit(&self, action: &'static str, resource: impl Display) -> AuditedChange {
        AuditedChange::begin(&self.principal, action, resource)
    }

    /// Logs that the gateway refused an authorized change before passing it to the broker.
    pub(crate) fn audit_refusal(
        &self,
        action: &'static str,
        resource: impl Display,
        error: &AdminError,
    ) {
        self.audit(action, resource).failed(&error.message);
    }

    /// Logs that this client failed to authenticate.
    pub(crate) fn audit_failed_authentication(&self, user: Option<&str>, reason: &str) {
        let (broker, address) = (self.broker(), self.peer_addr.ip());
        broker.audit_failed_authentication(Protocol::Kafka, address, user, reason);
    }

    /// Notes how the client calls itself in a request.
    pub(crate) fn note_client_id(&mut self, client_id: Option<&str>) {
        if self.client_id.as_deref() != client_id {
            self.client_id = client_id.map(Arc::from);
        }
    }

    /// The node that serves the request.
    pub(crate) fn broker(&self) -> &Broker {
        &self.shared.broker
    }

    /// The machine.
    pub(crate) fn env(&self) -> &Env {
        &self.shared.env
    }

    /// Where Kafka clients reach each node now.
    pub(crate) fn endpoints(&self) -> Endpoints {
        Endpoints::of(&self.shared.broker.nodes(ClientListener::Kafka))
    }
}
