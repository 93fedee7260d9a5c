//! Authentication of native clients with a bearer token, inside the handshake.
//!
//! The hello only announces a token. If the node replies that it accepts one, the client sends the token's length
//! (u32, big-endian) and its bytes, because a token can be larger than a handshake message. The node's final
//! reply states how long the session lasts, so that the client needs neither to parse the token nor a correct clock.
//!
//! Invariants:
//! - A client sends its token only after the node has agreed to accept tokens on this connection.
//! - A node allocates at most [`TOKEN_BYTES_MAX`] for a token.

use std::time::Duration;

use floe_access::{Secret, TOKEN_BYTES_MAX, TokenError};
use floe_env::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::transport::handshake::{
    Fields, HandshakeError, Hello, Welcome, field, read_answer, send_hello, within_limit,
    write_answer,
};
use crate::transport::login::{CLAIM, SESSION_MS, TOKEN};
use crate::{Caller, ClientGate, LoginFault, PeerIdentity, Refusal};

/// Runs the server side. Returns the authenticated identity of the client, and the fields of the final reply.
pub(crate) async fn serve(
    stream: &mut Stream,
    me: &PeerIdentity,
    gate: &dyn ClientGate,
) -> Result<Result<(Caller, Fields), Refusal>, HandshakeError> {
    if let Err(error) = gate.check_token_login() {
        return Ok(Err(refusal(&error)));
    }
    let agreement = vec![(CLAIM, TOKEN.to_owned())];
    write_answer(stream, &agreement, Ok(me)).await?;
    let length = stream.read_u32().await? as usize;
    if length > TOKEN_BYTES_MAX {
        return Ok(Err(refusal(&TokenError::TooLarge)));
    }
    let mut token = vec![0; length];
    stream.read_exact(&mut token).await?;
    let verified = match gate.verify_token(Secret::new(token)).await {
        Ok(verified) => verified,
        Err(error) => return Ok(Err(refusal(&error))),
    };
    let lifetime = gate.session_lifetime(&verified);
    let lifetime = lifetime.map(|lifetime| (SESSION_MS, lifetime.as_millis().to_string()));
    Ok(Ok((
        Caller::Token(verified),
        lifetime.into_iter().collect(),
    )))
}

/// Sends the hello and the token. Also returns how long the session lasts.
pub(crate) async fn dial(
    stream: &mut Stream,
    hello: &Hello,
    token: &Secret,
) -> Result<(Welcome, Option<Duration>), HandshakeError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(refusal(&TokenError::TooLarge).into());
    }
    within_limit(async {
        let extensions = vec![(CLAIM, TOKEN.to_owned())];
        match send_hello(stream, &extensions, hello).await {
            // An older release takes the hello for a malformed SCRAM login.
            Err(HandshakeError::Refused(
                Refusal::UnsupportedVersion { .. } | Refusal::LoginFailed,
            )) => return Err(LoginFault::NoTokenSupport.into()),
            Err(error) => return Err(error),
            // A release without authentication ignores the field, and sends its final reply at once.
            Ok((reply, _)) if field(&reply, CLAIM) != Some(TOKEN) => {
                return Err(LoginFault::NoTokenSupport.into());
            }
            Ok(_) => {}
        }
        stream.write_u32(token.len() as u32).await?;
        stream.write_all(token.expose()).await?;
        stream.flush().await?;
        let (reply, server) = read_answer(stream).await?;
        let lifetime_ms = field(&reply, SESSION_MS).and_then(|text| text.parse::<u64>().ok());
        Ok((
            Welcome::new(server, &reply),
            lifetime_ms.map(Duration::from_millis),
        ))
    })
    .await
}

fn refusal(error: &TokenError) -> Refusal {
    match error {
        TokenError::KeysUnavailable => Refusal::KeysUnavailable,
        _ if error.is_retriable() => Refusal::NotReady,
        _ => Refusal::TokenRejected {
            reason: error.to_string(),
        },
    }
}
