//! Verifies a server by a certificate that the operator has pinned, instead of by a chain.
//!
//! Older servers often have certificates that chain validation refuses: those of X.509 version 1, and those that name
//! their host only in the common name. Such a certificate is read here only for its validity period and its public key.
//!
//! Invariant: the server must still sign the handshake with the certificate's key.

use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::credentials::Facts;

/// Checks the validity period, and the host name if the certificate has subject alternative names.
pub(crate) fn check_current(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    time: UnixTime,
) -> Result<(), Error> {
    let facts = Facts::of(certificate).ok_or(CertificateError::BadEncoding)?;

    let not_before = unix_time(facts.begins_at_s);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }

    let not_after = unix_time(facts.ends_at_s);
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }

    if facts.names.is_empty() {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
}

pub(crate) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    known: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let encoded = public_key(certificate)?;
    let key = RawPublicKeyEntity::try_from(&encoded).map_err(|_| CertificateError::BadEncoding)?;

    // In TLS 1.2, a scheme does not name the curve, so it stands for several algorithms.
    let of_scheme = known.mapping.iter().filter(|it| it.0 == signed.scheme);
    for algorithm in of_scheme.flat_map(|it| it.1) {
        if key
            .verify_signature(*algorithm, message, signed.signature())
            .is_ok()
        {
            return Ok(HandshakeSignatureValid::assertion());
        }
    }
    Err(CertificateError::BadSignature.into())
}

pub(crate) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    known: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, known)
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.public_key().raw.to_vec().into())
}

fn unix_time(at_s: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(at_s.max(0).unsigned_abs()))
}
