//! The context of a request handler: the broker, the environment and the client's identity.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use floe_access::{Credential, Mechanism, Principal, Protocol, UserName, VerifiedToken};
use floe_broker::api::{
    AuthenticationMethod, AuthenticationMethods, ClientListener, ConnectionSessions, Error,
    KnownNode, ListenerId,
};
use floe_broker::{
    Admin, AuditedChange, Broker, NodeConfig, OpenSession, ProducerAccount, WarningLimit,
};
use floe_env::{Env, Port, UnauthenticatedConnections};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::api::end_txn::early_commits::EarlyCommits;
use crate::api::fetch::redirects::Redirects;
use crate::api::fetch::sessions::{FetchSessions, PartitionFetch};
use crate::api::offset_commit::former_member::FormerMembership;
use crate::api::offset_commit::standalone::StandaloneCommits;
use crate::connection::addresses::Addresses;
use crate::connection::element_budget::ElementBudget;
use crate::connection::throttle::Pause;
use crate::errors::admin::AdminError;
use crate::lookup::endpoints::Endpoints;
use crate::lookup::missing_topics::MissingTopics;
use crate::security::pattern_subscription::PatternCache;
use crate::share::sessions::{SessionOwner, ShareSessions};

/// What all connections of a gateway share.
pub(crate) struct GatewayCore {
    pub(crate) broker: Broker,
    pub(crate) env: Env,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    /// Limits the group descriptions in progress, which coordinators can build faster than connections take them.
    pub(crate) group_descriptions: Semaphore,
    pub(crate) elements: ElementBudget,
    /// How long a large response may wait for memory.
    pub(crate) response_wait_limit: Duration,
    pub(crate) missing_topics: MissingTopics,
    pub(crate) warnings: WarningLimit,
    pub(crate) unauthenticated: UnauthenticatedConnections,
    pub(crate) addresses: Addresses,
    pub(crate) share_sessions: Arc<ShareSessions>,
}

impl GatewayCore {
    /// Rate-limits log warnings about clients. Returns `None` if a warning must be suppressed now. Otherwise
    /// returns the number of warnings that were suppressed since the last one was logged.
    pub(crate) fn may_warn(&self) -> Option<u64> {
        self.warnings.allow(self.env.clock.now())
    }
}

/// The listener that a connection arrived on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KafkaListener {
    id: ListenerId,
    /// The key of the listener's TLS settings.
    pub(crate) tls_port: Port,
    pub(crate) authentication: AuthenticationMethods,
    /// Whether SASL PLAIN is offered on connections without TLS.
    pub(crate) allows_plain_without_tls: bool,
}

impl KafkaListener {
    pub(crate) fn of(id: ListenerId, config: &NodeConfig) -> Self {
        Self {
            id,
            tls_port: id.kafka_port(),
            authentication: config.kafka_methods(id),
            allows_plain_without_tls: config.allows_plain_without_tls(id),
        }
    }

    /// Whether the listener accepts `method`. The cluster may still refuse the client.
    pub(crate) fn allows(self, method: AuthenticationMethod) -> bool {
        self.authentication.allows(method)
    }

    /// Whether a client must authenticate, because either this listener or the cluster requires it.
    pub(crate) fn requires_authentication(self, broker: &Broker) -> bool {
        !self.allows(AuthenticationMethod::Anonymous) || broker.seems_closed()
    }
}

/// The context of one request. State that outlives a request belongs in [`GatewayCore`] or
/// [`ConnectionMemory`].
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) shared: Arc<GatewayCore>,
    /// The client id from the request header.
    pub(crate) client_id: Option<Arc<str>>,
    /// The client's address.
    pub(crate) peer_addr: SocketAddr,
    pub(crate) listener: KafkaListener,
    /// The principal that the request is authorized as.
    pub(crate) principal: Arc<Principal>,
    pub(crate) connection: Arc<ConnectionMemory>,
    /// Keeps the authenticated user's session registered with the broker for as long as any request of that
    /// session is in progress.
    session: Option<Arc<OpenSession>>,
}

/// The state that is kept between the requests of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionMemory {
    /// The quota throttle of the connection.
    pub(crate) pause: Pause,
    pub(crate) pattern: PatternCache,
    pub(crate) redirects: Redirects,
    /// The partitions of the last fetch that had no session.
    pub(crate) fetched: ConnectionSessions<PartitionFetch>,
    /// The user for whom those partitions were authorized.
    pub(crate) fetched_by: parking_lot::Mutex<Weak<Principal>>,
    /// Cancelled when the connection's user is deleted, or its token expires.
    pub(crate) session_ended: CancellationToken,
    /// Cancelled when the client can send no more requests, so that a waiting fetch locks no records for it.
    pub(crate) reading_ended: CancellationToken,
    pub(crate) share_session_owner: OnceLock<SessionOwner>,
    pub(crate) standalone_commits: StandaloneCommits,
    pub(crate) former_membership: FormerMembership,
    pub(crate) early_commits: EarlyCommits,
    pub(crate) is_java: AtomicBool,
    pub(crate) is_librdkafka: AtomicBool,
    pub(crate) is_franz_go: AtomicBool,
    pub(crate) producer: Arc<ProducerAccount>,
}

impl RequestContext {
    /// Creates the context of a new, unauthenticated connection.
    pub(crate) fn new(
        shared: Arc<GatewayCore>,
        peer_addr: SocketAddr,
        listener: KafkaListener,
    ) -> Self {
        Self {
            shared,
            client_id: None,
            peer_addr,
            listener,
            principal: Arc::new(Principal::anonymous(peer_addr.ip()).via(Protocol::Kafka)),
            connection: Arc::default(),
            session: None,
        }
    }

    /// Whether the client has identified itself as Kafka's Java client.
    pub(crate) fn is_java(&self) -> bool {
        self.connection.is_java.load(Ordering::Relaxed)
    }

    /// Whether the client has identified itself as librdkafka, or as one of Confluent's bindings of it.
    pub(crate) fn is_librdkafka(&self) -> bool {
        self.connection.is_librdkafka.load(Ordering::Relaxed)
    }

    /// Whether the client has identified itself as franz-go.
    pub(crate) fn is_franz_go(&self) -> bool {
        self.connection.is_franz_go.load(Ordering::Relaxed)
    }

    /// Makes an authenticated user the principal of the connection; see [`Broker::open_session`].
    pub(crate) fn open_session(
        &mut self,
        user: UserName,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
    ) {
        let principal = Principal::user(user, self.peer_addr.ip());
        self.open_session_as(principal, credential, mechanism);
    }

    /// Makes the holder of a token the principal of the connection, until the token expires.
    pub(crate) fn open_token_session(&mut self, token: Arc<VerifiedToken>) {
        let principal = Principal::with_token(token, self.peer_addr.ip());
        self.open_session_as(principal, None, None);
    }

    fn open_session_as(
        &mut self,
        principal: Principal,
        credential: Option<Credential>,
        mechanism: Option<Mechanism>,
    ) {
        let principal = principal.via(Protocol::Kafka);
        let ended = self.connection.session_ended.clone();
        let session = self
            .broker()
            .open_session(principal, credential, mechanism, ended);
        self.principal = Arc::new(session.principal().clone());
        self.session = Some(Arc::new(session));
    }

    /// Makes the changes that this client has been authorized for.
    pub(crate) fn admin(&self) -> Admin<'_> {
        Admin::new(self.broker(), &self.principal)
    }

    /// Starts the audit record of an authorized change that the gateway refuses itself.
    pub(crate) fn audit(&self, action: &'static str, resource: impl Display) -> AuditedChange {
        AuditedChange::begin(&self.principal, action, resource)
    }

    /// Records in the audit log that the Kafka gateway itself refused a change that the client was authorized
    /// to make, so the change never reached the broker.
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

    /// Records the client id of the current request.
    pub(crate) fn note_client_id(&mut self, client_id: Option<&str>) {
        if self.client_id.as_deref() != client_id {
            self.client_id = client_id.map(Arc::from);
        }
    }

    /// The node that serves the request.
    pub(crate) fn broker(&self) -> &Broker {
        &self.shared.broker
    }

    /// Counts the cause of a retriable refusal, because most of Kafka's responses have no message that could name it.
    pub(crate) fn counted<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.inspect_err(|error| self.broker().count_refusal(error))
    }

    /// The environment: clock, network and randomness.
    pub(crate) fn env(&self) -> &Env {
        &self.shared.env
    }

    /// Returns all nodes, with the Kafka addresses that they advertise for the client's listener.
    pub(crate) fn nodes(&self) -> Vec<KnownNode> {
        self.broker()
            .nodes_on(self.listener.id, ClientListener::Kafka)
    }

    /// Returns the current Kafka endpoints of the live nodes that have the client's listener.
    pub(crate) fn endpoints(&self) -> Endpoints {
        Endpoints::of(&self.nodes())
    }
}
