//! Keeps a Floe client for each user of the web console (viewer).
//!
//! In a cluster that does not require authentication, all viewers share one anonymous client. An authenticated user
//! has a separate client, so the cluster authorizes the user's requests like those of any other client.
//!
//! Invariants:
//! - Passwords reach other nodes only as SCRAM proofs.
//! - The console acts for a user without a password only after it has verified the user's certificate or token.
//! - The client of a deleted user is never used again.

mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{Credential, Operation, Principal, Resource, Secret, UserName};
use floe_broker::{Broker, OpenSession};
use floe_client::Client;
use floe_env::{Env, Port};
use floe_http_auth::{Authenticator, Proof};
use floe_web::{Document, Request, StatusCode};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::tokens::KnownToken;
use crate::ConsoleOptions;
use crate::api::{Api, Tasks};

/// The maximum number of users for whom the console caches a client. At this limit, the client of the least recently
/// active user is dropped.
const USERS_MAX: usize = 32;

/// The users of the web console, each with a client that sends requests to the cluster as that user.
pub(crate) struct Viewers {
    broker: Broker,
    options: ConsoleOptions,
    env: Env,
    stop: CancellationToken,
    tasks: Tasks,
    anonymous_api: Arc<Api>,
    /// The authenticated users, keyed by user name and by whether the user authenticated with a password. The lock is
    /// held only for a single lookup or update.
    users: Mutex<BTreeMap<(UserName, bool), KnownUser>>,
    /// The bearer tokens in use. The lock is held only for a single lookup or update.
    tokens: Mutex<Vec<KnownToken>>,
    authenticator: Authenticator,
}

/// An authenticated user.
struct KnownUser {
    /// `None` for a user with a certificate.
    password: Option<Secret>,
    session: OpenSession,
    api: Arc<Api>,
    /// Ends the client's background work when the entry is dropped.
    _stop: DropGuard,
    last_seen: Duration,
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

        let tasks = Tasks {
            tracker: tracker.clone(),
            live_thread: Arc::default(),
        };
        let (anonymous, never) = (Client::builder(), CancellationToken::new());
        let anonymous_api = Api::start(
            &broker,
            options.clone(),
            env,
            anonymous,
            never,
            stop,
            &tasks,
        );
        Self {
            authenticator: Authenticator::new(broker.clone(), env),
            broker,
            options,
            env: env.clone(),
            stop: stop.clone(),
            tasks,
            anonymous_api: Arc::new(anonymous_api),
            users: Mutex::default(),
            tokens: Mutex::default(),
        }
    }

    /// Authenticates an HTTP request. Returns the request's principal, and the `Api` instance that queries the
    /// cluster as that principal.
    pub(crate) async fn api(&self, request: &Request) -> Result<(Principal, Arc<Api>), Document> {
        let (principal, proof) = self.authenticator.authenticate(request).await?;
        let api = match proof {
            Proof::Anonymous => return Ok((principal, Arc::clone(&self.anonymous_api))),
            Proof::Token(token) => self.api_of_token(&principal, token),
            Proof::Certificate(user) => self.api_of(&principal, user, None),
            Proof::Password(user, password, credential) => {
                self.api_of(&principal, user, Some((&password, credential)))
            }
        };
        // Refuse a user whom an ACL denies by IP address. The cluster cannot enforce such an ACL here, because it
        // sees the address of this node, from which the console connects, rather than the user's address.
        if self.broker.access().denies_by_address(&principal) {
            let error = format!(
                "an ACL denies {principal} access from {}, and the console cannot enforce ACLs by \
                 address; use the floe command instead",
                principal.address
            );
            let (method, path) = (request.method().as_str(), request.path());
            self.broker.audit_denial(&principal, method, path, &error);
            return Err(Document::error(StatusCode::FORBIDDEN, "denied", &error));
        }
        Ok((principal, api))
    }

    /// The principal of a request, if it is authorized for an operation on the cluster.
    pub(crate) async fn authorize(
        &self,
        request: &Request,
        operation: Operation,
    ) -> Result<Principal, Document> {
        let principal = self.authenticator.authenticate_probe(request).await?;
        let may = self
            .broker
            .authorize(&principal, operation, Resource::Cluster);
        may.await
            .map_err(|denial| Document::error(StatusCode::FORBIDDEN, "denied", denial))?;
        Ok(principal)
    }

    /// Returns the cached `Api` instance of `user`, if the request has the same credentials as the cached entry and
    /// those credentials are still valid.
    fn cached(
        &self,
        users: &mut BTreeMap<(UserName, bool), KnownUser>,
        user: &UserName,
        password: Option<&Secret>,
    ) -> Option<Arc<Api>> {
        let known = users.get_mut(&(user.clone(), password.is_some()))?;
        let session = known.session.principal().session.as_ref()?;
        let (credential, passwords) = (session.credential(), known.password.as_ref().zip(password));
        let holds = !session.has_ended()
            && credential.is_none_or(|one| one.is_current(&self.broker.access(), user))
            && passwords.is_none_or(|(known, sent)| known.is_same(sent));
        holds.then(|| {
            known.last_seen = self.env.clock.now();
            Arc::clone(&known.api)
        })
    }

    /// Returns or creates the `Api` instance of a user who has just been authenticated. `verified` holds the user's
    /// password, or is `None` if the user presented a certificate.
    fn api_of(
        &self,
        principal: &Principal,
        user: UserName,
        verified: Option<(&Secret, Credential)>,
    ) -> Arc<Api> {
        let (broker, (password, credential)) = (&self.broker, verified.unzip());
        let mut users = self.users.lock();
        // A concurrent request of the same user may already have created the client.
        if let Some(api) = self.cached(&mut users, &user, password) {
            return api;
        }
        let login = match password {
            Some(password) => Client::builder().login(user.as_str(), password.expose()),
            None => {
                let secret = broker.console_secret().expose();
                Client::builder().console_login(broker.node_id(), user.as_str(), secret)
            }
        };
        let (stop, ended) = (self.stop.child_token(), CancellationToken::new());
        let session = broker.open_session(principal.clone(), credential, None, ended.clone());
        let options = self.options.clone();
        let api = Api::start(broker, options, &self.env, login, ended, &stop, &self.tasks);
        let api = Arc::new(api);
        let known = KnownUser {
            password: password.cloned(),
            session,
            api: Arc::clone(&api),
            _stop: stop.drop_guard(),
            last_seen: self.env.clock.now(),
        };
        users.insert((user, password.is_some()), known);
        if users.len() > USERS_MAX {
            let oldest = users.iter().min_by_key(|(_, known)| known.last_seen);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                users.remove(&oldest);
            }
        }
        api
    }
}

/// Whether a request has a client certificate or an authorization header.
pub(crate) fn has_credentials(request: &Request) -> bool {
    request.peer().user.is_some() || request.header("authorization").is_some()
}
