//! Authenticates HTTP requests by a password, a client certificate or a bearer token (RFC 6750). The console and the
//! schema registry both use it.
//!
//! Invariants:
//! - Passwords are accepted only over TLS.
//! - A password that was verified before is accepted only while its user still has that credential.
//! - Every token is verified with every request, and every failure is written to the audit log.

mod password;

use std::sync::OnceLock;
use std::time::Duration;

use floe_access::{Credential, Phase, Principal, Protocol, Secret, TokenError, UserName};
use floe_broker::Broker;
use floe_env::Env;
use floe_web::{Document, Request, StatusCode, header};
use futures::future::BoxFuture;

use self::password::Passwords;

/// How long HTTP requests wait for this node to learn whether the cluster requires authentication, counted from the
/// first request that had to wait.
const PHASE_LIMIT: Duration = Duration::from_secs(5);

/// How a request was authenticated.
pub enum Proof {
    /// It was not, because the cluster does not require it.
    Anonymous,
    /// The connection's certificate names this user.
    Certificate(UserName),
    /// This user's password matches this credential.
    Password(UserName, Secret, Credential),
    /// The token is valid.
    Token(Secret),
}

/// Authenticates the requests of one port.
pub struct Authenticator {
    broker: Broker,
    env: Env,
    passwords: Passwords,
    /// When a request first found that this node does not know whether the cluster requires authentication.
    phase_awaited_since: OnceLock<Duration>,
}

impl Authenticator {
    /// Authenticates against the users of `broker`.
    #[must_use]
    pub fn new(broker: Broker, env: &Env) -> Self {
        Self {
            passwords: Passwords::new(broker.clone()),
            broker,
            env: env.clone(),
            phase_awaited_since: OnceLock::new(),
        }
    }

    /// Authenticates a request. Its `Authorization` header takes precedence over its connection's certificate.
    ///
    /// # Errors
    /// The response that refuses the request.
    pub fn authenticate<'a>(
        &'a self,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<(Principal, Proof), Document>> {
        Box::pin(async move {
            let proof = match (bearer(request), self.certified_user(request)) {
                _ if !self.is_closed().await => Proof::Anonymous,
                (Some(token), _) => {
                    return Ok((
                        self.verify_token(request, &token).await?,
                        Proof::Token(token),
                    ));
                }
                (None, Some(user)) if request.header("authorization").is_none() => {
                    Proof::Certificate(user)
                }
                (None, _) => self.passwords.log_in(request).await?,
            };
            let user = match &proof {
                Proof::Certificate(user) | Proof::Password(user, ..) => Some(user.clone()),
                Proof::Anonymous | Proof::Token(_) => None,
            };
            Ok((principal_of(request, user), proof))
        })
    }

    /// Like `authenticate`, but the certificate takes precedence, as it does for health checks and metrics.
    ///
    /// # Errors
    /// The response that refuses the request.
    pub async fn authenticate_probe(&self, request: &Request) -> Result<Principal, Document> {
        match self.certified_user(request) {
            Some(user) if self.is_closed().await => Ok(principal_of(request, Some(user))),
            Some(_) | None => Ok(self.authenticate(request).await?.0),
        }
    }

    /// Whether the cluster requires authentication, so that clients must log in. If it does not, any
    /// password in a request is ignored, because it may be meant for a proxy.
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

    /// Verifies the token of a request, and writes a failure to the audit log.
    async fn verify_token(&self, request: &Request, token: &Secret) -> Result<Principal, Document> {
        let (address, is_encrypted) = (request.peer().address, request.peer().is_encrypted);
        match self.broker.verify_token(token, is_encrypted).await {
            Ok(verified) => Ok(Principal::with_token(verified, address).via(Protocol::Http)),
            Err(error) => {
                let (broker, reason) = (&self.broker, error.to_string());
                broker.audit_failed_authentication(Protocol::Http, address, None, &reason);
                Err(rejection(&error))
            }
        }
    }

    fn certified_user(&self, request: &Request) -> Option<UserName> {
        let user = UserName::new(request.peer().user.as_deref()?).ok()?;
        (!self.broker.is_reserved_for_group(&user)).then_some(user)
    }
}

fn principal_of(request: &Request, user: Option<UserName>) -> Principal {
    let anonymous = Principal::anonymous(request.peer().address).via(Protocol::Http);
    Principal { user, ..anonymous }
}

/// The token in the request's `Authorization` header, if the header has the scheme `Bearer`.
fn bearer(request: &Request) -> Option<Secret> {
    let (scheme, token) = request.header("authorization")?.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| Secret::new(token.trim()))
}

fn rejection(error: &TokenError) -> Document {
    let text = error.to_string();
    match error {
        TokenError::TlsRequired => Document::error(StatusCode::FORBIDDEN, "tls_required", &text),
        _ if error.is_retriable() => {
            Document::error(StatusCode::SERVICE_UNAVAILABLE, "unavailable", &text)
        }
        _ => {
            let challenge = "Bearer realm=\"Floe\", error=\"invalid_token\"";
            let challenge = header::HeaderValue::from_static(challenge);
            Document::error(StatusCode::UNAUTHORIZED, "login_required", &text)
                .with(header::WWW_AUTHENTICATE, challenge)
        }
    }
}
