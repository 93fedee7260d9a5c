//! Opens an HTTP/1.1 connection, and sends one request on it.
//!
//! Invariant: redirects are not followed, and the size of a body is bounded. The caller bounds the time.

use std::fmt;

use bytes::Bytes;
use floe_env::{Env, Port, Stream};
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;

/// The server that an HTTP or HTTPS URL names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Whether the connection must use TLS.
    pub is_https: bool,
    /// The address to connect to, as `host:port`.
    pub addr: String,
    /// The host, and the port if the URL has one.
    authority: String,
}

impl Origin {
    /// Returns `None` if the scheme, the host or the port is invalid. A user name and password are left out.
    #[must_use]
    pub fn of(uri: &Uri) -> Option<Self> {
        let (is_https, default_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let whole = uri.authority()?;
        let (host, port) = (whole.host(), whole.port_u16());
        let authority = whole.as_str().rsplit('@').next()?;
        (!host.is_empty() && (port.is_some() || authority == host)).then(|| Self {
            is_https,
            addr: format!("{host}:{}", port.unwrap_or(default_port)),
            authority: authority.to_owned(),
        })
    }

    /// Opens a connection. For HTTPS, the TLS of `env` must trust the server.
    ///
    /// # Errors
    /// The server cannot be reached, or its certificate is refused.
    pub fn connect<'a>(&'a self, env: &'a Env) -> BoxFuture<'a, Result<Stream, ExchangeError>> {
        let connecting = async move {
            let addr = self.addr.as_str();
            env.net.resolve(addr).await?;
            let stream = env.net.connect(addr).await?.stream;

            match (self.is_https, env.net.tls(Port::Client)) {
                (true, Some(tls)) => Ok(tls.connect(addr, stream).await?.stream),
                (true, None) => Err("TLS is not available".into()),
                (false, _) => Ok(stream),
            }
        };
        Box::pin(async move { connecting.await.map_err(ExchangeError) })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority)
    }
}

/// Why a request could not be sent, or its response could not be read.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ExchangeError(Box<dyn std::error::Error + Send + Sync>);

/// A `GET` request.
pub struct Get<'a> {
    /// The server.
    pub origin: &'a Origin,
    /// The path with the query.
    pub path: &'a str,
    /// The acceptable media types.
    pub accept: &'a str,
    /// The value of the `Authorization` header.
    pub authorization: Option<HeaderValue>,
    /// The size limit of the body for each status. With `None`, the body is not read.
    pub body_bytes_max: fn(StatusCode) -> Option<usize>,
}

impl<'a> Get<'a> {
    /// Returns the status and the body of the response.
    ///
    /// # Errors
    /// The connection has failed, the response is malformed, or its body is too large.
    pub fn send(self, stream: Stream) -> BoxFuture<'a, Result<(StatusCode, Bytes), ExchangeError>> {
        Box::pin(async move {
            let accept = HeaderValue::from_str(self.accept);
            let accept = accept.map_err(|error| ExchangeError(error.into()))?;

            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, accept);
            if let Some(value) = self.authorization {
                headers.insert(AUTHORIZATION, value);
            }

            let call = Call {
                method: Method::GET,
                origin: self.origin,
                path: self.path,
                headers,
                body: Bytes::new(),
                body_bytes_max: self.body_bytes_max,
            };
            call.send(stream).await
        })
    }
}

/// A request with any method, such as `POST`.
pub struct Call<'a> {
    /// The method.
    pub method: Method,
    /// The server.
    pub origin: &'a Origin,
    /// The path with the query.
    pub path: &'a str,
    /// The headers, besides `Host` and `User-Agent`.
    pub headers: HeaderMap,
    /// The body of the request.
    pub body: Bytes,
    /// The size limit of the response's body for each status. With `None`, the body is not read.
    pub body_bytes_max: fn(StatusCode) -> Option<usize>,
}

impl<'a> Call<'a> {
    /// Returns the status and the body of the response.
    ///
    /// # Errors
    /// The connection has failed, the response is malformed, or its body is too large.
    pub fn send(self, stream: Stream) -> BoxFuture<'a, Result<(StatusCode, Bytes), ExchangeError>> {
        let exchange = async move {
            let mut request = Request::builder()
                .method(self.method)
                .uri(self.path)
                .header(HOST, self.origin.authority.as_str())
                .header(USER_AGENT, "floe")
                .body(Full::new(self.body))?;
            request.headers_mut().extend(self.headers);

            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            let response = async move {
                let (head, body) = sender.send_request(request).await?.into_parts();
                let Some(bytes_max) = (self.body_bytes_max)(head.status) else {
                    return Ok((head.status, Bytes::new()));
                };
                let body = Limited::new(body, bytes_max).collect().await?;
                Ok((head.status, body.to_bytes()))
            };
            let driver = async move {
                // If the connection fails, the response reports the error.
                drop(connection.await);
                std::future::pending().await
            };
            tokio::select! {
                biased;
                response = response => response,
                never = driver => never,
            }
        };
        Box::pin(async move { exchange.await.map_err(ExchangeError) })
    }
}
