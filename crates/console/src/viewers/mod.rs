//! Keeps a Floe client for each user of the web console (viewer).
//!
//! In a cluster that does not require authentication, all viewers share one anonymous client. An authenticated user
//! has a separate client, so the cluster authorizes the user's requests like those of any other client.
//!
//! Invariants:
//! - Passwords reach other nodes only as SCRAM proofs.
//! - The console acts for a user without a password only after it has verified the user's certificate or token.
//! - The client of a deleted user is never used again.
//! - No user's requests end another user's streams.

mod cache;
mod net;

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Operation, Principal, Resource, UserName};
use floe_broker::Broker;
use floe_client::{Client, ProducerPool};
use floe_env::{ClientPriority, Env, Port};
use floe_http_auth::{Authenticator, Proof};
use floe_web::{Document, Request, StatusCode};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::cache::{Cache, Cached};
use crate::ConsoleOptions;
use crate::api::{Api, Shared};

/// The bounds of the number of users who have a client at the same time.
const USERS_MIN: usize = 64;
const USERS_MAX: usize = 10_000;
/// A user needs up to three native connections to a node: for metadata, watches and writes. One is left for others.
const CONNECTIONS_PER_USER: usize = 4;
/// In a cluster of three, a user takes up to 14 descriptors of the console's node.
const DESCRIPTORS_PER_USER: usize = 14;
/// The memory of such a user after a failover. All users together get half of the node's memory bound.
const USER_BYTES: usize = 512 << 10;
/// How long an unused client is kept, and how long while the node uses half of its native connections.
const IDLE_MAX: Duration = Duration::from_secs(60);
const CROWDED_IDLE_MAX: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The users of the web console, each with a client that sends requests to the cluster as that user.
pub(crate) struct Viewers {
    broker: Broker,
    options: ConsoleOptions,
    env: Env,
    shared: Shared,
    anonymous_api: Arc<Api>,
    clients: Arc<Mutex<Cache<Login, Api>>>,
    authenticator: Authenticator,
}

/// Requests with equal logins share a client. Each request is authenticated before its login is looked up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Login {
    Certificate(UserName),
    Password(UserName),
    /// Two tokens of one user can differ in their groups and their expiry.
    Token(Arc<[u8]>),
}

impl Cached for Api {
    fn has_ended(&self) -> bool {
        self.session_ended.is_cancelled()
    }

    fn has_snapshot(&self) -> bool {
        self.poller.was_asked()
    }
}

impl Viewers {
    pub(crate) fn new(
        broker: Broker,
        options: ConsoleOptions,
        env: &Env,
        stop: &CancellationToken,
        tracker: &TaskTracker,
    ) -> Self {
        if env.net.tls(Port::Http).is_some() {
            // The console uses a secret to authenticate on behalf of users who present a certificate. Create the
            // secret now, so that the other nodes can verify it before the first such user arrives.
            let _created = broker.console_secret();
        }

        let shared = Shared {
            stop: stop.clone(),
            producers: ProducerPool::default(),
            redrive_turn: Arc::default(),
            tracker: tracker.clone(),
            watch_thread: Arc::default(),
            live_thread: Arc::default(),
        };
        let anonymous = Api::start(
            &broker,
            options.clone(),
            env,
            Client::builder(),
            None,
            &shared,
        );

        let clients = Arc::new(Mutex::new(Cache::new()));
        anonymous.spawn(sweep(Arc::clone(&clients), broker.clone(), env.clone()));

        Self {
            authenticator: Authenticator::new(broker.clone(), env),
            env: net::counted(env, broker.config().client_descriptors.clone()),
            broker,
            options,
            shared,
            anonymous_api: Arc::new(anonymous),
            clients,
        }
    }

    /// Authenticates a request for a page or for the API.
    pub(crate) async fn authenticate(
        &self,
        request: &Request,
    ) -> Result<(Principal, Proof), Document> {
        let (principal, proof) = self.authenticator.authenticate(request).await?;
        if matches!(proof, Proof::Anonymous) {
            return Ok((principal, proof));
        }

        // Refuse a user whom an ACL denies by IP address. The cluster cannot enforce such an ACL here, because it
        // sees the address of this node, from which the console connects, rather than the user's address.
        if self.broker.access().denies_by_address(&principal) {
            let error = format!(
                "an ACL denies {principal} access from {}, and the console cannot enforce ACLs by \
                 address; use the floe command instead",
                principal.address
            );
            let method = request.method().as_str();
            let path = request.path();
            self.broker.audit_denial(&principal, method, path, &error);
            return Err(Document::error(StatusCode::FORBIDDEN, "denied", &error));
        }

        Ok((principal, proof))
    }

    /// The principal of a request, if it is authorized for an operation on the cluster.
    pub(crate) async fn authorize(
        &self,
        request: &Request,
        operation: Operation,
    ) -> Result<Principal, Document> {
        let principal = self.authenticator.authenticate_probe(request).await?;

        let authorizing = self
            .broker
            .authorize(&principal, operation, Resource::Cluster);
        if let Err(denial) = authorizing.await {
            return Err(Document::error(StatusCode::FORBIDDEN, "denied", denial));
        }
        Ok(principal)
    }

    /// Returns the `Api` that queries the cluster as an authenticated principal. If all cached clients are in use, a
    /// request gets a client for its own duration, and a stream gets none.
    pub(crate) fn api(
        &self,
        principal: &Principal,
        proof: Proof,
        is_stream: bool,
    ) -> Option<Arc<Api>> {
        let login = match &proof {
            Proof::Anonymous => return Some(Arc::clone(&self.anonymous_api)),
            Proof::Certificate(user) => Login::Certificate(user.clone()),
            Proof::Password(user, ..) => Login::Password(user.clone()),
            Proof::Token(token) => Login::Token(token.expose().into()),
        };

        let now = self.env.clock.now();
        let mut clients = self.clients.lock();
        if let Some(api) = clients.get(&login, now)
            && !api.has_ended()
        {
            if !self.has_old_password(&api) {
                return Some(api);
            }
            // This client could not reconnect, so its streams must start again.
            api.stop.cancel();
        }

        let api = Arc::new(self.start_api(principal, proof));
        let is_cached = clients.insert(login, Arc::clone(&api), users_max(&self.broker), now);
        if is_stream && !is_cached {
            return None;
        }
        Some(api)
    }

    fn has_old_password(&self, api: &Api) -> bool {
        let Some(session) = &api.session else {
            return false;
        };

        let principal = session.principal();
        let credential = principal
            .session
            .as_ref()
            .and_then(|session| session.credential());
        match (credential, &principal.user) {
            (Some(credential), Some(user)) => !credential.is_current(&self.broker.access(), user),
            _ => false,
        }
    }

    fn start_api(&self, principal: &Principal, proof: Proof) -> Api {
        let broker = &self.broker;
        let builder = Client::builder();
        let mut credential = None;
        let builder = match proof {
            Proof::Anonymous => builder,
            Proof::Token(token) => builder.token(token.expose()),
            Proof::Certificate(user) => {
                let secret = broker.console_secret().expose();
                builder.console_login(broker.node_id(), user.as_str(), secret)
            }
            Proof::Password(user, password, verified) => {
                credential = Some(verified);
                builder.login(user.as_str(), password.expose())
            }
        };

        let ended = CancellationToken::new();
        let session = broker.open_session(principal.clone(), credential, None, ended);
        let options = self.options.clone();
        Api::start(
            broker,
            options,
            &self.env,
            builder,
            Some(session),
            &self.shared,
        )
    }
}

/// The number of users whose connections the node has room for.
fn users_max(broker: &Broker) -> usize {
    // The consoles of all nodes connect to this one, and together must leave room for other clients.
    let config = broker.config();
    if broker.native_connections() >= config.client_connections_max / 4 * 3 {
        return USERS_MIN;
    }

    let descriptors = config.client_descriptors.limit(ClientPriority::Application);
    let by_descriptors = descriptors.unwrap_or(usize::MAX) / DESCRIPTORS_PER_USER;
    let by_memory = config.memory.share_bytes(2, usize::MAX) / USER_BYTES;
    let by_connections = config.client_connections_max / CONNECTIONS_PER_USER;

    by_descriptors
        .min(by_connections)
        .min(by_memory)
        .clamp(USERS_MIN, USERS_MAX)
}

async fn sweep(clients: Arc<Mutex<Cache<Login, Api>>>, broker: Broker, env: Env) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;

        let is_crowded = broker.native_connections() >= broker.config().client_connections_max / 2;
        let idle_max = if is_crowded {
            CROWDED_IDLE_MAX
        } else {
            IDLE_MAX
        };
        clients.lock().sweep(env.clock.now(), idle_max);
    }
}

/// Whether a request has a client certificate or an authorization header.
pub(crate) fn has_credentials(request: &Request) -> bool {
    request.peer().user.is_some() || request.header("authorization").is_some()
}
