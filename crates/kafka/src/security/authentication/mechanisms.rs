//! The server side of each SASL mechanism: SCRAM, PLAIN and OAUTHBEARER.
//!
//! Invariant: a client learns why its token was refused, but never why its password was, because that would reveal
//! which users exist.

use std::fmt::Display;
use std::sync::Arc;

use floe_access::{Access, Credential, Mechanism, ScramServer, Secret, UserName, VerifiedToken};
use floe_broker::LoginRefusal;
use floe_broker::api::AuthenticationMethod;

use super::oauthbearer::BearerMessage;
use crate::context::RequestContext;

/// Why a node cannot decide whether a password is wrong.
const STALE: &str = "the password does not match, and this node's metadata may be stale";

/// The supported SASL mechanisms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SaslMechanism {
    Plain,
    Scram(Mechanism),
    OAuthBearer,
}

impl SaslMechanism {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The mechanism with this name, if Floe supports it.
    pub(super) fn named(name: &str) -> Option<Self> {
        let scram = Mechanism::ALL.map(Self::Scram).into_iter();
        let mut all = scram.chain([Self::Plain, Self::OAuthBearer]);
        all.find(|one| one.name() == name)
    }

    /// The entry of a listener's `authentication` setting that allows this mechanism.
    pub(super) fn method(self) -> AuthenticationMethod {
        match self {
            Self::Plain => AuthenticationMethod::Plain,
            Self::Scram(_) => AuthenticationMethod::Scram,
            Self::OAuthBearer => AuthenticationMethod::OAuthBearer,
        }
    }

    /// The error message for a client whose authentication failed for `reason`.
    pub(super) fn failure_message(self, reason: &str) -> String {
        let name = self.name();
        match self {
            Self::OAuthBearer => {
                format!("Authentication failed with SASL mechanism {name}: {reason}")
            }
            // Use Kafka's error message, which is the same regardless of why authentication failed.
            Self::Plain | Self::Scram(_) => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {name}"
            ),
        }
    }
}

/// What a client has proved its identity with.
pub(super) enum Proof {
    Password(Credential),
    Token(Arc<VerifiedToken>),
}

/// One step of an exchange.
pub(super) enum Step {
    /// The server's next message. The exchange continues.
    Continue(Vec<u8>, Box<ScramServer>),
    /// The server's final message, and the authenticated user.
    Done(Vec<u8>, UserName, Proof),
    Refused {
        user: Option<String>,
        reason: String,
    },
    /// This node cannot decide whether the credentials are valid, because its metadata or its keys may be stale.
    /// The connection is closed so that the client retries.
    Unsure {
        user: Option<String>,
        reason: String,
    },
}

impl Step {
    pub(super) fn refused(user: Option<&str>, reason: impl Display) -> Self {
        Self::Refused {
            user: user.map(str::to_owned),
            reason: reason.to_string(),
        }
    }

    fn unsure(user: Option<&str>, reason: impl Display) -> Self {
        Self::Unsure {
            user: user.map(str::to_owned),
            reason: reason.to_string(),
        }
    }
}

/// Processes one message of the client. `begun` is the state after the first SCRAM message.
pub(super) async fn step(
    cx: &RequestContext,
    mechanism: SaslMechanism,
    begun: Option<Box<ScramServer>>,
    message: &[u8],
    is_encrypted: bool,
) -> Step {
    match (mechanism, begun) {
        (SaslMechanism::Plain, _) => plain(cx, message).await,
        (SaslMechanism::OAuthBearer, _) => oauthbearer(cx, message, is_encrypted).await,
        (SaslMechanism::Scram(mechanism), None) => {
            let access: Arc<Access> = cx.broker().access();
            let nonce = cx.broker().login_nonce();
            let find = |user: &str| (mechanism, access.scram_record(user, mechanism));

            match ScramServer::first(message, &nonce, find) {
                Ok((server, answer)) => Step::Continue(answer, Box::new(server)),
                Err(error) => Step::refused(None, error),
            }
        }
        (SaslMechanism::Scram(mechanism), Some(server)) => match server.last(message) {
            Ok(verified) => {
                let record = server.found().record.clone();
                let credential = Credential { mechanism, record };
                Step::Done(
                    verified.server_final,
                    verified.user,
                    Proof::Password(credential),
                )
            }
            Err(error) => {
                let user = server.claimed_user();
                let found = server.found();
                let is_sure = cx
                    .broker()
                    .is_refused_for_sure(user, mechanism, found)
                    .await;

                if is_sure {
                    Step::refused(Some(user), error)
                } else {
                    Step::unsure(Some(user), STALE)
                }
            }
        },
    }
}

/// Verifies a PLAIN message (RFC 4616): authorization id, user and password, separated by NUL
/// bytes.
async fn plain(cx: &RequestContext, message: &[u8]) -> Step {
    let mut parts = message.split(|&byte| byte == 0);
    let (Some(acts_for), Some(user), Some(password), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Step::refused(None, "the message is malformed");
    };
    let Ok(name) = std::str::from_utf8(user) else {
        return Step::refused(None, "the name is not UTF-8");
    };
    if !acts_for.is_empty() && acts_for != user {
        return Step::refused(Some(name), "the authorization id names another user");
    }
    match cx.broker().log_in_plain(name, Secret::new(password)).await {
        Ok((user, credential)) => Step::Done(Vec::new(), user, Proof::Password(credential)),
        Err(LoginRefusal::Wrong) => Step::refused(Some(name), "user name or password is wrong"),
        Err(LoginRefusal::Unsure) => Step::unsure(Some(name), STALE),
    }
}

/// Verifies an OAUTHBEARER message. A bad token fails the exchange at once, without the error challenge of RFC 7628,
/// because the error of SaslAuthenticate carries the cause to the client.
async fn oauthbearer(cx: &RequestContext, message: &[u8], is_encrypted: bool) -> Step {
    let Some(message) = BearerMessage::parse(message) else {
        return Step::refused(None, "the message is malformed");
    };
    match cx.broker().verify_token(&message.token, is_encrypted).await {
        Ok(token) => match message.authorization_id {
            Some(id) if id != token.user.as_str() => Step::refused(
                Some(token.user.as_str()),
                "the authorization id names another user than the token",
            ),
            Some(_) | None => Step::Done(Vec::new(), token.user.clone(), Proof::Token(token)),
        },
        Err(error) if error.is_retriable() => Step::unsure(None, error),
        Err(error) => Step::refused(None, error),
    }
}
