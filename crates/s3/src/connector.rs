//! Carries the library's HTTP/1.1 requests over [`floe_env::Net`], and keeps connections for reuse.
//!
//! Invariants:
//! - Redirects are not followed, so a signed request reaches only the server that it names.
//! - A connection is driven only by the request that uses it, so no task outlives a request.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use floe_env::{Env, Port, Stream};
use futures::FutureExt as _;
use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use parking_lot::Mutex;

use crate::settings::Origin;
use crate::{Credentials, S3Settings, SettingsError};

const IDLE_CONNECTIONS_MAX: usize = 36;
/// Amazon S3 closes a connection that has been idle for a little longer.
const IDLE_TIME_MAX: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A failure to reach a server, in words for an operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unreachable(String);

struct Connection {
    sender: http1::SendRequest<HttpRequestBody>,
    driver: http1::Connection<TokioIo<Stream>, HttpRequestBody>,
}

#[derive(Clone)]
pub(crate) struct Connector {
    endpoint: Origin,
    /// Trusts the endpoint's CA.
    env: Env,
    /// For the services that issue credentials. It is `None` with a key file.
    credentials_env: Option<Env>,
    /// Connections to the endpoint, with the time of their last use.
    idle: Arc<Mutex<Vec<(Connection, Duration)>>>,
}

impl Connector {
    pub(crate) fn new(
        settings: &S3Settings,
        endpoint: &Origin,
        env: &Env,
    ) -> Result<Self, SettingsError> {
        let public = || {
            floe_tls::public_env(env).ok_or(SettingsError::Ca(
                "the system has no CA certificates".to_owned(),
            ))
        };
        Ok(Self {
            endpoint: endpoint.clone(),
            env: match &settings.ca {
                Some(ca) => floe_tls::external_env(env, ca)
                    .map_err(|fault| SettingsError::Ca(fault.to_string()))?,
                None if endpoint.is_https => public()?,
                None => env.clone(),
            },
            credentials_env: match settings.credentials {
                Credentials::File(_) => None,
                _ => Some(public().unwrap_or_else(|_| env.clone())),
            },
            idle: Arc::default(),
        })
    }

    fn take_idle(&self) -> Option<Connection> {
        let (mut idle, now) = (self.idle.lock(), self.env.clock.now());
        idle.retain(|(_, used_at)| now < *used_at + IDLE_TIME_MAX);
        // Polling reveals a connection that the server has closed.
        let mut connections = std::iter::from_fn(|| idle.pop());
        connections
            .find_map(|(mut one, _)| (&mut one.driver).now_or_never().is_none().then_some(one))
    }

    async fn connect(&self, origin: &Origin) -> Result<Connection, Box<dyn Error + Send + Sync>> {
        let env = match *origin == self.endpoint {
            true => &self.env,
            false => self
                .credentials_env
                .as_ref()
                .ok_or("it is not remote.endpoint")?,
        };
        env.net.resolve(&origin.addr).await?;
        let mut stream = env.net.connect(&origin.addr).await?.stream;
        if origin.is_https {
            let tls = env.net.tls(Port::Client).ok_or("no CA is available")?;
            stream = tls.connect(&origin.addr, stream).await?.stream;
        }
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Connection { sender, driver })
    }

    async fn exchange(
        &self,
        origin: &Origin,
        request: HttpRequest,
    ) -> Result<HttpResponse, Box<dyn Error + Send + Sync>> {
        let is_endpoint = *origin == self.endpoint;
        let Connection {
            mut sender,
            mut driver,
        } = match is_endpoint.then(|| self.take_idle()).flatten() {
            Some(idle) => idle,
            None => tokio::time::timeout(CONNECT_TIMEOUT, self.connect(origin))
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??,
        };
        let mut answered = Box::pin(async {
            sender.ready().await?;
            let (head, body) = sender.send_request(request).await?.into_parts();
            Ok::<_, hyper::Error>(HttpResponse::from_parts(
                head,
                body.collect().await?.to_bytes().into(),
            ))
        });
        let response = tokio::select! {
            biased;
            response = &mut answered => response?,
            _ = &mut driver => {
                // The response, or the error of the connection, is waiting for the request.
                drop(driver);
                return Ok(answered.await?);
            }
        };
        drop(answered);
        let mut idle = self.idle.lock();
        if is_endpoint && response.status().is_success() && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((Connection { sender, driver }, self.env.clock.now()));
        }
        Ok(response)
    }
}

/// Moves the server's name from the request's target to its `Host` header, and returns that server.
fn address(request: &mut HttpRequest) -> Option<Origin> {
    let uri = request.uri().clone();
    let headers = request.headers_mut();
    headers
        .entry(HOST)
        .or_insert(uri.authority()?.as_str().parse().ok()?);
    headers.insert(USER_AGENT, HeaderValue::from_static("floe"));
    *request.uri_mut() = uri.path_and_query()?.clone().into();
    Origin::of(&uri)
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |text| HttpError::new(HttpErrorKind::Unknown, Unreachable(text));
        let origin = address(&mut request)
            .ok_or_else(|| failed("a request has an invalid URL".to_owned()))?;
        let response = self.exchange(&origin, request).await;
        response.map_err(|error| failed(format!("cannot reach {origin}: {error}")))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connector({})", self.endpoint)
    }
}
