//! Authenticates the users of the web console (viewers), and keeps a Floe client for each of them.
//!
//! In a cluster that does not require authentication, all viewers share one anonymous client. An authenticated user
//! has a separate client, so the cluster authorizes the user's requests like those of any other client.
//!
//! Invariants:
//! - Passwords are accepted only over TLS, and reach other nodes only as SCRAM proofs.
//! - The console acts for a user without a password only after it has verified the user's certificate or token.
//! - The client of a deleted user is never used again.

mod tokens;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{Credential, Operation, Phase, Principal, Protocol, Resource, Secret, UserName};
use floe_broker::{Broker, LoginRefusal, OpenSession};
use floe_client::Client;
use floe_env::{Env, Port};
use floe_web::{Document, Request, StatusCode, header};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::tokens::{KnownToken, bearer};
use crate::ConsoleOptions;
use crate::api::Api;

/// The maximum number of users for whom the console caches a client. At this limit, the client of the least recently
/// active user is dropped.
const USERS_MAX: usize = 32;
/// How long HTTP requests wait for this node to learn whether the cluster requires authentication, counted from the
/// first request that had to wait.
const PHASE_LIMIT: Duration = Duration::from_secs(5);
/// An HTTP Basic header holds `name:password`, and both parts may contain colons. At most this many colons are tried
/// as the separator.
const COLONS_MAX: usize = 8;

/// The users of the web console, each with a client that sends requests to the cluster as that user.
pub(crate) struct Viewers {
    broker: Broker,
    options: ConsoleOptions,
    env: Env,
    stop: CancellationToken,
    tasks: TaskTracker,
    anonymous_api: Arc<Api>,
    /// The authenticated users, keyed by user name and by whether the user authenticated with a password. The lock is
    /// held only for a single lookup or update.
    users: Mutex<BTreeMap<(UserName, bool), KnownUser>>,
    /// The bearer tokens in use. The lock is held only for a single lookup or update.
    tokens: Mutex<Vec<KnownToken>>,
    /// When a request first found that this node does not know whether the cluster requires authentication.
    phase_awaited_since: OnceLock<Duration>,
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

/// A guard for one authentication attempt. Dropping the guard writes a failed authentication to the audit log, unless
/// the attempt has succeeded.
///
/// The logging happens in `Drop` because the HTTP server cancels a request's future when the client disconnects.
/// Without the guard, a client could guess passwords and avoid the audit log by disconnecting early.
struct Attempt<'a> {
    broker: &'a Broker,
    address: IpAddr,
    user: Option<&'a str>,
    /// `None` once the attempt has succeeded.
    failure: Option<&'static str>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(reason) = self.failure {
            let broker = self.broker;
            broker.audit_failed_authentication(Protocol::Http, self.address, self.user, reason);
        }
    }
}

impl Viewers {
    pub(crate) fn new(
        broker: Broker,
        options: ConsoleOptions,
        env: &Env,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) -> Self {
        if env.net.tls(Port::Http).is_some() {
            // The console uses a secret to authenticate on behalf of users who present a certificate. Create the
            // secret now, so that the other nodes can verify it before the first such user arrives.
            let _created = broker.console_secret();
        }
        let (anonymous, never) = (Client::builder(), CancellationToken::new());
        let anonymous_api =
            Api::start(&broker, options.clone(), env, anonymous, never, stop, tasks);
        Self {
            broker,
            options,
            env: env.clone(),
            stop: stop.clone(),
            tasks: tasks.clone(),
            anonymous_api: Arc::new(anonymous_api),
            users: Mutex::default(),
            tokens: Mutex::default(),
            phase_awaited_since: OnceLock::new(),
        }
    }

    /// Authenticates an HTTP request. Returns the request's principal, and the `Api` instance that queries the
    /// cluster as that principal.
    pub(crate) async fn api(&self, request: &Request) -> Result<(Principal, Arc<Api>), Document> {
        if !self.is_closed().await {
            return Ok((principal_of(request, None), Arc::clone(&self.anonymous_api)));
        }
        let (principal, api) = match (bearer(request), certified_user(&self.broker, request)) {
            (Some(token), _) => {
                let principal = self.verify_token(request, &token).await?;
                let api = self.api_of_token(&principal, token);
                (principal, api)
            }
            (None, Some(user)) if request.header("authorization").is_none() => {
                let principal = principal_of(request, Some(user.clone()));
                (principal, self.api_of(request, user, None))
            }
            (None, _) => {
                let (user, api) = self.log_in(request).await?;
                (principal_of(request, Some(user)), api)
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
            return Err(refused(StatusCode::FORBIDDEN, "denied", &error));
        }
        Ok((principal, api))
    }

    /// The principal of a request, if it is authorized for an operation on the cluster.
    pub(crate) async fn authorize(
        &self,
        request: &Request,
        operation: Operation,
    ) -> Result<Principal, Document> {
        let principal = match (bearer(request), certified_user(&self.broker, request)) {
            _ if !self.is_closed().await => principal_of(request, None),
            (_, Some(user)) => principal_of(request, Some(user)),
            (Some(token), None) => self.verify_token(request, &token).await?,
            (None, None) => principal_of(request, Some(self.log_in(request).await?.0)),
        };
        let may = self
            .broker
            .authorize(&principal, operation, Resource::Cluster);
        may.await
            .map_err(|denial| refused(StatusCode::FORBIDDEN, "denied", &denial.to_string()))?;
        Ok(principal)
    }

    /// Whether the cluster requires authentication, so that console users must log in. If it does not, the console
    /// ignores any password in a request, because the password may be meant for a proxy.
    ///
    /// A restarted node cannot tell until it has reached the controller. All requests share one deadline for that, so
    /// that a node without a majority does not delay every scrape of its metrics. After the deadline, its stored users
    /// and ACLs apply, and allow only describe operations.
    async fn is_closed(&self) -> bool {
        if let Some(phase) = self.broker.access_phase() {
            return phase == Phase::Closed;
        }
        let now = self.env.clock.now();
        let since = *self.phase_awaited_since.get_or_init(|| now);
        let left = PHASE_LIMIT.saturating_sub(now.saturating_sub(since));
        match tokio::time::timeout(left, self.broker.known_access_phase()).await {
            Ok(phase) => phase == Phase::Closed,
            Err(_) => !self.broker.allows_anonymous_describe(),
        }
    }

    /// Authenticates a request by its HTTP Basic header.
    async fn log_in(&self, request: &Request) -> Result<(UserName, Arc<Api>), Document> {
        let candidates = request.header("authorization").and_then(basic);
        let candidates = candidates.unwrap_or_default();
        let mut attempt = Attempt {
            broker: &self.broker,
            address: request.peer().address,
            // The header can be split into a name and a password at any of its colons. Log only the shortest possible
            // name, because a longer name could contain part of the password.
            user: candidates.first().map(|(name, _)| name.as_str()),
            failure: Some("the request does not use TLS"),
        };
        if !request.peer().is_encrypted {
            return Err(refused(
                StatusCode::FORBIDDEN,
                "tls_required",
                "this cluster requires authentication: use https:// instead of http:// to log \
                 in; the node needs tls.cert and tls.key",
            ));
        }
        if candidates.is_empty() {
            attempt.failure = Some("the request has no credentials");
            return Err(ask_for_login(
                "this cluster requires authentication: log in with your user name and password",
            ));
        }
        attempt.failure = Some("the request ended before the password was verified");
        match self.verify(request, &candidates).await {
            Ok(verified) => {
                attempt.failure = None;
                Ok(verified)
            }
            Err(LoginRefusal::Wrong) => {
                let error = "user name or password is wrong";
                attempt.failure = Some(error);
                Err(ask_for_login(error))
            }
            Err(LoginRefusal::Unsure) => {
                let error = "the password cannot be verified right now; try again in a moment";
                attempt.failure = Some(error);
                Err(refused(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "unavailable",
                    error,
                ))
            }
        }
    }

    /// Authenticates the first valid pair among `candidates`, which are the possible ways to split an HTTP Basic
    /// header into a user name and a password.
    async fn verify(
        &self,
        request: &Request,
        candidates: &[(String, Secret)],
    ) -> Result<(UserName, Arc<Api>), LoginRefusal> {
        let cached = candidates.iter().find_map(|(name, password)| {
            let user = UserName::new(name.as_str()).ok()?;
            let api = self.cached(&mut self.users.lock(), &user, Some(password))?;
            Some((user, api))
        });
        if let Some(cached) = cached {
            return Ok(cached);
        }
        let mut refusal = LoginRefusal::Wrong;
        for (name, password) in candidates {
            match self.broker.log_in_plain(name, password.clone()).await {
                Ok((user, credential)) => {
                    let api = self.api_of(request, user.clone(), Some((password, credential)));
                    return Ok((user, api));
                }
                Err(LoginRefusal::Unsure) => refusal = LoginRefusal::Unsure,
                Err(LoginRefusal::Wrong) => {}
            }
        }
        Err(refusal)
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
        request: &Request,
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
        let principal = principal_of(request, Some(user.clone()));
        let session = broker.open_session(principal, credential, None, ended.clone());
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

fn certified_user(broker: &Broker, request: &Request) -> Option<UserName> {
    let user = UserName::new(request.peer().user.as_deref()?).ok()?;
    (!broker.is_reserved_for_group(&user)).then_some(user)
}

fn principal_of(request: &Request, user: Option<UserName>) -> Principal {
    let anonymous = Principal::anonymous(request.peer().address).via(Protocol::Http);
    Principal { user, ..anonymous }
}

/// Decodes an HTTP Basic header into all the pairs of user name and password that it could stand for. There can be
/// several pairs, because a colon separates the name from the password, but each may also contain colons.
fn basic(header: &str) -> Option<Vec<(String, Secret)>> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let sent = Secret::new(BASE64_STANDARD.decode(encoded.trim()).ok()?);
    let bytes = sent.expose();
    let colons = memchr::memchr_iter(b':', bytes).take(COLONS_MAX);
    let candidates = colons.map_while(|colon| {
        let name = std::str::from_utf8(&bytes[..colon]).ok()?.to_owned();
        Some((name, Secret::new(&bytes[colon + 1..])))
    });
    Some(candidates.collect())
}

fn refused(status: StatusCode, code: &'static str, error: &str) -> Document {
    Document::error(status, code, error)
}

/// A 401 response that makes the browser prompt for credentials.
fn ask_for_login(error: &str) -> Document {
    let realm = header::HeaderValue::from_static("Basic realm=\"Floe\", charset=\"UTF-8\"");
    refused(StatusCode::UNAUTHORIZED, "login_required", error).with(header::WWW_AUTHENTICATE, realm)
}
