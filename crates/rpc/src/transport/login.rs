//! Authentication of native clients: a SCRAM exchange inside the handshake. Tokens are in the `token` module.
//!
//! Invariants:
//! - No password is sent over the connection.
//! - A client that authenticates accepts only a node that proves that it has the user's
//!   credentials.
//! - An unknown user gets the same refusal as a wrong password.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{
    FoundRecord, Mechanism, ScramClient, ScramError, ScramServer, Secret, TokenError, UserName,
    VerifiedToken,
};
use floe_env::{Env, Stream};
use floe_model::{NodeId, to_hex};
use futures::future::BoxFuture;

use crate::transport::handshake::{
    Fields, HandshakeError, Hello, Welcome, field, read_answer, read_fields, send_hello,
    within_limit, write_answer, write_fields,
};
use crate::transport::token;
use crate::{PeerIdentity, Refusal};

/// The number of the handshake extension field that says who the client claims to be. The field's value is
/// [`USER`], [`LOCAL`], [`TOKEN`], or [`CONSOLE`] followed by a node id.
pub(crate) const CLAIM: u16 = 4;
/// One message of SCRAM.
const SCRAM: u16 = 5;
/// The mechanism that the node chose.
const MECHANISM: u16 = 6;
/// How long the session of a token lasts, in milliseconds.
pub(crate) const SESSION_MS: u16 = 7;

const USER: &str = "user";
const LOCAL: &str = "local";
const CONSOLE: &str = "console:";
pub(crate) const TOKEN: &str = "token";

/// The identity that a client claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginClaim {
    /// A user of the cluster, by name.
    User(String),
    /// The local administrator, who can read the node's data directory.
    LocalAdministrator,
    /// The web console of a node, acting for a user whose client certificate that node has verified.
    Console {
        /// The node that runs the web console. The console authenticates with its own secret as the password.
        node: NodeId,
        /// The user.
        user: String,
    },
}

/// The credentials of a client.
#[derive(Clone)]
pub struct ClientLogin {
    /// The claimed identity.
    pub claim: LoginClaim,
    /// The password that proves the claim.
    pub password: Secret,
}

/// The identity of a connected client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client that did not authenticate.
    Anonymous,
    /// A user who authenticated with a password.
    User(UserName),
    /// The user that a client certificate names. The user need not exist in the metadata.
    Certified(UserName),
    /// The holder of a valid token. The user need not exist in the metadata.
    Token(Arc<VerifiedToken>),
    /// The local administrator, who can read the node's data directory.
    LocalAdministrator,
}

/// How a client intends to obtain its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginKind {
    /// Not at all.
    Anonymous,
    /// With its TLS certificate.
    Certificate,
    /// With the password of a user.
    Password,
    /// With a token.
    Token,
    /// With a secret of a node, as the local administrator or as a console.
    NodeSecret,
}

/// Why authentication failed, other than by the node rejecting the credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginFault {
    /// The node's release does not support authentication.
    #[error("the node runs an older build, which does not support authentication")]
    OlderBuild,
    /// The node's release does not support tokens.
    #[error("the node runs an older build, which does not accept tokens")]
    NoTokenSupport,
    /// The node's SCRAM messages are invalid.
    #[error("{0}")]
    Scram(#[from] ScramError),
}

/// The node's authentication policy and credential store for native clients.
pub trait ClientGate: Send + Sync {
    /// Whether anonymous clients are accepted, or `None` if the node cannot determine that in time.
    fn admits_anonymous_clients(&self) -> BoxFuture<'_, Option<bool>>;

    /// Checks that the listener accepts this kind of login, before any credentials are checked.
    ///
    /// # Errors
    /// The refusal to send to the client.
    fn check_kind(&self, _kind: LoginKind) -> Result<(), Refusal> {
        Ok(())
    }

    /// Whether a certificate may identify this user. If not, the certificate is ignored.
    fn accepts_certificate_of(&self, _user: &UserName) -> bool {
        true
    }

    /// Called before the handshake if the connection does not use TLS.
    fn note_plaintext(&self) {}

    /// Receives the URIs in the client's verified TLS certificate, if the client connected with TLS.
    fn note_certificate_uris(&self, _uris: &[String]) {}

    /// Receives the id that the client has given itself, if any.
    fn note_client_id(&self, _id: &str) {}

    /// Returns a new nonce: at least 128 random bits, as printable characters without a comma.
    fn nonce(&self) -> String;

    /// Returns the SCRAM mechanism and the stored credentials for the identity that a client claims to have.
    fn find(&self, claim: &LoginClaim) -> (Mechanism, FoundRecord);

    /// Called when a client's SCRAM proof does not match the stored credentials `used`. Returns whether the failure
    /// is final, meaning that the proof would also fail against any newer credentials. This method is deliberately
    /// slow, to slow down password guessing.
    fn is_refusal_final<'a>(
        &'a self,
        claim: &'a LoginClaim,
        used: &'a FoundRecord,
    ) -> BoxFuture<'a, bool>;

    /// Checks that the client may send a token on this connection.
    ///
    /// # Errors
    /// The node accepts no tokens, or none on this connection.
    fn check_token_login(&self) -> Result<(), TokenError> {
        Err(TokenError::NotConfigured)
    }

    /// Verifies the client's token.
    fn verify_token(
        &self,
        _token: Secret,
    ) -> BoxFuture<'_, Result<Arc<VerifiedToken>, TokenError>> {
        Box::pin(std::future::ready(Err(TokenError::NotConfigured)))
    }

    /// How long the node will serve the holder of a token that it has just verified.
    fn session_lifetime(&self, _token: &Arc<VerifiedToken>) -> Option<Duration> {
        None
    }
}

/// Whether the client's hello requests authentication.
pub(crate) fn is_wanted(extensions: &Fields) -> bool {
    field(extensions, CLAIM).is_some()
}

fn kind_of(claim: &str) -> LoginKind {
    match claim {
        TOKEN => LoginKind::Token,
        _ if claim == LOCAL || claim.starts_with(CONSOLE) => LoginKind::NodeSecret,
        _ => LoginKind::Password,
    }
}

/// Decides about a client that sends no login. `certified` is the user that its certificate names.
pub(crate) async fn without_login(
    gate: &dyn ClientGate,
    certified: Option<String>,
) -> Result<Caller, Refusal> {
    if let Some(user) = certified.and_then(|name| UserName::new(name).ok())
        && gate.accepts_certificate_of(&user)
        && gate.check_kind(LoginKind::Certificate).is_ok()
    {
        return Ok(Caller::Certified(user));
    }
    gate.check_kind(LoginKind::Anonymous)?;
    match gate.admits_anonymous_clients().await {
        Some(true) => Ok(Caller::Anonymous),
        Some(false) => Err(Refusal::LoginRequired),
        None => Err(Refusal::NotReady),
    }
}

/// Runs the server side of a login. Returns the authenticated identity of the client, and the extension fields to
/// send in the node's final handshake reply.
pub(crate) async fn serve(
    stream: &mut Stream,
    extensions: &Fields,
    me: &PeerIdentity,
    gate: &dyn ClientGate,
) -> Result<Result<(Caller, Fields), Refusal>, HandshakeError> {
    let kind = kind_of(field(extensions, CLAIM).unwrap_or_default());
    if let Err(refusal) = gate.check_kind(kind) {
        return Ok(Err(refusal));
    }
    if kind == LoginKind::Token {
        return token::serve(stream, me, gate).await;
    }
    let first = field(extensions, SCRAM).unwrap_or_default();
    let is_local = field(extensions, CLAIM) == Some(LOCAL);
    let console =
        field(extensions, CLAIM).and_then(|claim| claim.strip_prefix(CONSOLE)?.parse().ok());
    let claim_of = |name: &str| match console {
        _ if is_local => LoginClaim::LocalAdministrator,
        Some(node) => LoginClaim::Console {
            node: NodeId(node),
            user: name.to_owned(),
        },
        None => LoginClaim::User(name.to_owned()),
    };
    if !is_local {
        // Wait for current metadata, because a node that just started may still have users that
        // were deleted.
        gate.admits_anonymous_clients().await;
    }
    let begun = ScramServer::first(first.as_bytes(), &gate.nonce(), |name| {
        gate.find(&claim_of(name))
    });
    let (server, challenge) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            tracing::debug!(%error, "authentication failed");
            return Ok(Err(Refusal::LoginFailed));
        }
    };
    let mechanism = server.mechanism().name().to_owned();
    let challenge = vec![(MECHANISM, mechanism), (SCRAM, text(challenge))];
    write_answer(stream, &challenge, Ok(me)).await?;
    let extensions = read_fields(stream).await?;
    let proof = field(&extensions, SCRAM).unwrap_or_default();
    let claim = claim_of(server.claimed_user());
    match server.last(proof.as_bytes()) {
        Ok(verified) => {
            let caller = match claim {
                LoginClaim::LocalAdministrator => Caller::LocalAdministrator,
                LoginClaim::User(_) => Caller::User(verified.user),
                LoginClaim::Console { .. } => Caller::Certified(verified.user),
            };
            Ok(Ok((caller, vec![(SCRAM, text(verified.server_final))])))
        }
        Err(error) => {
            // The claimed name can be a mistyped password, so only the audit log gets it.
            tracing::debug!(%error, "authentication failed");
            match gate.is_refusal_final(&claim, server.found()).await {
                true => Ok(Err(Refusal::LoginFailed)),
                // The client retries on `NotReady`, and this node may have newer credentials by
                // then.
                false => Ok(Err(Refusal::NotReady)),
            }
        }
    }
}

/// Sends the hello and runs the client side of SCRAM.
pub(crate) async fn dial(
    env: &Env,
    stream: &mut Stream,
    hello: &Hello,
    login: &ClientLogin,
) -> Result<Welcome, HandshakeError> {
    within_limit(async {
        let (claim, name) = match &login.claim {
            LoginClaim::User(name) => (USER.to_owned(), name.as_str()),
            LoginClaim::LocalAdministrator => (LOCAL.to_owned(), LOCAL),
            LoginClaim::Console { node, user } => (format!("{CONSOLE}{node}"), user.as_str()),
        };
        let client = ScramClient::new(name, &to_hex(&env.rng.bytes16()));
        let extensions = vec![(CLAIM, claim), (SCRAM, text(client.first()))];
        let (extensions, _) = match send_hello(stream, &extensions, hello).await {
            Err(HandshakeError::Refused(Refusal::UnsupportedVersion { .. })) => {
                return Err(LoginFault::OlderBuild.into());
            }
            answered => answered?,
        };
        let mechanism = field(&extensions, MECHANISM);
        let chosen = Mechanism::ALL
            .into_iter()
            .find(|one| mechanism == Some(one.name()));
        let (Some(mechanism), Some(challenge)) = (chosen, field(&extensions, SCRAM)) else {
            return Err(LoginFault::OlderBuild.into());
        };
        let (challenge, password) = (challenge.to_owned(), login.password.clone());
        let answer = move || client.answer(mechanism, challenge.as_bytes(), &password);
        let answered = env.spawn.blocking(answer).await?;
        let (proof, confirmation) = answered.map_err(LoginFault::from)?;
        write_fields(stream, &vec![(SCRAM, text(proof))]).await?;
        let (extensions, server) = read_answer(stream).await?;
        let last = field(&extensions, SCRAM).unwrap_or_default();
        confirmation
            .finish(last.as_bytes())
            .map_err(LoginFault::from)?;
        Ok(Welcome::new(server, &extensions))
    })
    .await
}

/// Converts a locally generated SCRAM message, which is always UTF-8, to a string.
fn text(message: Vec<u8>) -> String {
    String::from_utf8(message).unwrap_or_default()
}
