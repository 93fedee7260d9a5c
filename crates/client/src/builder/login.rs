//! The credentials with which a client authenticates each new connection.
//!
//! A node closes a connection when its token expires, so the client opens a new connection shortly before that.
//!
//! Invariant: a token is obtained anew for every connection, so a renewed token takes effect without a new client.

use std::error::Error as StdError;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use floe_access::{Secret, TOKEN_BYTES_MAX, credential_in};
use floe_env::{Env, OpenMode, Vfs};
use floe_rpc::{
    ClientConnection, ClientHello, ClientLogin, ConnectError, Refusal, connect_client_as,
    connect_client_with_token,
};
use futures::future::BoxFuture;

/// How long a token provider may take.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type ProviderError = Box<dyn StdError + Send + Sync>;
type Provider = dyn Fn() -> BoxFuture<'static, Result<String, ProviderError>> + Send + Sync;

/// How a client authenticates.
#[derive(Clone)]
pub(crate) enum Login {
    Password(ClientLogin),
    EitherPassword(Arc<EitherPassword>),
    Token(Secret),
    TokenFile(PathBuf),
    TokenProvider(Arc<Provider>),
}

/// Two candidates for a user's password.
pub(crate) struct EitherPassword {
    pub(crate) candidates: [ClientLogin; 2],
    /// The candidate that a node has accepted. The other one is not tried again.
    pub(crate) accepted: OnceLock<ClientLogin>,
}

impl EitherPassword {
    async fn connect(
        &self,
        env: &Env,
        addr: &str,
        hello: ClientHello,
    ) -> Result<ClientConnection, ConnectError> {
        if let Some(login) = self.accepted.get() {
            return connect_client_as(env, addr, hello, login).await;
        }
        let mut failure = ConnectError::Refused(Refusal::LoginFailed);
        for login in &self.candidates {
            match connect_client_as(env, addr, hello.clone(), login).await {
                Ok(connection) => {
                    self.accepted.get_or_init(|| login.clone());
                    return Ok(connection);
                }
                Err(ConnectError::Refused(Refusal::LoginFailed)) => {}
                // A node without a controller cannot reject a password for certain, but accepts the right one.
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

impl Login {
    /// Connects to `addr` and authenticates.
    pub(crate) async fn connect(
        &self,
        env: &Env,
        addr: &str,
        hello: ClientHello,
    ) -> Result<ClientConnection, ConnectError> {
        let token = match self {
            Self::Password(login) => return connect_client_as(env, addr, hello, login).await,
            Self::EitherPassword(either) => {
                return Box::pin(either.connect(env, addr, hello)).await;
            }
            Self::Token(token) => token.clone(),
            Self::TokenFile(path) => {
                let (vfs, file) = (Arc::clone(&env.vfs), path.clone());
                let read = env.spawn.blocking(move || read_file(&*vfs, &file)).await;
                read.and_then(|read| read)
                    .map_err(|error| no_token(format!("{}: {error}", path.display())))?
            }
            Self::TokenProvider(provider) => {
                let provided = tokio::time::timeout(PROVIDER_TIMEOUT, provider()).await;
                let provided = provided.map_err(|_| no_token("the token provider timed out"))?;
                Secret::new(provided.map_err(no_token)?)
            }
        };
        let token = Secret::new(credential_in(token.expose()).expose().trim_ascii());
        connect_client_with_token(env, addr, hello, &token).await
    }
}

/// The failure to obtain a token. It counts as a network failure, so the client tries again.
fn no_token(cause: impl fmt::Display) -> ConnectError {
    ConnectError::Io(io::Error::other(format!("no token is available: {cause}")))
}

fn read_file(vfs: &dyn Vfs, path: &Path) -> io::Result<Secret> {
    let file = vfs.open(path, OpenMode::READ)?;
    // Enough for a token in UTF-16 with blank lines. A longer token is refused as too large.
    let token = credential_in(&file.read_vec(3 * TOKEN_BYTES_MAX, 0)?);
    // The file may be empty for a moment while another program replaces the token.
    match token.expose().trim_ascii().is_empty() {
        true => Err(io::Error::other("the file is empty")),
        false => Ok(token),
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password(login) => write!(f, "{:?}", login.claim),
            Self::EitherPassword(either) => write!(f, "{:?}", either.candidates[0].claim),
            Self::Token(_) | Self::TokenFile(_) | Self::TokenProvider(_) => f.write_str("Token"),
        }
    }
}
