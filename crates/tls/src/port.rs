//! TLS for one port of a node. It covers accepted connections, and connections to the same port on
//! other nodes.
//!
//! Invariant: once a port requires TLS, no plaintext connection between nodes carries another byte,
//! regardless of which side opened it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::{AcceptedConnection, CertificateFault, Port, SecuredStream, Stream, Tls, TlsError};
use futures::future::BoxFuture;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::certificates::Certificates;
use crate::client::server_name;
use crate::credentials::Facts;
use crate::explain::explain;
use crate::first_byte::FirstByte;
use crate::node::Mode;
use crate::plaintext::PlaintextConnections;
use crate::principal::PrincipalRules;

/// The time limit for the TLS handshake, counted from the first byte.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);
/// The same for HTTP, whose clients include phones on bad networks. The console applies a shorter limit itself.
const HTTP_HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// How long to keep a rejected connection open, so that the peer can read the TLS alert.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);
const DRAIN_BYTES_MAX: usize = 64 << 10;

/// TLS of one port.
pub(crate) struct PortTls {
    mode: Mode,
    handshake_limit: Duration,
    is_closed: AtomicBool,
    /// Whether this port offered TLS after the last reload of the certificate files.
    was_offered: AtomicBool,
    /// For client ports, the mapping from certificates to users.
    principals: Option<Arc<PrincipalRules>>,
    pub(crate) certificates: Arc<Certificates>,
    plaintext: PlaintextConnections,
}

impl PortTls {
    pub(crate) fn new(
        kind: Port,
        mode: Mode,
        certificates: Arc<Certificates>,
        principals: Option<Arc<PrincipalRules>>,
    ) -> Self {
        let port = Self {
            mode,
            handshake_limit: if kind == Port::Http {
                HTTP_HANDSHAKE_LIMIT
            } else {
                HANDSHAKE_LIMIT
            },
            is_closed: AtomicBool::new(false),
            was_offered: AtomicBool::new(false),
            principals,
            certificates,
            plaintext: PlaintextConnections::default(),
        };
        port.was_offered.store(port.is_offered(), Ordering::Relaxed);
        port
    }

    /// Records whether the cluster requires authentication. If the port requires TLS as a result, ends the existing
    /// plaintext connections between nodes.
    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::Relaxed);
        if self.is_required() {
            self.plaintext.end_all();
        }
    }

    /// Called after the certificate files are reloaded. If a renewed certificate has made TLS possible, ends the
    /// plaintext connections between nodes, so that the nodes reconnect with TLS.
    pub(crate) fn after_reload(&self) {
        let is_offered = self.is_offered();
        let was_offered = self.was_offered.swap(is_offered, Ordering::Relaxed);
        if is_offered && !was_offered {
            self.plaintext.end_all();
        }
    }

    fn user_of(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<String> {
        self.principals.as_ref()?.user_of(chain?.first()?)
    }

    async fn accept(&self, stream: Stream) -> Result<AcceptedConnection, TlsError> {
        if !self.is_offered() {
            return Ok(AcceptedConnection::Ready(self.plaintext(stream).into()));
        }
        let stream = FirstByte::read(stream).await.map_err(TlsError::Io)?;
        if !stream.is_tls() {
            return match self.is_required() {
                false if self.certificates.is_of_node() => Ok(AcceptedConnection::Ready(
                    self.plaintext(Box::new(stream)).into(),
                )),
                false => Ok(AcceptedConnection::Ready(SecuredStream::from(
                    Box::new(stream) as Stream,
                ))),
                true if stream.is_empty() => Err(TlsError::Io(io::ErrorKind::UnexpectedEof.into())),
                true => Ok(AcceptedConnection::Plain(Box::new(stream))),
            };
        }
        let acceptor = TlsAcceptor::from(self.certificates.server_config());
        let accepting = acceptor.accept(stream).into_fallible();
        match timeout(self.handshake_limit, accepting).await {
            Err(_) => Err(TlsError::Timeout),
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates();
                let (uris, user) = (uris_of(chain), self.user_of(chain));
                let chain = chain.map(<[_]>::to_vec);
                Ok(AcceptedConnection::Ready(SecuredStream {
                    stream: self.until_revoked(chain.as_deref(), Box::new(stream))?,
                    uris: Some(uris),
                    user,
                }))
            }
            Ok(Err((error, stream))) => {
                // The handshake has failed either way, so a timeout here is ignored.
                drop(timeout(DRAIN_LIMIT, drain(stream)).await);
                Err(explain(error))
            }
        }
    }

    async fn connect(&self, addr: &str, stream: Stream) -> Result<SecuredStream, TlsError> {
        if !self.is_offered() {
            return Ok(self.plaintext(stream).into());
        }
        // Nodes are identified by the URI in their certificate, not by host name. A placeholder can therefore
        // replace an address that is not a valid TLS server name.
        let placeholder = || ServerName::try_from("node.floe").expect("a host name");
        let name = server_name(addr).unwrap_or_else(|_| placeholder());
        let connector = TlsConnector::from(Arc::new(self.certificates.client_config()));
        let connected = connector.connect(name, stream).await;
        let stream = connected.map_err(|error| self.explain_connect(error))?;
        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        Ok(SecuredStream {
            uris: Some(uris_of(chain.as_deref())),
            user: None,
            stream: self.until_revoked(chain.as_deref(), Box::new(stream))?,
        })
    }

    /// Makes a stream fail as soon as the other side's certificate is revoked. Without revocation lists or without a
    /// certificate, the stream is returned unchanged.
    fn until_revoked(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        stream: Stream,
    ) -> Result<Stream, TlsError> {
        match self.certificates.revocations.as_ref().zip(chain) {
            Some((revocations, chain)) => revocations.watch(chain, stream),
            None => Ok(stream),
        }
    }

    /// Converts the error of a failed outgoing TLS handshake into a `TlsError`. If no CA file (`tls.ca`) is
    /// configured, the web console may be unable to verify another node's client port. Connections between peer
    /// ports are not affected, because a peer port always has a CA.
    fn explain_connect(&self, error: io::Error) -> TlsError {
        match explain(error) {
            error if self.certificates.has_ca() => error,
            // TLS is optional here, so return `NotTls`, which makes the caller reconnect in plaintext. The port
            // accepts plaintext from every other client too.
            TlsError::Certificate(_) | TlsError::Refused { .. } if !self.is_required() => {
                TlsError::NotTls
            }
            TlsError::Certificate(CertificateFault::UnknownAuthority) => TlsError::Protocol {
                reason:
                    "the console cannot verify the certificate of this node; add its CA to tls.ca"
                        .to_owned(),
            },
            error => error,
        }
    }
}

fn uris_of(chain: Option<&[CertificateDer<'_>]>) -> Vec<String> {
    let own = chain.and_then(<[_]>::first);
    own.and_then(Facts::of).unwrap_or_default().uris
}

/// Drains the stream so that the peer can read why it was refused. Closing a socket with unread bytes resets
/// the connection, which can discard the alert.
async fn drain<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    drop(stream.shutdown().await);
    let mut rest = (&mut stream).take(DRAIN_BYTES_MAX as u64);
    drop(tokio::io::copy(&mut rest, &mut tokio::io::sink()).await);
}

impl Tls for PortTls {
    fn accept(&self, stream: Stream) -> BoxFuture<'_, Result<AcceptedConnection, TlsError>> {
        Box::pin(self.accept(stream))
    }

    fn connect<'a>(
        &'a self,
        addr: &'a str,
        stream: Stream,
    ) -> BoxFuture<'a, Result<SecuredStream, TlsError>> {
        Box::pin(self.connect(addr, stream))
    }

    fn plaintext(&self, stream: Stream) -> Stream {
        let stream = self.plaintext.register(stream);
        // TLS may have become required since the caller checked.
        if self.is_required() {
            self.plaintext.end_all();
        }
        stream
    }

    fn is_offered(&self) -> bool {
        !self.certificates.is_of_node() || self.is_required() || self.certificates.is_good()
    }

    fn is_required(&self) -> bool {
        match self.mode {
            Mode::Optional => false,
            Mode::Required => true,
            Mode::UntilClosed => self.is_closed.load(Ordering::Relaxed),
        }
    }

    fn is_required_when_closed(&self) -> bool {
        !matches!(self.mode, Mode::Optional)
    }

    fn explain(&self, error: io::Error) -> TlsError {
        explain(error)
    }
}
