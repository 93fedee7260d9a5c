//! Lists when the certificates in a PEM file expire, for the metrics and findings of a node.
//!
//! Invariant: a bundle of public CAs is not listed, except for the issuers of the node's own certificate. Such a bundle
//! nearly always has an expired CA that nothing depends on.

use std::path::Path;

use floe_env::{CertificateExpiry, CertificateRole, Vfs};
use floe_model::truncated;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::files::Pem;

/// A file with more CAs than this counts as a bundle of public CAs.
const PRIVATE_CAS_MAX: usize = 16;
/// A subject becomes the value of a label, so it is cut to this length.
const SUBJECT_BYTES_MAX: usize = 256;

/// When the CAs in the file at `path` expire. An unusable file has none, and whoever loads it reports that.
#[must_use]
pub fn ca_expiries(vfs: &dyn Vfs, path: &Path) -> Vec<CertificateExpiry> {
    of_authorities(path, &certificates_in(vfs, path), &[])
}

/// Like [`ca_expiries`], for a file with a client certificate and its issuers.
#[must_use]
pub fn client_expiries(vfs: &dyn Vfs, path: &Path) -> Vec<CertificateExpiry> {
    of_chain(path, &certificates_in(vfs, path), CertificateRole::Client)
}

fn certificates_in(vfs: &dyn Vfs, path: &Path) -> Vec<CertificateDer<'static>> {
    let certificates = Pem::read(vfs, path).and_then(|pem| pem.certificates());
    certificates.unwrap_or_default()
}

/// The first certificate of a chain has `role`, and the others are its issuers.
pub(crate) fn of_chain(
    path: &Path,
    chain: &[CertificateDer<'_>],
    role: CertificateRole,
) -> Vec<CertificateExpiry> {
    let roles = std::iter::once(role).chain(std::iter::repeat(CertificateRole::Authority));
    let certificates = parse_all(chain);

    certificates
        .iter()
        .zip(roles)
        .map(|(certificate, role)| expiry_of(certificate, path, role))
        .collect()
}

/// The CAs of one file. `own_chain` is the chain that the node presents where it trusts them.
pub(crate) fn of_authorities(
    path: &Path,
    authorities: &[CertificateDer<'_>],
    own_chain: &[CertificateDer<'_>],
) -> Vec<CertificateExpiry> {
    let mut authorities = parse_all(authorities);

    if authorities.len() > PRIVATE_CAS_MAX {
        let own_chain = parse_all(own_chain);
        let issuers: Vec<&[u8]> = own_chain.iter().map(|it| it.issuer().as_raw()).collect();
        authorities.retain(|it| issuers.contains(&it.subject().as_raw()));
    }

    authorities
        .iter()
        .map(|certificate| expiry_of(certificate, path, CertificateRole::Authority))
        .collect()
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let mut parsed = Vec::new();
    for certificate in certificates {
        if let Ok((_, certificate)) = X509Certificate::from_der(certificate) {
            parsed.push(certificate);
        }
    }
    parsed
}

fn expiry_of(
    certificate: &X509Certificate<'_>,
    path: &Path,
    role: CertificateRole,
) -> CertificateExpiry {
    let ends_at_s = certificate.validity().not_after.timestamp();
    let subject = certificate.subject().to_string();

    CertificateExpiry {
        ends_at_ms: ends_at_s.saturating_mul(1000),
        file: path.display().to_string(),
        role,
        subject: truncated(&subject, SUBJECT_BYTES_MAX).to_owned(),
        serial: certificate.raw_serial_as_string(),
    }
}
