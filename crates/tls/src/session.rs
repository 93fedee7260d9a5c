//! The settings of rustls, made from credentials: one for each role.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, ConfigBuilder, ConfigSide, DigitallySignedStruct,
    Error, RootCertStore, ServerConfig, SignatureScheme, WantsVerifier, WantsVersions,
};

use crate::credentials::Credentials;

/// Whose clock and cryptography a session uses. Never the process' default provider: a library that brings
/// another one could change it.
#[derive(Clone)]
pub(crate) struct Means {
    pub(crate) provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
}

impl Means {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let mut provider = aws_lc_rs::default_provider();
        // The cipher that browsers prefer takes a quarter fewer rounds. Other clients keep their own choice.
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

/// For a port. `asks_all` refuses whoever shows no certificate.
pub(crate) fn server(
    credentials: &Credentials,
    means: &Means,
    asks_all: bool,
) -> Result<ServerConfig, String> {
    let verifier = match &credentials.authorities {
        Some(authorities) => {
            let provider = Arc::clone(&means.provider);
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
    let builder =
        ServerConfig::builder_with_details(Arc::clone(&means.provider), Arc::clone(&means.time));
    let own = SingleCertAndKey::from(Arc::clone(&credentials.certified));
    let mut config = with_versions(builder)
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(own));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// For a native client, which knows a server by its name and may be `shown` to it by a certificate.
pub(crate) fn client(
    authorities: Arc<RootCertStore>,
    shown: Option<&Credentials>,
    means: &Means,
) -> ClientConfig {
    let builder =
        ClientConfig::builder_with_details(Arc::clone(&means.provider), Arc::clone(&means.time));
    let builder = with_versions(builder).with_root_certificates(authorities);
    showing(builder, shown)
}

/// A client that shows a certificate, or none.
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

/// Settings for connecting to a node's port; `shown` is the client certificate, which other nodes require. The
/// host name is not verified, because nodes can change hosts. The certificate is checked against the identity
/// that the node claims instead.
pub(crate) fn to_node(
    authorities: Arc<RootCertStore>,
    shown: Option<&Credentials>,
    means: &Means,
) -> ClientConfig {
    let builder =
        ClientConfig::builder_with_details(Arc::clone(&means.provider), Arc::clone(&means.time));
    let builder = with_versions(builder)
        .dangerous()
        .with_custom_certificate_verifier(verifier(Trust::Authorities(authorities), means));
    showing(builder, shown)
}

/// For a client of one server, which shows this certificate and no other.
pub(crate) fn to_holder_of(certificate: CertificateDer<'static>, means: &Means) -> ClientConfig {
    let builder =
        ClientConfig::builder_with_details(Arc::clone(&means.provider), Arc::clone(&means.time));
    let builder = with_versions(builder)
        .dangerous()
        .with_custom_certificate_verifier(verifier(Trust::Certificate(certificate), means));
    showing(builder, None)
}

fn verifier(trust: Trust, means: &Means) -> Arc<AnyHost> {
    Arc::new(AnyHost {
        trust,
        provider: Arc::clone(&means.provider),
    })
}

/// What makes a server's certificate good.
#[derive(Debug)]
enum Trust {
    /// A chain to one of these.
    Authorities(Arc<RootCertStore>),
    /// That it is this one, whatever is in it.
    Certificate(CertificateDer<'static>),
}

/// Looks at no host name.
#[derive(Debug)]
struct AnyHost {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Authorities(authorities) => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(end_entity)?,
                authorities,
                intermediates,
                now,
                self.provider.signature_verification_algorithms.all,
            )?,
            Trust::Certificate(certificate) if certificate == end_entity => {}
            Trust::Certificate(_) => return Err(CertificateError::UnknownIssuer.into()),
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let known = &self.provider.signature_verification_algorithms;
        known.supported_schemes()
    }
}
