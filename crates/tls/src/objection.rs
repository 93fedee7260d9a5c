//! Predicts why clients or other nodes would refuse a node's own certificate.
//!
//! TLS only verifies the other side, so without these checks a node would learn of a bad certificate from failing
//! clients. Dates and names are checked in `certificates`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error, RootCertStore};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::explain::{IS_CA, defect};
use crate::session::TlsProviders;

/// The object identifiers of MD5 with RSA, SHA-1 with RSA and SHA-1 with ECDSA.
const WEAK_SIGNATURES: [&str; 3] = [
    "1.2.840.113549.1.1.4",
    "1.2.840.113549.1.1.5",
    "1.2.840.10045.4.1",
];

/// The roles in which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    ServerAndClient,
}

/// A reason to reject a certificate. The text completes "the certificate ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("is signed with SHA-1 or MD5, which clients reject; reissue it with SHA-256")]
    WeakSignature,
    #[error("{}", IS_CA)]
    IsCa,
    #[error(
        "does not allow server authentication; reissue it with the extended key usage serverAuth"
    )]
    NoServerAuth,
    #[error(
        "does not allow client authentication, which connections between nodes need; reissue it with the extended \
         key usage clientAuth, or set tls.peer_cert"
    )]
    NoClientAuth,
    #[error("is rejected by clients and nodes that trust only {}: it {reason}", .ca_file.display())]
    Untrusted { ca_file: PathBuf, reason: String },
}

impl Objection {
    /// The objection to a chain that failed verification against the CAs in `ca_file`.
    pub(crate) fn untrusted(ca_file: &Path, error: &Error) -> Self {
        let reason = match error {
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => {
                "was issued by another CA, or its file lacks an intermediate certificate".to_owned()
            }
            other => defect(other),
        };
        let ca_file = ca_file.to_owned();
        Self::Untrusted { ca_file, reason }
    }
}

/// Returns the defects of the leaf certificate that do not depend on which CA is trusted.
pub(crate) fn to_leaf(chain: &[CertificateDer<'_>], usage: Usage) -> Vec<Objection> {
    let Some(leaf) = chain.first().and_then(parse) else {
        return Vec::new();
    };
    let signature = leaf.signature_algorithm.algorithm.to_id_string();
    // A certificate without the extended key usage extension may be used by both servers and clients.
    let allowed = leaf.extended_key_usage().ok().flatten();
    let (is_server, is_client) = allowed.map_or((true, true), |allowed| {
        (allowed.value.server_auth, allowed.value.client_auth)
    });
    let checks = [
        (
            WEAK_SIGNATURES.contains(&signature.as_str()),
            Objection::WeakSignature,
        ),
        (leaf.is_ca(), Objection::IsCa),
        (!is_server, Objection::NoServerAuth),
        (
            !is_client && usage == Usage::ServerAndClient,
            Objection::NoClientAuth,
        ),
    ];
    let failed = checks.into_iter().filter(|(fails, _)| *fails);
    failed.map(|(_, objection)| objection).collect()
}

/// Verifies a chain as the other end of a connection would at the time `at`.
pub(crate) fn verify(
    chain: &[CertificateDer<'_>],
    authorities: Arc<RootCertStore>,
    usage: Usage,
    at: UnixTime,
    providers: &TlsProviders,
) -> Result<(), Error> {
    let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let algorithms = providers.provider.signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(leaf)?;
    verify_server_cert_signed_by_trust_anchor(
        &parsed,
        &authorities,
        intermediates,
        at,
        algorithms,
    )?;
    if usage == Usage::ServerAndClient {
        let provider = Arc::clone(&providers.provider);
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_client_cert(leaf, intermediates, at)?;
    }
    Ok(())
}

/// Whether a renewal loses the intermediate certificates: the `current` chain includes an intermediate certificate,
/// while the `renewed` chain is only a leaf certificate that is not self-signed.
pub(crate) fn drops_intermediates(
    current: &[CertificateDer<'_>],
    renewed: &[CertificateDer<'_>],
) -> bool {
    let has_issuer = |certificate: &CertificateDer<'_>| {
        parse(certificate).is_some_and(|parsed| parsed.issuer() != parsed.subject())
    };
    current.iter().skip(1).any(has_issuer) && matches!(renewed, [leaf] if has_issuer(leaf))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(parsed)
}
