//! Logging in of native clients: a SCRAM exchange between their hello and its answer.
//!
//! Invariants: no password crosses the wire; a client that wants to log in takes no node that did not prove
//! that it knows the user; and a user that does not exist is refused as one with another password.

use floe_access::{FoundRecord, Mechanism, ScramClient, ScramError, ScramServer, Secret, UserName};
use floe_env::{Env, Stream};
use floe_model::{NodeId, to_hex};
use futures::future::BoxFuture;

use crate::transport::handshake::{
    Fields, HandshakeError, Hello, field, read_answer, read_fields, say_hello, within_limit,
    write_answer, write_fields,
};
use crate::{PeerIdentity, Refusal};

/// Beside the hello: who wants to log in, [`USER`], [`LOCAL`], or [`CONSOLE`] followed by a node id.
const CLAIM: u16 = 4;
/// One message of SCRAM.
const SCRAM: u16 = 5;
/// The mechanism that the node chose.
const MECHANISM: u16 = 6;

const USER: &str = "user";
const LOCAL: &str = "local";
const CONSOLE: &str = "console:";

/// Whom a client says it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginClaim {
    /// A user of the cluster, by name.
    User(String),
    /// Whoever owns the machine of this node.
    LocalAdministrator,
    /// The console of a node, acting for a user whose client certificate that node has verified.
    Console {
        /// The node. The password is the secret of its console.
        node: NodeId,
        /// The user.
        user: String,
    },
}

/// What a client logs in with.
#[derive(Clone)]
pub struct ClientLogin {
    /// Whom it says it is.
    pub claim: LoginClaim,
    /// What proves it.
    pub password: Secret,
}

/// Who came in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Somebody who did not log in.
    Stranger,
    /// A user who proved the password.
    User(UserName),
    /// The user whom a certificate stands for, whether anybody made him or not.
    Certified(UserName),
    /// Whoever owns the machine of this node.
    LocalAdministrator,
}

/// Why a client and a node did not agree on a login, other than by the node's refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginFault {
    /// The node does not know what users are.
    #[error("the node knows no users: its build is older")]
    OlderBuild,
    /// The node does not do its part.
    #[error("{0}")]
    Scram(#[from] ScramError),
}

/// Who may come in as a native client, as a node knows it.
pub trait ClientGate: Send + Sync {
    /// Whether clients that do not log in are served; `None` when the node does not know soon.
    fn admits_strangers(&self) -> BoxFuture<'_, Option<bool>>;

    /// Called before the handshake if the connection does not use TLS.
    fn note_plaintext(&self) {}

    /// At least 128 random bits as printable characters without a comma, others with every call.
    fn nonce(&self) -> String;

    /// What the proof of a claim is checked against.
    fn find(&self, claim: &LoginClaim) -> (Mechanism, FoundRecord);

    /// Whether a proof that failed against `used` would also fail against any newer record. Deliberately slow,
    /// to slow down password guessing.
    fn is_refusal_final<'a>(
        &'a self,
        claim: &'a LoginClaim,
        used: &'a FoundRecord,
    ) -> BoxFuture<'a, bool>;
}

/// Whether the one who said hello wants to log in.
pub(crate) fn is_wanted(said: &Fields) -> bool {
    field(said, CLAIM).is_some()
}

/// Has a client prove its claim. Answers who came in, and what the node says last.
pub(crate) async fn serve(
    stream: &mut Stream,
    said: &Fields,
    me: &PeerIdentity,
    gate: &dyn ClientGate,
) -> Result<Result<(Caller, Fields), Refusal>, HandshakeError> {
    let first = field(said, SCRAM).unwrap_or_default();
    let is_local = field(said, CLAIM) == Some(LOCAL);
    let console = field(said, CLAIM).and_then(|claim| claim.strip_prefix(CONSOLE)?.parse().ok());
    let claim_of = |name: &str| match console {
        _ if is_local => LoginClaim::LocalAdministrator,
        Some(node) => LoginClaim::Console {
            node: NodeId(node),
            user: name.to_owned(),
        },
        None => LoginClaim::User(name.to_owned()),
    };
    if !is_local {
        // A node that just started may still know users who were deleted. Strangers wait for the same.
        gate.admits_strangers().await;
    }
    let begun = ScramServer::first(first.as_bytes(), &gate.nonce(), |name| {
        gate.find(&claim_of(name))
    });
    let (server, question) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            tracing::debug!(%error, "login refused");
            return Ok(Err(Refusal::LoginFailed));
        }
    };
    let mechanism = server.mechanism().name().to_owned();
    let question = vec![(MECHANISM, mechanism), (SCRAM, text(question))];
    write_answer(stream, &question, Ok(me)).await?;
    let said = read_fields(stream).await?;
    let proof = field(&said, SCRAM).unwrap_or_default();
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
            tracing::debug!(?claim, %error, "login refused");
            match gate.is_refusal_final(&claim, server.found()).await {
                true => Ok(Err(Refusal::LoginFailed)),
                // The client tries again, and by then this node may know more.
                false => Ok(Err(Refusal::NotReady)),
            }
        }
    }
}

/// Says hello and logs in; returns who answered.
pub(crate) async fn dial(
    env: &Env,
    stream: &mut Stream,
    hello: &Hello,
    login: &ClientLogin,
) -> Result<PeerIdentity, HandshakeError> {
    within_limit(async {
        let (claim, name) = match &login.claim {
            LoginClaim::User(name) => (USER.to_owned(), name.as_str()),
            LoginClaim::LocalAdministrator => (LOCAL.to_owned(), LOCAL),
            LoginClaim::Console { node, user } => (format!("{CONSOLE}{node}"), user.as_str()),
        };
        let client = ScramClient::new(name, &to_hex(&env.rng.bytes16()));
        let said = vec![(CLAIM, claim), (SCRAM, text(client.first()))];
        let (said, _) = match say_hello(stream, &said, hello).await {
            Err(HandshakeError::Refused(Refusal::UnsupportedVersion { .. })) => {
                return Err(LoginFault::OlderBuild.into());
            }
            answered => answered?,
        };
        let mechanism = field(&said, MECHANISM);
        let chosen = Mechanism::ALL
            .into_iter()
            .find(|one| mechanism == Some(one.name()));
        let (Some(mechanism), Some(question)) = (chosen, field(&said, SCRAM)) else {
            return Err(LoginFault::OlderBuild.into());
        };
        let (question, password) = (question.to_owned(), login.password.clone());
        let answer = move || client.answer(mechanism, question.as_bytes(), &password);
        let answered = env.spawn.blocking(answer).await?;
        let (proof, confirmation) = answered.map_err(LoginFault::from)?;
        write_fields(stream, &vec![(SCRAM, text(proof))]).await?;
        let (said, server) = read_answer(stream).await?;
        let last = field(&said, SCRAM).unwrap_or_default();
        confirmation
            .finish(last.as_bytes())
            .map_err(LoginFault::from)?;
        Ok(server)
    })
    .await
}

/// A message of this side, which is text.
fn text(message: Vec<u8>) -> String {
    String::from_utf8(message).unwrap_or_default()
}
