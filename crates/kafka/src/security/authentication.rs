//! SASL authentication of Kafka connections.
//!
//! Authentication runs in the connection's reader before a request is dispatched, so every request
//! after a successful exchange is attributed to that user.
//!
//! Invariants:
//! - No request is served after authentication has failed.
//! - No response reveals whether a user exists.

mod mechanisms;
mod oauthbearer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_access::{Mechanism, Phase, ScramServer, UserName};
use floe_broker::SESSION_ENDED;
use floe_broker::api::AuthenticationMethod;
use floe_env::{Tls, UnauthenticatedSlot};
use floe_kafka_codec::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use floe_kafka_codec::{ApiKey, Frame, KafkaError, RequestHeader, SeparateBatch};
use tokio_util::sync::CancellationToken;

use self::mechanisms::{Proof, SaslMechanism, Step, step};
use crate::context::RequestContext;
use crate::dispatch::{self, Answer, RawRequest};

/// From this SaslHandshake version on, SASL messages are wrapped in SaslAuthenticate requests.
const FRAMED_FROM: i16 = 1;
/// The reason for refusing an anonymous client of a node that has not joined its cluster.
const ACCESS_UNKNOWN: &str =
    "this node does not know yet whether the cluster requires authentication";
/// The minimum time between two authentications on one connection, as in Kafka.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The result of the authentication check for one frame.
pub(crate) enum Admission {
    /// The frame is a request to dispatch.
    Request(RawRequest),
    /// The frame was part of the SASL exchange, or it was rejected.
    Answered(Answer),
}

enum Stage {
    Unauthenticated,
    /// The mechanism is agreed on.
    Agreed(Exchange),
    /// The server has answered the first message.
    Begun(Exchange, Box<ScramServer>),
    User,
    /// Nothing more is served.
    Over,
}

#[derive(Clone, Copy)]
struct Exchange {
    mechanism: SaslMechanism,
    /// Whether the messages are SaslAuthenticate requests. Otherwise they are raw size-prefixed
    /// tokens.
    is_framed: bool,
}

/// A successful authentication.
struct Session {
    mechanism: SaslMechanism,
    begun_at: Duration,
    /// The time by which the client must re-authenticate, if sessions expire.
    ends_at: Option<Duration>,
}

/// The authentication state of a connection.
pub(crate) struct Login {
    stage: Stage,
    /// The last successful authentication. A re-authentication must use the same user.
    session: Option<Session>,
    is_encrypted: bool,
    /// This connection's place among the limited number of unauthenticated connections. The slot is held only
    /// while the connection is unauthenticated and the cluster requires authentication.
    slot: Option<UnauthenticatedSlot>,
    /// The time by which an unauthenticated client must authenticate.
    deadline: Duration,
    /// The port's TLS configuration, if the user authenticated over a plaintext connection.
    unused_tls: Option<Arc<dyn Tls>>,
}

impl Login {
    pub(crate) fn new(
        is_encrypted: bool,
        slot: Option<UnauthenticatedSlot>,
        deadline: Duration,
    ) -> Self {
        Self {
            stage: Stage::Unauthenticated,
            session: None,
            is_encrypted,
            slot,
            deadline,
            unused_tls: None,
        }
    }

    /// Starts the authentication deadline of an anonymous connection if authentication is required.
    /// This also applies to a connection that was opened before authentication became required.
    ///
    /// The client has the duration `limit` to authenticate. The token `end` is cancelled if the connection is
    /// evicted in favour of a newer connection.
    pub(crate) fn update_login_deadline(
        &mut self,
        cx: &RequestContext,
        end: &CancellationToken,
        limit: Duration,
    ) {
        if cx.principal.user.is_some() || !cx.listener.requires_authentication(cx.broker()) {
            self.slot = None;
        } else if self.slot.is_none() {
            self.slot = Some(cx.shared.unauthenticated.enter(end.clone()));
            self.deadline = cx.env().clock.now() + limit;
        }
    }

    /// Returns the time left to authenticate, or `None` if the connection has no such deadline.
    pub(crate) fn time_left(&self, now: Duration) -> Option<Duration> {
        let left = || self.deadline.saturating_sub(now);
        self.slot.as_ref().map(|_| left())
    }

    /// Processes one incoming frame. A frame that belongs to the SASL exchange is answered here. For any other
    /// frame, decides whether the request may be served.
    pub(crate) async fn admit(
        &mut self,
        cx: &mut RequestContext,
        frame: &Bytes,
        batches: Vec<SeparateBatch>,
    ) -> Admission {
        if let Some(slot) = &mut self.slot {
            slot.mark_active();
        }
        if let Some(exchange) = self.unframed() {
            return Admission::Answered(Box::pin(self.take_token(cx, exchange, frame)).await);
        }

        let received = match RequestHeader::decode(frame) {
            Ok((header, body)) => RawRequest {
                header,
                body,
                batches,
            },
            Err(error) => {
                if let Some(left_out) = cx.shared.may_warn() {
                    tracing::warn!(peer_addr = %cx.peer_addr, %error, left_out, "not a Kafka request");
                }
                return Admission::Answered(Answer::Close);
            }
        };
        cx.note_client_id(received.header.client_id.as_deref());

        match (&self.stage, received.header.api()) {
            (Stage::Over, _) => Admission::Answered(Answer::Close),
            _ if cx.principal.has_session_ended() => self.reject(cx, SESSION_ENDED),
            (Stage::User, _) => self.admit_user(cx, received),
            (Stage::Unauthenticated, Some(ApiKey::SaslHandshake)) => {
                Admission::Answered(self.agree(cx, &received))
            }
            // ApiVersions is always allowed: every client starts with it, and it reveals only the
            // supported versions.
            (Stage::Unauthenticated, Some(ApiKey::ApiVersions)) => Admission::Request(received),
            (Stage::Unauthenticated, _)
                if cx.principal.user.is_none()
                    && !cx.listener.allows(AuthenticationMethod::Anonymous) =>
            {
                let methods = cx.listener.authentication;
                self.reject(
                    cx,
                    &format!("this listener requires authentication; it accepts: {methods}"),
                )
            }
            // If the connection has a user although no SASL exchange took place, its TLS client certificate
            // authenticated that user.
            (Stage::Unauthenticated, _) if cx.is_open() || cx.principal.user.is_some() => {
                Admission::Request(received)
            }
            (Stage::Unauthenticated, _) => match Box::pin(cx.access_phase(self.deadline)).await {
                Some(Phase::Open | Phase::Prepared) => Admission::Request(received),
                Some(Phase::Closed) => self.reject(cx, "the cluster requires authentication"),
                None => self.reject(cx, ACCESS_UNKNOWN),
            },
            (
                &(Stage::Agreed(exchange) | Stage::Begun(exchange, _)),
                Some(ApiKey::SaslAuthenticate),
            ) => Admission::Answered(Box::pin(self.take_request(cx, exchange, &received)).await),
            (Stage::Agreed(_) | Stage::Begun(..), _) => {
                self.stage = Stage::Over;
                Admission::Answered(illegal_state(cx, &received))
            }
        }
    }

    /// Admits a request from an authenticated client. If sessions expire, the client may
    /// re-authenticate, and is disconnected when its session ends.
    fn admit_user(&mut self, cx: &RequestContext, received: RawRequest) -> Admission {
        let now = cx.env().clock.now();
        if let Some(session) = &self.session
            && let Some(ends_at) = session.ends_at
        {
            let is_handshake = received.header.api() == Some(ApiKey::SaslHandshake);
            // A token that was about to expire gives a session that must be renewed sooner.
            let pause = AGAIN_AFTER.min(ends_at.saturating_sub(session.begun_at) / 2);
            if is_handshake && now >= session.begun_at + pause {
                return Admission::Answered(self.agree(cx, &received));
            }
            if now >= ends_at {
                return self.reject(
                    cx,
                    "the session has expired, and the client did not re-authenticate",
                );
            }
        }

        let lacks_tls = self
            .unused_tls
            .as_ref()
            .is_some_and(|tls| tls.is_required());
        if lacks_tls {
            return self.reject(cx, "the port now requires TLS: use SASL_SSL");
        }
        Admission::Request(received)
    }

    fn unframed(&self) -> Option<Exchange> {
        match &self.stage {
            Stage::Agreed(exchange) | Stage::Begun(exchange, _) if !exchange.is_framed => {
                Some(*exchange)
            }
            _ => None,
        }
    }

    fn reject(&mut self, cx: &RequestContext, why: &str) -> Admission {
        cx.audit_failed_authentication(cx.principal.user.as_ref().map(UserName::as_str), why);
        self.stage = Stage::Over;
        Admission::Answered(Answer::Close)
    }

    /// Whether this connection may authenticate as `user` with `mechanism`. A re-authentication must use the
    /// same user and mechanism as the previous authentication.
    fn may_become(&self, cx: &RequestContext, user: &UserName, mechanism: SaslMechanism) -> bool {
        let is_same = |session: &Session| {
            session.mechanism == mechanism && cx.principal.user.as_ref() == Some(user)
        };
        self.session.as_ref().is_none_or(is_same)
    }

    /// Returns the mechanisms offered on this connection. PLAIN and OAUTHBEARER send secrets, so they require TLS
    /// unless the node's configuration waives that.
    fn mechanisms(&self, cx: &RequestContext) -> Vec<SaslMechanism> {
        let takes_tokens = cx.broker().check_token_login(self.is_encrypted).is_ok();
        let takes_passwords = self.is_encrypted || cx.listener.allows_plain_without_tls;
        let scram = Mechanism::ALL.map(SaslMechanism::Scram).into_iter();
        scram
            .chain(takes_passwords.then_some(SaslMechanism::Plain))
            .chain(takes_tokens.then_some(SaslMechanism::OAuthBearer))
            .filter(|mechanism| cx.listener.allows(mechanism.method()))
            .collect()
    }

    /// Answers a SaslHandshake.
    fn agree(&mut self, cx: &RequestContext, received: &RawRequest) -> Answer {
        dispatch::count(cx, ApiKey::SaslHandshake, received);
        let Some(request) = dispatch::decode::<SaslHandshakeRequest>(cx, received) else {
            self.stage = Stage::Over;
            return Answer::Close;
        };

        let offered = self.mechanisms(cx);
        let chosen = offered.iter().find(|one| one.name() == request.mechanism);
        let response = |error_code| SaslHandshakeResponse {
            error_code,
            mechanisms: offered.iter().map(|one| one.name().to_owned()).collect(),
        };

        match chosen {
            Some(&mechanism) => {
                let answer = response(KafkaError::NONE);
                let is_framed = received.header.api_version >= FRAMED_FROM;
                self.stage = Stage::Agreed(Exchange {
                    mechanism,
                    is_framed,
                });
                dispatch::encode::<SaslHandshakeRequest>(&answer, &received.header)
            }
            None => {
                let wanted = &request.mechanism;
                let methods = cx.listener.authentication;
                let cause = match cx.broker().check_token_login(self.is_encrypted) {
                    _ if SaslMechanism::named(wanted)
                        .is_some_and(|one| !methods.allows(one.method())) =>
                    {
                        format!("this listener accepts: {methods}")
                    }
                    Err(error) if SaslMechanism::OAuthBearer.name() == request.mechanism => {
                        error.to_string()
                    }
                    _ => {
                        "PLAIN requires TLS, unless the listener sets plain_without_tls".to_owned()
                    }
                };

                let reason = format!("SASL mechanism '{wanted}' is not offered; {cause}");
                cx.audit_failed_authentication(None, &reason);
                let answer = response(KafkaError::UNSUPPORTED_SASL_MECHANISM);
                self.stage = Stage::Over;
                last(dispatch::encode::<SaslHandshakeRequest>(
                    &answer,
                    &received.header,
                ))
            }
        }
    }

    /// Answers a SaslAuthenticate.
    async fn take_request(
        &mut self,
        cx: &mut RequestContext,
        exchange: Exchange,
        received: &RawRequest,
    ) -> Answer {
        dispatch::count(cx, ApiKey::SaslAuthenticate, received);
        let Some(request) = dispatch::decode::<SaslAuthenticateRequest>(cx, received) else {
            self.stage = Stage::Over;
            return Answer::Close;
        };

        let reply = self.take(cx, exchange, &request.auth_bytes.0).await;
        let (is_over, response) = match reply {
            LoginReply::Bytes(bytes) => {
                let auth_bytes = bytes.into();
                let lifetime = match self.stage {
                    Stage::User => cx.broker().session_lifetime_of(&cx.principal),
                    _ => None,
                };
                let lifetime_ms = lifetime.unwrap_or_default().as_millis();
                let response = SaslAuthenticateResponse {
                    auth_bytes,
                    session_lifetime_ms: i64::try_from(lifetime_ms).unwrap_or(i64::MAX),
                    ..SaslAuthenticateResponse::default()
                };
                (false, response)
            }
            LoginReply::Nothing => return Answer::Close,
            LoginReply::Refusal(text) => {
                let response = SaslAuthenticateResponse {
                    error_code: KafkaError::SASL_AUTHENTICATION_FAILED,
                    error_message: Some(text),
                    ..SaslAuthenticateResponse::default()
                };
                (true, response)
            }
        };

        let answer = dispatch::encode::<SaslAuthenticateRequest>(&response, &received.header);
        if is_over { last(answer) } else { answer }
    }

    /// Handles a raw SASL token, as sent after SaslHandshake version 0.
    async fn take_token(
        &mut self,
        cx: &mut RequestContext,
        exchange: Exchange,
        token: &Bytes,
    ) -> Answer {
        match self.take(cx, exchange, token).await {
            LoginReply::Bytes(bytes) => Answer::Frame(Frame::of_token(&bytes)),
            LoginReply::Nothing | LoginReply::Refusal(_) => Answer::Close,
        }
    }

    async fn take(
        &mut self,
        cx: &mut RequestContext,
        exchange: Exchange,
        message: &[u8],
    ) -> LoginReply {
        let begun = match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Begun(_, server) => Some(server),
            _ => None,
        };
        let next = match step(cx, exchange.mechanism, begun, message, self.is_encrypted).await {
            Step::Done(_, user, _) if !self.may_become(cx, &user, exchange.mechanism) => {
                let reason = "re-authentication must keep the user and the mechanism";
                Step::refused(Some(user.as_str()), reason)
            }
            next => next,
        };

        match next {
            Step::Continue(answer, server) => {
                self.stage = Stage::Begun(exchange, server);
                LoginReply::Bytes(answer)
            }
            Step::Done(answer, user, proof) => {
                if self.begin_session(cx, exchange.mechanism, user, proof) {
                    LoginReply::Bytes(answer)
                } else {
                    LoginReply::Nothing
                }
            }
            Step::Refused { user, reason } => {
                cx.broker().gateway_metrics().login_failed();
                let logged = format!("{}: {reason}", exchange.mechanism.name());
                cx.audit_failed_authentication(user.as_deref(), &logged);
                LoginReply::Refusal(exchange.mechanism.failure_message(&reason))
            }
            Step::Unsure { user, reason } => {
                cx.audit_failed_authentication(user.as_deref(), &reason);
                LoginReply::Nothing
            }
        }
    }

    /// Makes an authenticated user the principal of the connection. Returns `false` if the user was deleted during
    /// the exchange.
    fn begin_session(
        &mut self,
        cx: &mut RequestContext,
        mechanism: SaslMechanism,
        user: UserName,
        proof: Proof,
    ) -> bool {
        tracing::debug!(peer_addr = %cx.peer_addr, %user, "a Kafka client authenticated");

        match proof {
            Proof::Password(credential) => {
                let scram = (mechanism != SaslMechanism::Plain).then_some(credential.mechanism);
                cx.open_session(user, Some(credential), scram);
            }
            Proof::Token(token) => cx.open_token_session(token),
        }
        if cx.principal.has_session_ended() {
            return false;
        }

        self.unused_tls = cx
            .env()
            .net
            .tls(cx.listener.tls_port)
            .filter(|_| !self.is_encrypted);
        if let Some(tls) = &self.unused_tls {
            cx.broker().note_plaintext_login(&cx.principal, &**tls);
        }

        let now = cx.env().clock.now();
        let lifetime = cx.broker().session_lifetime_of(&cx.principal);
        self.session = Some(Session {
            mechanism,
            begun_at: now,
            ends_at: lifetime.map(|lifetime| now + lifetime),
        });
        self.stage = Stage::User;
        self.slot = None;
        true
    }
}

/// The response to one step of the SASL exchange.
enum LoginReply {
    Bytes(Vec<u8>),
    /// The exchange has failed, with this message for the client.
    Refusal(String),
    /// The connection ends.
    Nothing,
}

/// Rejects an unexpected request that arrives during the SASL exchange, and closes the connection. Only a
/// `SaslHandshake` request gets an error response before the connection is closed.
fn illegal_state(cx: &RequestContext, received: &RawRequest) -> Answer {
    if received.header.api() != Some(ApiKey::SaslHandshake) {
        return Answer::Close;
    }
    match dispatch::decode::<SaslHandshakeRequest>(cx, received) {
        Some(_) => {
            let response = SaslHandshakeResponse {
                error_code: KafkaError::ILLEGAL_SASL_STATE,
                ..SaslHandshakeResponse::default()
            };
            last(dispatch::encode::<SaslHandshakeRequest>(
                &response,
                &received.header,
            ))
        }
        None => Answer::Close,
    }
}

/// Marks a response as the last one before the connection closes.
fn last(answer: Answer) -> Answer {
    match answer {
        Answer::Frame(frame) => Answer::Last(frame),
        other => other,
    }
}

impl RequestContext {
    /// Whether the cluster requires authentication. Returns `None` if the node has no current metadata by `deadline`.
    async fn access_phase(&self, deadline: Duration) -> Option<Phase> {
        let left = deadline.saturating_sub(self.env().clock.now());
        let phase = tokio::time::timeout(left, self.broker().known_access_phase()).await;
        phase.ok()
    }
}
