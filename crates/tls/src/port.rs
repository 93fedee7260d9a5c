//! TLS of one port of a node, with certificates that are renewed while it runs.
//!
//! Invariant: what is in use was whole when it was read. Files that do not fit together, are out of date or
//! speak for less than those in use are left alone until they are better; the log and the node's findings tell.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use floe_env::{
    AcceptedConnection, CertificateState, Clock, SecuredStream, Stream, Tls, TlsError, Vfs,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::credentials::{Credentials, Facts};
use crate::explain::{day_of, explain};
use crate::files::{FileFault, TlsFiles};
use crate::first_byte::FirstByte;
use crate::node::Mode;
use crate::principal::PrincipalRules;
use crate::session::{self, Means};

/// From the first byte of a connection until both sides agree.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);
/// For the other side to hear why it was refused.
const LAST_WORD_LIMIT: Duration = Duration::from_secs(1);
const LAST_WORD_BYTES_MAX: usize = 64 << 10;
const DAY_S: i64 = 86_400;
/// Warnings begin so long before a certificate ends.
const NOTICE_S: i64 = 30 * DAY_S;

/// Whom a certificate must speak for.
#[derive(Clone, Debug)]
pub(crate) enum Holder {
    /// The node as clients know it: these hosts.
    Hosts(Vec<String>),
    /// The node as the others know it: this URI.
    Node(String),
}

/// One set of files, and what was made of it last.
pub(crate) struct Certificates {
    files: TlsFiles,
    holder: Holder,
    means: Means,
    clock: Arc<dyn Clock>,
    vfs: Arc<dyn Vfs>,
    in_use: ArcSwap<InUse>,
    told: Mutex<LastWarning>,
}

struct InUse {
    credentials: Credentials,
    server: Arc<ServerConfig>,
    /// For connections to other nodes, and of the console to all nodes as a client.
    client: Option<Arc<ClientConfig>>,
}

/// What was logged last, so that it is not logged every few seconds.
#[derive(Default)]
struct LastWarning {
    fault: Option<String>,
    on_day: Option<i64>,
}

impl Certificates {
    pub(crate) fn load(
        files: TlsFiles,
        holder: Holder,
        clock: &Arc<dyn Clock>,
        vfs: &Arc<dyn Vfs>,
    ) -> Result<Self, FileFault> {
        let means = Means::new(Arc::clone(clock));
        let in_use = InUse::read(&files, &holder, &means, &**vfs)?;
        Ok(Self {
            files,
            holder,
            means,
            clock: Arc::clone(clock),
            vfs: Arc::clone(vfs),
            in_use: ArcSwap::from_pointee(in_use),
            told: Mutex::default(),
        })
    }

    /// Looks for new files by what is in them: links and times say nothing of that.
    pub(crate) fn look(&self) {
        let fault = match InUse::read(&self.files, &self.holder, &self.means, &*self.vfs) {
            Ok(found) => self.judge(found).err(),
            Err(fault) => Some(fault.to_string()),
        };
        let mut told = self.told.lock();
        let cert = self.files.cert.display();
        if let Some(fault) = fault
            .as_ref()
            .filter(|fault| told.fault.as_ref() != Some(fault))
        {
            tracing::warn!(%cert, %fault, "the new certificate is not used; the one before goes on");
        }
        told.fault = fault;
        let ends_at_s = self.in_use.load().credentials.facts.ends_at_s;
        let (left_s, today) = (ends_at_s - self.now_s(), Some(self.now_s() / DAY_S));
        if left_s < NOTICE_S && told.on_day != today {
            told.on_day = today;
            let on = day_of(ends_at_s);
            tracing::warn!(%cert, %on, "the certificate ends: renew it, and it is used at once");
        }
    }

    /// Uses what was found if it is new and better.
    fn judge(&self, found: InUse) -> Result<(), String> {
        let in_use = self.in_use.load();
        if found.credentials.is_same(&in_use.credentials) {
            return Ok(());
        }
        let (facts, now_s) = (&found.credentials.facts, self.now_s());
        if now_s > facts.ends_at_s {
            return Err(format!("it ended on {}", day_of(facts.ends_at_s)));
        }
        if now_s < facts.begins_at_s {
            return Err(format!("it begins on {} only", day_of(facts.begins_at_s)));
        }
        let missing = self.missing(&found.credentials);
        let is_worse = missing.len() > self.missing(&in_use.credentials).len();
        if is_worse && now_s <= in_use.credentials.facts.ends_at_s {
            return Err(format!("it is not for {}", missing.join(", ")));
        }
        let (cert, on) = (self.files.cert.display(), day_of(facts.ends_at_s));
        tracing::info!(%cert, %on, "a new certificate is used, which ends on this day");
        self.in_use.store(Arc::new(found));
        Ok(())
    }

    /// Whom the certificate should speak for and does not.
    fn missing(&self, credentials: &Credentials) -> Vec<String> {
        match &self.holder {
            Holder::Hosts(hosts) => {
                let missing = hosts.iter().filter(|host| !credentials.is_for(host));
                missing.cloned().collect()
            }
            Holder::Node(uri) if credentials.facts.uris.contains(uri) => Vec::new(),
            Holder::Node(uri) => vec![uri.clone()],
        }
    }

    /// Whether others will accept the certificate.
    fn is_good(&self) -> bool {
        let in_use = self.in_use.load();
        let facts = &in_use.credentials.facts;
        let is_dated = (facts.begins_at_s..=facts.ends_at_s).contains(&self.now_s());
        is_dated && self.missing(&in_use.credentials).is_empty()
    }

    /// What whoever starts the node should know.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let in_use = self.in_use.load();
        let (facts, now_s) = (&in_use.credentials.facts, self.now_s());
        let cert = self.files.cert.display();
        let mut warnings = Vec::new();
        let (begin, end) = (day_of(facts.begins_at_s), day_of(facts.ends_at_s));
        if now_s > facts.ends_at_s {
            warnings.push(format!(
                "the certificate in {cert} ended on {end}: others refuse it"
            ));
        } else if now_s < facts.begins_at_s {
            warnings.push(format!(
                "the certificate in {cert} begins on {begin} only: others refuse it"
            ));
        } else if facts.ends_at_s - now_s < NOTICE_S {
            warnings.push(format!("the certificate in {cert} ends on {end}"));
        }
        let missing = self.missing(&in_use.credentials);
        if !missing.is_empty() {
            let names = match &facts.names[..] {
                [] => "no host".to_owned(),
                names => names.join(", "),
            };
            let missing = missing.join(", ");
            warnings.push(match self.holder {
                Holder::Hosts(_) => format!(
                    "the certificate in {cert} is for {names}, not for {missing}, where clients are told to connect: they refuse it"
                ),
                Holder::Node(_) => {
                    format!("the certificate in {cert} is not for {missing}: the nodes talk without TLS")
                }
            });
        }
        warnings
    }

    /// The node's own certificate.
    pub(crate) fn shown(&self) -> Option<Vec<u8>> {
        let in_use = self.in_use.load();
        let own = in_use.credentials.certified.cert.first();
        own.map(|own| own.to_vec())
    }

    pub(crate) fn state(&self) -> CertificateState {
        let ends_at_s = self.in_use.load().credentials.facts.ends_at_s;
        CertificateState {
            file: self.files.cert.display().to_string(),
            ends_at_ms: ends_at_s.saturating_mul(1000),
            fault: self.told.lock().fault.clone(),
        }
    }

    pub(crate) fn check_node(&self) -> Result<(), FileFault> {
        match &self.holder {
            Holder::Node(uri) if !self.missing(&self.in_use.load().credentials).is_empty() => {
                Err(FileFault::NotOfNode {
                    path: self.files.cert.clone(),
                    uri: uri.clone(),
                })
            }
            Holder::Node(_) | Holder::Hosts(_) => Ok(()),
        }
    }

    fn now_s(&self) -> i64 {
        self.clock.wall_ms() / 1000
    }
}

impl InUse {
    fn read(
        files: &TlsFiles,
        holder: &Holder,
        means: &Means,
        vfs: &dyn Vfs,
    ) -> Result<Self, FileFault> {
        let credentials = Credentials::read(files, vfs, &means.provider)?;
        let is_node = matches!(holder, Holder::Node(_));
        let server = session::server(&credentials, means, is_node);
        let server = server.map_err(|reason| FileFault::Unusable {
            path: files.ca.clone().unwrap_or_else(|| files.cert.clone()),
            reason,
        })?;
        let shown = is_node.then_some(&credentials);
        let authorities = credentials.authorities.clone();
        let client = authorities.map(|trusted| session::to_node(trusted, shown, means));
        Ok(Self {
            server: Arc::new(server),
            client: client.map(Arc::new),
            credentials,
        })
    }
}

/// TLS of one port.
pub(crate) struct PortTls {
    pub(crate) mode: Mode,
    pub(crate) is_closed: Arc<AtomicBool>,
    /// At ports for clients: whom their certificates stand for.
    pub(crate) principals: Option<Arc<PrincipalRules>>,
    pub(crate) certificates: Arc<Certificates>,
}

impl PortTls {
    /// Whether TLS is to be spoken now. Nodes whose certificate the others would refuse go on without it,
    /// unless they must not.
    pub(crate) fn is_on(&self) -> bool {
        let is_node = matches!(self.certificates.holder, Holder::Node(_));
        !is_node || self.is_required() || self.certificates.is_good()
    }

    fn user_of(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<String> {
        self.principals.as_ref()?.user_of(chain?.first()?)
    }

    async fn accept(&self, stream: Stream) -> Result<AcceptedConnection, TlsError> {
        let stream = FirstByte::read(stream).await.map_err(TlsError::Io)?;
        if !stream.is_tls() {
            return match self.is_required() {
                false => Ok(AcceptedConnection::Ready(SecuredStream::from(
                    Box::new(stream) as Stream,
                ))),
                true if stream.is_silent() => {
                    Err(TlsError::Io(io::ErrorKind::UnexpectedEof.into()))
                }
                true => Ok(AcceptedConnection::Plain(Box::new(stream))),
            };
        }
        let acceptor = TlsAcceptor::from(Arc::clone(&self.certificates.in_use.load().server));
        let accepting = acceptor.accept(stream).into_fallible();
        match timeout(HANDSHAKE_LIMIT, accepting).await {
            Err(_) => Err(TlsError::Timeout),
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates();
                let (uris, user) = (uris_of(chain), self.user_of(chain));
                Ok(AcceptedConnection::Ready(SecuredStream {
                    stream: Box::new(stream),
                    uris: Some(uris),
                    user,
                }))
            }
            Ok(Err((error, stream))) => {
                // The handshake has failed either way, so a timeout here is ignored.
                drop(timeout(LAST_WORD_LIMIT, last_word(stream)).await);
                Err(explain(error))
            }
        }
    }

    async fn connect(&self, stream: Stream) -> Result<SecuredStream, TlsError> {
        let client = self.certificates.in_use.load().client.clone();
        let Some(client) = client else {
            return match self.is_required() {
                false => Ok(stream.into()),
                true => Err(TlsError::Protocol {
                    reason: "this node knows no authorities: set tls.ca".to_owned(),
                }),
            };
        };
        // A placeholder: connections to nodes do not verify the host name.
        let name = ServerName::try_from("node.floe").expect("a host name");
        let connected = TlsConnector::from(client).connect(name, stream).await;
        let stream = connected.map_err(explain)?;
        Ok(SecuredStream {
            uris: Some(uris_of(stream.get_ref().1.peer_certificates())),
            user: None,
            stream: Box::new(stream),
        })
    }
}

fn uris_of(chain: Option<&[CertificateDer<'_>]>) -> Vec<String> {
    let own = chain.and_then(<[_]>::first);
    own.and_then(Facts::of).unwrap_or_default().uris
}

/// Drains the stream so that the peer can read why it was refused. Closing a socket with unread bytes resets
/// the connection, which can discard the alert.
async fn last_word<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    drop(stream.shutdown().await);
    let mut rest = (&mut stream).take(LAST_WORD_BYTES_MAX as u64);
    drop(tokio::io::copy(&mut rest, &mut tokio::io::sink()).await);
}

impl Tls for PortTls {
    fn accept(&self, stream: Stream) -> BoxFuture<'_, Result<AcceptedConnection, TlsError>> {
        Box::pin(self.accept(stream))
    }

    fn connect<'a>(
        &'a self,
        _: &'a str,
        stream: Stream,
    ) -> BoxFuture<'a, Result<SecuredStream, TlsError>> {
        Box::pin(self.connect(stream))
    }

    fn is_required(&self) -> bool {
        match self.mode {
            Mode::Optional => false,
            Mode::Required => true,
            Mode::UntilClosed => self.is_closed.load(Ordering::Relaxed),
        }
    }

    fn explain(&self, error: io::Error) -> TlsError {
        explain(error)
    }
}
