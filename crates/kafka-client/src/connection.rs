//! One connection to a broker of the source, with one request at a time.
//!
//! Invariant: a connection whose request has failed or was cancelled is not used again.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::BufMut as _;
use floe_env::{CertificateFault, Env, Stream, TlsError};
use floe_kafka_codec::Request;
use floe_kafka_codec::messages::ApiVersionsRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::{Endpoint, Error, Login};

/// The client id of all requests, by which the source can apply a quota.
pub const CLIENT_ID: &str = "floe-mirror";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest batch, and room for the fields of many partitions.
const RESPONSE_BYTES_MAX: usize = floe_model::limits::BATCH_BYTES_MAX + (1 << 20);

pub(crate) struct Connection {
    pub(crate) addr: String,
    stream: Stream,
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    last_id: i32,
    mechanism: Option<&'static str>,
    /// When half of the SASL session is over, by the monotonic clock.
    pub(crate) renew_at: Duration,
}

impl Connection {
    pub(crate) async fn open(env: &Env, endpoint: &Endpoint, addr: &str) -> Result<Self, Error> {
        if !endpoint.allows(addr) {
            return Err(Error::HostNotAllowed(addr.escape_debug().to_string()));
        }

        let connect = async {
            let stream = env
                .net
                .connect(addr)
                .await
                .map_err(|error| unreachable(addr, &error))?
                .stream;
            match &endpoint.tls {
                None => Ok(stream),
                Some(tls) => {
                    let failed = |error| tls_failure(addr, &error);
                    Ok(tls.connect(addr, stream).await.map_err(failed)?.stream)
                }
            }
        };
        let stream = timeout(CONNECT_TIMEOUT, connect)
            .await
            .map_err(|_| timed_out(addr))??;

        let mut connection = Self {
            addr: addr.to_owned(),
            stream,
            versions: BTreeMap::new(),
            last_id: 0,
            mechanism: endpoint.login.as_ref().map(Login::mechanism_name),
            renew_at: Duration::MAX,
        };

        let supported = connection
            .exchange(0, &ApiVersionsRequest::default())
            .await
            .map_err(|error| match error {
                // The first bytes of a TLS alert or of HTTP read as a large size.
                Error::TooLarge(_) => Error::Protocol {
                    addr: addr.to_owned(),
                    cause: "check the port, and whether it requires TLS".to_owned(),
                },
                error => error,
            })?;
        connection.versions = supported
            .api_keys
            .iter()
            .map(|api| (api.api_key, api.min_version..=api.max_version))
            .collect();

        if let Some(login) = &endpoint.login {
            Box::pin(login.perform(env, &mut connection)).await?;
        }
        Ok(connection)
    }

    /// Authenticates again on this connection (KIP-368), and returns whether it can still be used.
    pub(crate) async fn renew(&mut self, env: &Env, endpoint: &Endpoint) -> bool {
        let Some(login) = &endpoint.login else {
            return false;
        };

        // Another mechanism may require encryption that this connection lacks.
        self.mechanism == Some(login.mechanism_name())
            && endpoint.allows(&self.addr)
            && login.perform(env, self).await.is_ok()
    }

    /// The newest of the `wanted` versions that the broker supports.
    pub(crate) fn version<R: Request>(&self, wanted: &RangeInclusive<i16>) -> Result<i16, Error> {
        let api = R::API;
        let Some(offered) = self.versions.get(&api.number()) else {
            return Err(Error::Unsupported(format!("{api:?}")));
        };

        wanted
            .clone()
            .rfind(|version| offered.contains(version))
            .ok_or_else(|| {
                Error::Unsupported(format!(
                    "{api:?} in versions {} to {}, but only in {} to {}",
                    wanted.start(),
                    wanted.end(),
                    offered.start(),
                    offered.end()
                ))
            })
    }

    pub(crate) async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        let size_bytes = self.send(version, request, RESPONSE_TIMEOUT).await?;
        self.receive::<R>(version, size_bytes).await
    }

    /// Sends a request, and returns the size of its response.
    pub(crate) async fn send<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Result<usize, Error> {
        self.last_id = self.last_id.wrapping_add(1) & i32::MAX;
        let frame = request
            .to_frame(version, self.last_id, Some(CLIENT_ID))
            .map_err(|error| self.malformed(&error))?;

        let sending = async {
            self.stream.write_all(&frame.to_bytes()).await?;
            self.stream.flush().await?;
            self.stream.read_u32().await
        };
        let outcome = timeout(limit, sending)
            .await
            .map_err(|_| timed_out(&self.addr))?;

        match outcome.map_err(|error| lost(&self.addr, &error))? as usize {
            size_bytes @ ..=RESPONSE_BYTES_MAX => Ok(size_bytes),
            size_bytes => Err(Error::TooLarge(size_bytes)),
        }
    }

    pub(crate) async fn receive<R: Request>(
        &mut self,
        version: i16,
        size_bytes: usize,
    ) -> Result<R::Response, Error> {
        let mut frame = Vec::with_capacity(size_bytes).limit(size_bytes);
        // The timeout applies to each read, so that a slow link only has to make progress.
        while frame.has_remaining_mut() {
            let read = timeout(RESPONSE_TIMEOUT, self.stream.read_buf(&mut frame))
                .await
                .map_err(|_| timed_out(&self.addr))?;
            if read.map_err(|error| lost(&self.addr, &error))? == 0 {
                return Err(Error::Closed {
                    addr: self.addr.clone(),
                });
            }
        }

        let (header, response) = R::decode_response(&frame.into_inner().into(), version)
            .map_err(|error| self.malformed(&error))?;
        if header.correlation_id != self.last_id {
            return Err(self.malformed(&"the response belongs to another request"));
        }
        Ok(response)
    }

    fn malformed(&self, cause: &dyn std::fmt::Display) -> Error {
        Error::Protocol {
            addr: self.addr.clone(),
            cause: cause.to_string(),
        }
    }
}

fn tls_failure(addr: &str, error: &TlsError) -> Error {
    let can_be_pinned = match error {
        TlsError::Certificate(CertificateFault::WrongName { names, .. }) => names.is_empty(),
        TlsError::Certificate(CertificateFault::Other { .. }) => true,
        _ => false,
    };

    let mut cause = error.to_string();
    if can_be_pinned {
        cause.push_str("; to pin this certificate, append it to the file that ca names, which also trusts it as an issuer");
    }
    Error::Tls {
        addr: addr.to_owned(),
        cause,
    }
}

fn unreachable(addr: &str, cause: &io::Error) -> Error {
    Error::Unreachable {
        addr: addr.to_owned(),
        cause: cause.to_string(),
    }
}

fn timed_out(addr: &str) -> Error {
    unreachable(addr, &io::ErrorKind::TimedOut.into())
}

fn lost(addr: &str, cause: &io::Error) -> Error {
    match cause.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => Error::Closed {
            addr: addr.to_owned(),
        },
        _ => unreachable(addr, cause),
    }
}
