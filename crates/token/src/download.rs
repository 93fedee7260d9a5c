//! Downloads a key set with one HTTP/1.1 request.
//!
//! Whoever can change the response can sign tokens for any user, so the server must be authenticated.
//!
//! Invariants:
//! - A download uses verified HTTPS, or plain HTTP on a connection to a loopback address.
//! - Redirects are not followed, so a bearer token reaches only the configured server.
//! - The size of a response is bounded. The caller bounds the time.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::str::FromStr;

use bytes::Bytes;
use floe_env::{Env, Port, Stream};
use floe_web::client::{Get, Origin};
use floe_web::header::HeaderValue;
use floe_web::{StatusCode, Uri};

use crate::source::{KEY_SET_BYTES_MAX, LoadError};

/// Why a text cannot be the URL of a key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUrl {
    /// It is not an absolute HTTP URL.
    #[error("it is not a URL of the form https://HOST[:PORT]/PATH")]
    Syntax,
    /// It has a user name or password, which would appear in the log.
    #[error("it must not contain a user name or password")]
    Credentials,
    /// It uses plain HTTP to another machine.
    #[error("it must use https://, unless its host is localhost or a loopback address")]
    Insecure,
}

/// The URL of a key set: HTTPS, or HTTP on a loopback address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwksUrl {
    origin: Origin,
    path_and_query: String,
}

impl FromStr for JwksUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let uri: Uri = text.parse().map_err(|_| InvalidUrl::Syntax)?;
        let origin = Origin::of(&uri).ok_or(InvalidUrl::Syntax)?;
        if uri.authority().is_some_and(|it| it.as_str().contains('@')) {
            return Err(InvalidUrl::Credentials);
        }
        let host = uri.host().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback = host == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
        if !origin.is_https && !is_loopback {
            return Err(InvalidUrl::Insecure);
        }
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Self {
            origin,
            path_and_query: format!("{}{}", uri.path(), query.unwrap_or_default()),
        })
    }
}

/// Omits the query, because it can contain an access token and the URL appears in the log.
impl fmt::Display for JwksUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.origin.fmt(f)?;
        match self.path_and_query.split_once('?') {
            Some((path, _)) => write!(f, "{path}?(hidden)"),
            None => f.write_str(&self.path_and_query),
        }
    }
}

impl JwksUrl {
    /// The parts that identify the document, including the query.
    pub(crate) fn parts(&self) -> [&str; 2] {
        [&self.origin.addr, &self.path_and_query]
    }

    /// Returns the environment for one download. For HTTPS, it trusts the CAs in the file `ca`, or else those of the
    /// system. This reads a file, so it blocks.
    pub(crate) fn environment(&self, env: &Env, ca: Option<&Path>) -> Result<Env, LoadError> {
        if !self.origin.is_https {
            return Ok(env.clone());
        }
        if let Some(ca) = ca {
            return Ok(floe_tls::external_env(env, ca)?);
        }
        floe_tls::public_env(env).ok_or(LoadError::NoSystemCas)
    }

    /// Downloads the document. `env` must come from [`Self::environment`].
    pub(crate) async fn download(
        &self,
        env: &Env,
        authorization: Option<HeaderValue>,
    ) -> Result<Bytes, LoadError> {
        let request = Get {
            origin: &self.origin,
            path: &self.path_and_query,
            accept: "application/jwk-set+json, application/json",
            authorization,
            body_bytes_max: |status| (status == StatusCode::OK).then_some(KEY_SET_BYTES_MAX),
        };
        match request.send(self.connect(env).await?).await {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, _)) => Err(LoadError::Status(status.as_u16())),
            Err(error) => Err(LoadError::Http(error.to_string())),
        }
    }

    async fn connect(&self, env: &Env) -> Result<Stream, LoadError> {
        let addr = self.origin.addr.as_str();
        env.net.resolve(addr).await.map_err(LoadError::Connect)?;
        let connection = env.net.connect(addr).await.map_err(LoadError::Connect)?;
        // The name `localhost` is checked here, because a resolver can map it to any address.
        let is_loopback = connection.peer_addr.ip().to_canonical().is_loopback();
        match (self.origin.is_https, env.net.tls(Port::Client)) {
            (true, Some(tls)) => Ok(tls.connect(addr, connection.stream).await?.stream),
            (false, _) if is_loopback => Ok(connection.stream),
            _ => Err(LoadError::NotLoopback),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_is_requested_but_not_displayed() {
        let url: JwksUrl = "https://id.example/keys?api_key=secret".parse().unwrap();
        assert_eq!(url.path_and_query, "/keys?api_key=secret");
        assert_eq!(url.to_string(), "https://id.example/keys?(hidden)");
    }

    #[test]
    fn a_url_needs_https_except_on_loopback() {
        for (text, addr) in [
            ("https://id.example/keys", "id.example:443"),
            ("https://id.example:8443/keys", "id.example:8443"),
            ("http://localhost/keys", "localhost:80"),
            ("http://127.0.0.2:8080/keys", "127.0.0.2:8080"),
            ("http://[::1]:8080/keys", "[::1]:8080"),
        ] {
            let url: JwksUrl = text.parse().unwrap();
            assert_eq!(
                (url.to_string().as_str(), url.origin.addr.as_str()),
                (text, addr)
            );
        }
        for (text, error) in [
            ("http://id.example/keys", InvalidUrl::Insecure),
            ("http://localhost.example/keys", InvalidUrl::Insecure),
            ("http://127.0.0.1.example/keys", InvalidUrl::Insecure),
            ("http://localhost@id.example/keys", InvalidUrl::Credentials),
            ("https://id.example:99999/keys", InvalidUrl::Syntax),
            ("file:///etc/keys.json", InvalidUrl::Syntax),
            ("/keys", InvalidUrl::Syntax),
        ] {
            assert_eq!(text.parse::<JwksUrl>(), Err(error), "{text}");
        }
    }
}
