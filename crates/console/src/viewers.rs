//! Who looks at the console, and what each of them gets to see.
//!
//! In an open cluster all viewers are one stranger. A user who logs in has a client of his own, so the cluster
//! decides what he may, as it does for every client. Invariants: no password is taken without TLS; none goes
//! further than to the nodes, as a SCRAM proof; and no node speaks for a user to another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{Asker, Operation, Phase, Resource, Secret, UserName};
use floe_broker::{Broker, LoginRefusal};
use floe_env::Env;
use floe_web::{Document, Request, StatusCode, header};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::ConsoleOptions;
use crate::api::Api;

/// Most users whose clients are kept; beyond that the least recently active one is dropped.
const USERS_MAX: usize = 32;
/// How long a request waits until this node knows whether the cluster is closed.
const PHASE_LIMIT: Duration = Duration::from_secs(5);

/// Everybody who looks.
pub(crate) struct Viewers {
    broker: Broker,
    options: ConsoleOptions,
    env: Env,
    stop: CancellationToken,
    tasks: TaskTracker,
    strangers: Arc<Api>,
    /// Held for one look or change.
    users: Mutex<BTreeMap<UserName, KnownUser>>,
}

/// A user who proved his password.
struct KnownUser {
    password: Secret,
    /// The users and rules that it was checked under.
    version: u64,
    api: Arc<Api>,
    /// Ends what the client does in the background.
    stop: CancellationToken,
    last_seen: Duration,
}

impl Viewers {
    pub(crate) fn new(
        broker: Broker,
        options: ConsoleOptions,
        env: &Env,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) -> Self {
        let strangers = Api::start(&broker, options.clone(), env, None, stop, tasks);
        Self {
            broker,
            options,
            env: env.clone(),
            stop: stop.clone(),
            tasks: tasks.clone(),
            strangers: Arc::new(strangers),
            users: Mutex::default(),
        }
    }

    /// The API as whoever sent a request may use it.
    pub(crate) async fn api(&self, request: &Request) -> Result<Arc<Api>, Document> {
        if !self.is_closed().await {
            return Ok(Arc::clone(&self.strangers));
        }
        let (name, password) = credentials(request)?;
        let (user, api) = self.log_in(&name, password).await?;
        // The console's client connects from this node's address, so the cluster cannot apply rules about the
        // viewer's address.
        let asker = Asker::user(user, request.peer().address);
        if self.broker.access().denies_by_address(&asker) {
            let error = format!(
                "a rule denies {asker} something from {}, which the console cannot keep to: use floe",
                asker.address
            );
            return Err(refused(StatusCode::FORBIDDEN, "denied", &error));
        }
        Ok(api)
    }

    /// Whether whoever sent a request may do something with the cluster.
    pub(crate) async fn authorize(
        &self,
        request: &Request,
        operation: Operation,
    ) -> Result<(), Document> {
        let peer = request.peer();
        let certified = || UserName::new(peer.user.as_deref()?).ok();
        let asker = match self.is_closed().await {
            false => Asker::stranger(peer.address),
            true => match certified() {
                Some(user) => Asker::user(user, peer.address),
                None => {
                    let (name, password) = credentials(request)?;
                    Asker::user(self.log_in(&name, password).await?.0, peer.address)
                }
            },
        };
        let may = self.broker.authorize(&asker, operation, Resource::Cluster);
        may.await
            .map_err(|denial| refused(StatusCode::FORBIDDEN, "denied", &denial.to_string()))
    }

    /// Whether viewers must log in. Otherwise passwords are ignored, because they may be meant for a proxy.
    async fn is_closed(&self) -> bool {
        let phase = tokio::time::timeout(PHASE_LIMIT, self.broker.known_access_phase());
        match phase.await {
            Ok(phase) => phase == Phase::Closed,
            Err(_) => !self.broker.is_open_to_looks(),
        }
    }

    async fn log_in(&self, name: &str, password: Secret) -> Result<(UserName, Arc<Api>), Document> {
        let (now, version) = (self.env.clock.now(), self.broker.access().version());
        if let Ok(user) = UserName::new(name)
            && let Some(known) = self.users.lock().get_mut(&user)
            && known.version == version
            && known.password.is_same(&password)
        {
            known.last_seen = now;
            return Ok((user, Arc::clone(&known.api)));
        }
        let user = match self.broker.log_in_plain(name, password.clone()).await {
            Ok(user) => user,
            Err(LoginRefusal::Wrong) => {
                return Err(ask_for_login("user name or password is wrong"));
            }
            Err(LoginRefusal::Unsure) => {
                return Err(refused(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "unavailable",
                    "nobody can check the password now: try again in a moment",
                ));
            }
        };
        let mut users = self.users.lock();
        // Another request of the same page may have come first.
        let same = users
            .get_mut(&user)
            .filter(|known| known.password.is_same(&password));
        if let Some(known) = same {
            (known.version, known.last_seen) = (version, now);
            return Ok((user, Arc::clone(&known.api)));
        }
        let stop = self.stop.child_token();
        let login = Some((name.to_owned(), password.clone()));
        let options = self.options.clone();
        let api = Api::start(&self.broker, options, &self.env, login, &stop, &self.tasks);
        let api = Arc::new(api);
        let known = KnownUser {
            password,
            version,
            api: Arc::clone(&api),
            stop,
            last_seen: now,
        };
        if let Some(before) = users.insert(user.clone(), known) {
            before.stop.cancel();
        }
        if users.len() > USERS_MAX {
            let oldest = users.iter().min_by_key(|(_, known)| known.last_seen);
            let oldest = oldest.map(|(name, _)| name.clone());
            if let Some(known) = oldest.and_then(|name| users.remove(&name)) {
                known.stop.cancel();
            }
        }
        Ok((user, api))
    }
}

/// The basic-auth credentials of a request, or the response that asks for them or for TLS.
fn credentials(request: &Request) -> Result<(String, Secret), Document> {
    if !request.peer().is_encrypted {
        return Err(refused(
            StatusCode::FORBIDDEN,
            "tls_required",
            "this cluster is closed: open https:// instead of http:// to log in; the node needs tls.cert and tls.key",
        ));
    }
    let sent = request.header("authorization").and_then(basic);
    sent.ok_or_else(|| ask_for_login("this cluster is closed: log in as one of its users"))
}

/// Name and password of HTTP Basic.
fn basic(header: &str) -> Option<(String, Secret)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let sent = Secret::new(BASE64_STANDARD.decode(encoded.trim()).ok()?);
    let bytes = sent.expose();
    let colon = bytes.iter().position(|&byte| byte == b':')?;
    let name = std::str::from_utf8(&bytes[..colon]).ok()?.to_owned();
    Some((name, Secret::new(&bytes[colon + 1..])))
}

fn refused(status: StatusCode, code: &'static str, error: &str) -> Document {
    Document::error(status, code, error)
}

/// Has a browser ask whoever sits before it.
fn ask_for_login(error: &str) -> Document {
    let realm = header::HeaderValue::from_static("Basic realm=\"Floe\", charset=\"UTF-8\"");
    refused(StatusCode::UNAUTHORIZED, "login_required", error).with(header::WWW_AUTHENTICATE, realm)
}
