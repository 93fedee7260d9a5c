//! Authenticates a request by its HTTP Basic header. Verified passwords are remembered, because verifying one is slow
//! by design.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{Credential, Protocol, Secret, UserName};
use floe_broker::{Broker, LoginRefusal};
use floe_web::{Document, Request, StatusCode, header};
use parking_lot::Mutex;

use crate::Proof;

/// The most users whose passwords are remembered. At this limit, all are forgotten.
const USERS_MAX: usize = 1024;
/// An HTTP Basic header holds `name:password`, and both parts may contain colons. At most this many colons are tried
/// as the separator.
const COLONS_MAX: usize = 8;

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

pub(crate) struct Passwords {
    broker: Broker,
    /// The lock is held only for a single lookup or update.
    verified: Mutex<BTreeMap<UserName, (Secret, Credential)>>,
}

impl Passwords {
    pub(crate) fn new(broker: Broker) -> Self {
        Self {
            broker,
            verified: Mutex::default(),
        }
    }

    /// Authenticates a request by its HTTP Basic header.
    pub(crate) async fn log_in(&self, request: &Request) -> Result<Proof, Document> {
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
            return Err(Document::error(
                StatusCode::FORBIDDEN,
                "tls_required",
                "this cluster requires authentication: use https:// instead of http:// to log \
                 in; a node offers it only if it has tls.cert and tls.key",
            ));
        }
        if candidates.is_empty() {
            attempt.failure = Some("the request has no credentials");
            return Err(ask_for_login(
                "this cluster requires authentication: log in with your user name and password",
            ));
        }
        attempt.failure = Some("the request ended before the password was verified");
        match self.verify(&candidates).await {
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
                Err(Document::error(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "unavailable",
                    error,
                ))
            }
        }
    }

    /// Authenticates the first valid pair among `candidates`, which are the possible ways to split an HTTP Basic
    /// header into a user name and a password.
    async fn verify(&self, candidates: &[(String, Secret)]) -> Result<Proof, LoginRefusal> {
        if let Some(proof) = candidates
            .iter()
            .find_map(|(name, password)| self.recall(name, password))
        {
            return Ok(proof);
        }
        let mut refusal = LoginRefusal::Wrong;
        for (name, password) in candidates {
            match self.broker.log_in_plain(name, password.clone()).await {
                Ok((user, credential)) => {
                    let mut verified = self.verified.lock();
                    if verified.len() >= USERS_MAX {
                        verified.clear();
                    }
                    verified.insert(user.clone(), (password.clone(), credential.clone()));
                    return Ok(Proof::Password(user, password.clone(), credential));
                }
                Err(LoginRefusal::Unsure) => refusal = LoginRefusal::Unsure,
                Err(LoginRefusal::Wrong) => {}
            }
        }
        Err(refusal)
    }

    fn recall(&self, name: &str, sent: &Secret) -> Option<Proof> {
        let user = UserName::new(name).ok()?;
        let (password, credential) = self.verified.lock().get(&user)?.clone();
        let holds = password.is_same(sent) && credential.is_current(&self.broker.access(), &user);
        holds.then_some(Proof::Password(user, password, credential))
    }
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

/// A 401 response that makes the browser prompt for credentials.
fn ask_for_login(error: &str) -> Document {
    let realm = header::HeaderValue::from_static("Basic realm=\"Floe\", charset=\"UTF-8\"");
    Document::error(StatusCode::UNAUTHORIZED, "login_required", error)
        .with(header::WWW_AUTHENTICATE, realm)
}
