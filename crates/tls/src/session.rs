//! Builds the rustls configuration for each role: server, native client, peer and console.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, ConfigBuilder, ConfigSide, DigitallySignedStruct,
    Error, RootCertStore, ServerConfig, SignatureScheme, WantsVerifier, WantsVersions,
};

use crate::credentials::Credentials;
use crate::pinning;
use crate::revocation::Revocations;
use crate::revocation::verifier::UnlessRevoked;

/// An ALPN protocol name that the web console offers when it connects to a node's client port. It asks the node to
/// present the certificate of its peer port. The protocol is never negotiated, and older releases ignore it.
pub(crate) const PEER_IDENTITY_ALPN: &[u8] = b"floe-peer-identity";

/// The clock and cryptography provider for TLS sessions. The process-wide default provider is not
/// used, because another library could change it.
#[derive(Clone)]
pub(crate) struct TlsProviders {
    pub(crate) provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
}

impl TlsProviders {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let mut provider = aws_lc_rs::default_provider();
        // Prefer AES-128, as browsers do, because it needs about a quarter fewer rounds than
        // AES-256.
        provider
            .cipher_suites
            .sort_by_key(|one| one.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        Self {
            provider: Arc::new(provider),
            time: Arc::new(WallClock(clock)),
        }
    }
}

struct WallClock(Arc<dyn Clock>);

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WallClock")
    }
}

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        let now_ms = u64::try_from(self.0.wall_ms()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_millis(now_ms)))
    }
}

fn with_versions<S: ConfigSide>(
    builder: ConfigBuilder<S, WantsVersions>,
) -> ConfigBuilder<S, WantsVerifier> {
    let versions = builder.with_safe_default_protocol_versions();
    versions.expect("the provider has ciphers for TLS 1.2 and 1.3")
}

/// Builds the configuration of a listening port. With `asks_all`, a client certificate is required.
pub(crate) fn server(
    credentials: &Credentials,
    presenter: Arc<dyn ResolvesServerCert>,
    providers: &TlsProviders,
    asks_all: bool,
    revocations: Option<&Arc<Revocations>>,
) -> Result<ServerConfig, String> {
    let verifier = match &credentials.authorities {
        Some(authorities) => {
            let provider = Arc::clone(&providers.provider);
            let builder =
                WebPkiClientVerifier::builder_with_provider(Arc::clone(authorities), provider);
            let builder = match asks_all {
                true => builder,
                false => builder.allow_unauthenticated(),
            };
            builder.build().map_err(|error| error.to_string())?
        }
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let verifier: Arc<dyn ClientCertVerifier> = match revocations {
        Some(revocations) => Arc::new(UnlessRevoked {
            chains: verifier,
            revocations: Arc::clone(revocations),
        }),
        None => verifier,
    };
    let builder = ServerConfig::builder_with_details(
        Arc::clone(&providers.provider),
        Arc::clone(&providers.time),
    );
    let mut config = with_versions(builder)
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(presenter);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Builds the configuration of a native client, which verifies the server's host name and
/// optionally presents the certificate `shown`.
pub(crate) fn client(
    authorities: Arc<RootCertStore>,
    shown: Option<&Credentials>,
    providers: &TlsProviders,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_details(
        Arc::clone(&providers.provider),
        Arc::clone(&providers.time),
    );
    let builder = with_versions(builder).with_root_certificates(authorities);
    showing(builder, shown)
}

/// Builds the configuration of a client of a server outside the cluster. The server's certificate must be issued by one of
/// `authorities` for its host name, or be one of `certificates`.
pub(crate) fn to_external_server(
    authorities: &RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
    shown: Option<&Credentials>,
    providers: &TlsProviders,
) -> ClientConfig {
    let pinned = certificates.into_iter().map(Trust::CurrentCertificate);
    let trust = pinned.chain([Trust::IssuersForHost(authorities.clone())]);
    showing(trusting(trust.collect(), providers), shown)
}

/// Completes a client configuration, with or without a client certificate.
fn showing(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    shown: Option<&Credentials>,
) -> ClientConfig {
    let mut config = match shown {
        Some(own) => {
            let own = SingleCertAndKey::from(Arc::clone(&own.certified));
            builder.with_client_cert_resolver(Arc::new(own))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config
}

/// Builds the configuration for connecting to another node's peer port, with `own` as this node's client
/// certificate. The server's host name is not verified, because nodes can change hosts. Instead, the server's
/// certificate is checked against the node identity that the server claims.
pub(crate) fn to_node(
    authorities: Arc<RootCertStore>,
    own: &Credentials,
    providers: &TlsProviders,
) -> ClientConfig {
    showing(
        trusting(vec![Trust::Authorities(authorities)], providers),
        Some(own),
    )
}

/// Builds the TLS configuration of the web console, which connects to the client port of every node.
///
/// `own` is the certificate of this node's client port. The root CA of `own` may not be configured on this node, so
/// the console also trusts a server that presents `own` itself, or a certificate from the same intermediate CA. If
/// `has_peer_ca` is true, the console asks the server to present the certificate of its peer port instead.
pub(crate) fn for_console(
    authorities: Arc<RootCertStore>,
    own: &Credentials,
    has_peer_ca: bool,
    providers: &TlsProviders,
) -> ClientConfig {
    let mut chain = own.certified.cert.iter().cloned();
    let mut trust = vec![Trust::Authorities(authorities)];
    trust.extend(chain.next().map(Trust::Certificate));
    let mut issuers = RootCertStore::empty();
    issuers.add_parsable_certificates(chain);
    trust.push(Trust::IssuersForHost(issuers));
    let mut config = showing(trusting(trust, providers), None);
    if has_peer_ca {
        config.alpn_protocols = vec![PEER_IDENTITY_ALPN.to_vec()];
    }
    config
}

/// Builds the configuration of a client that trusts exactly one server certificate.
pub(crate) fn to_holder_of(
    certificate: CertificateDer<'static>,
    providers: &TlsProviders,
) -> ClientConfig {
    showing(
        trusting(vec![Trust::Certificate(certificate)], providers),
        None,
    )
}

fn trusting(
    any_of: Vec<Trust>,
    providers: &TlsProviders,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let provider = Arc::clone(&providers.provider);
    let builder =
        ClientConfig::builder_with_details(Arc::clone(&provider), Arc::clone(&providers.time));
    with_versions(builder)
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NodeVerifier { any_of, provider }))
}

/// A condition under which a server's certificate is accepted.
#[derive(Debug)]
enum Trust {
    /// The certificate chains to one of these CAs. The host name is not checked.
    Authorities(Arc<RootCertStore>),
    /// The certificate chains to one of these CAs and matches the host name. The host name is checked because these
    /// CAs may also issue certificates to servers outside the cluster.
    IssuersForHost(RootCertStore),
    /// It is exactly this certificate.
    Certificate(CertificateDer<'static>),
    /// It is exactly this certificate, has not expired, and matches the host name if it names any host. It may be marked
    /// as a CA, as `openssl req -x509` does by default.
    CurrentCertificate(CertificateDer<'static>),
}

/// Accepts a server certificate that meets any condition in `any_of`. If the certificate meets none, the verifier
/// returns the error of the first condition.
#[derive(Debug)]
struct NodeVerifier {
    any_of: Vec<Trust>,
    provider: Arc<CryptoProvider>,
}

impl NodeVerifier {
    fn is_pinned(&self, presented: &CertificateDer<'_>) -> bool {
        let mut all = self.any_of.iter();
        all.any(|it| matches!(it, Trust::CurrentCertificate(pinned) if pinned == presented))
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        let chains_to = |roots: &RootCertStore| {
            let parsed = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
            .map(|()| parsed)
        };
        let mut first_error = None;
        for trust in &self.any_of {
            let outcome = match trust {
                Trust::Authorities(roots) => chains_to(roots).map(drop),
                Trust::IssuersForHost(roots) => {
                    chains_to(roots).and_then(|parsed| verify_server_name(&parsed, name))
                }
                Trust::Certificate(certificate) if certificate == end_entity => Ok(()),
                Trust::CurrentCertificate(certificate) if certificate == end_entity => {
                    pinning::check_current(certificate, name, now)
                }
                Trust::Certificate(_) | Trust::CurrentCertificate(_) => continue,
            };
            match outcome {
                Ok(()) => return Ok(ServerCertVerified::assertion()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| CertificateError::UnknownIssuer.into()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        if self.is_pinned(certificate) {
            return pinning::verify_tls12_signature(message, certificate, signature, known);
        }
        verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        if self.is_pinned(certificate) {
            return pinning::verify_tls13_signature(message, certificate, signature, known);
        }
        verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let known = &self.provider.signature_verification_algorithms;
        known.supported_schemes()
    }
}
