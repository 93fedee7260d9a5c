//! One connection to a broker of the source, with one request at a time.
//!
//! Invariant: a connection whose request has failed or was cancelled is not used again.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use floe_access::ScramClient;
use floe_env::{Env, Stream};
use floe_kafka_codec::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use floe_kafka_codec::{KafkaError, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::{Endpoint, Error, Login};

const CLIENT_ID: &str = "floe-mirror";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest batch, and room for the fields of many partitions.
const RESPONSE_BYTES_MAX: usize = floe_model::limits::BATCH_BYTES_MAX + (1 << 20);

pub(crate) struct Connection {
    addr: String,
    stream: Stream,
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    last_id: i32,
    /// When the SASL session is about to expire, by the monotonic clock.
    pub(crate) usable_until: Duration,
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
                    let failed = |error: floe_env::TlsError| Error::Tls {
                        addr: addr.to_owned(),
                        cause: error.to_string(),
                    };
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
            usable_until: Duration::MAX,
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
            .map(|it| (it.api_key, it.min_version..=it.max_version))
            .collect();
        if let Some(login) = &endpoint.login {
            Box::pin(connection.log_in(env, login)).await?;
        }
        Ok(connection)
    }

    async fn log_in(&mut self, env: &Env, login: &Login) -> Result<(), Error> {
        let (addr, mechanism) = (self.addr.clone(), login.mechanism_name().to_owned());
        let refused = |cause: String| Error::Login {
            addr: addr.clone(),
            cause,
        };
        let offer = self
            .exchange(1, &SaslHandshakeRequest { mechanism })
            .await?;
        match offer.error_code {
            KafkaError::NONE => {}
            _ if offer.mechanisms.is_empty() => {
                return Err(refused("this port does not use SASL".to_owned()));
            }
            _ => {
                return Err(refused(format!(
                    "it offers only the mechanisms {:?}",
                    offer.mechanisms
                )));
            }
        }
        let Some(mechanism) = login.mechanism else {
            let token = [&[][..], login.user.as_bytes(), login.password.expose()].join(&0);
            return self.authenticate(env, token).await.map(drop);
        };
        let scram = ScramClient::new(&login.user, &floe_model::to_hex(&env.rng.bytes16()));
        let (challenge, password) = (
            self.authenticate(env, scram.first()).await?,
            login.password.clone(),
        );
        let answer = env
            .spawn
            .blocking(move || scram.answer(mechanism, &challenge, &password))
            .await;
        let (proof, confirmation) = answer
            .map_err(|it| refused(it.to_string()))?
            .map_err(|it| refused(it.to_string()))?;
        confirmation
            .finish(&self.authenticate(env, proof).await?)
            .map_err(|it| refused(it.to_string()))
    }

    async fn authenticate(&mut self, env: &Env, token: Vec<u8>) -> Result<Bytes, Error> {
        let response = self
            .exchange(
                1,
                &SaslAuthenticateRequest {
                    auth_bytes: token.into(),
                },
            )
            .await?;
        if response.error_code != KafkaError::NONE {
            return Err(Error::Login {
                addr: self.addr.clone(),
                cause: format!("check the user and the password ({})", response.error_code),
            });
        }
        if let Ok(lifetime_ms @ 1..) = u64::try_from(response.session_lifetime_ms) {
            self.usable_until = env
                .clock
                .now()
                .saturating_add(Duration::from_millis(lifetime_ms / 2));
        }
        Ok(response.auth_bytes.0)
    }

    /// The newest of the `wanted` versions that the broker supports.
    pub(crate) fn version<R: Request>(&self, wanted: RangeInclusive<i16>) -> Result<i16, Error> {
        let supported = self.versions.get(&R::API.number());
        let common = wanted
            .rev()
            .find(|version| supported.is_some_and(|it| it.contains(version)));
        common.ok_or_else(|| Error::Unsupported(format!("{:?}", R::API)))
    }

    pub(crate) async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        let size_bytes = self.send(version, request).await?;
        self.receive::<R>(version, size_bytes).await
    }

    /// Sends a request, and returns the size of its response.
    pub(crate) async fn send<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<usize, Error> {
        self.last_id = self.last_id.wrapping_add(1) & i32::MAX;
        let frame = request
            .to_frame(version, self.last_id, Some(CLIENT_ID))
            .map_err(|it| self.malformed(&it))?;
        let sending = async {
            self.stream.write_all(&frame.to_bytes()).await?;
            self.stream.flush().await?;
            self.stream.read_u32().await
        };
        let outcome = timeout(RESPONSE_TIMEOUT, sending)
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
            .map_err(|it| self.malformed(&it))?;
        match header.correlation_id == self.last_id {
            true => Ok(response),
            false => Err(self.malformed(&"the response belongs to another request")),
        }
    }

    fn malformed(&self, cause: &dyn std::fmt::Display) -> Error {
        Error::Protocol {
            addr: self.addr.clone(),
            cause: cause.to_string(),
        }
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
