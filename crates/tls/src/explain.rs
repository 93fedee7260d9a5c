//! Translates rustls errors into messages that tell an operator what to fix.

use std::io;

use floe_env::{CertificateFault, TlsError};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};
use time::OffsetDateTime;

/// The error text for a CA certificate that is used as a node or client certificate. This can happen because
/// `openssl req -x509` marks self-signed certificates as CAs by default.
pub(crate) const IS_CA: &str = "is a CA certificate, which Floe does not accept as the certificate of a node or client; \
    reissue it with basicConstraints=CA:FALSE";

/// Converts an I/O error from a TLS stream into a `TlsError`.
pub(crate) fn explain(error: io::Error) -> TlsError {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    match cause {
        None => TlsError::Io(error),
        Some(Error::InvalidMessage(_)) => TlsError::NotTls,
        Some(Error::InvalidCertificate(fault)) => TlsError::Certificate(fault_of(fault)),
        Some(Error::NoCertificatesPresented) => TlsError::Certificate(CertificateFault::Other {
            reason: "it presented none".to_owned(),
        }),
        Some(Error::AlertReceived(alert)) => TlsError::Refused {
            reason: reason_of(*alert),
        },
        Some(Error::PeerIncompatible(
            PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon,
        )) => TlsError::Protocol {
            reason: "the two sides have no signature scheme in common".to_owned(),
        },
        Some(other) => TlsError::Protocol {
            reason: other.to_string(),
        },
    }
}

pub(crate) fn fault_of(error: &CertificateError) -> CertificateFault {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => CertificateFault::Expired {
            on: day(*not_after),
        },
        CertificateError::NotValidYetContext { not_before, .. } => CertificateFault::NotYetValid {
            on: day(*not_before),
        },
        // `BadSignature` means that another CA with the same name issued the certificate.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            CertificateFault::UnknownAuthority
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => CertificateFault::WrongName {
            names: presented.iter().map(|name| bare(name)).collect(),
            wanted: text(expected),
        },
        other => CertificateFault::Other {
            reason: format!("it {}", defect_of(other)),
        },
    }
}

/// Explains why a certificate is rejected and how to fix it. The text completes "the certificate
/// ...".
pub(crate) fn defect(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => defect_of(error),
        other => format!("cannot be verified: {other}"),
    }
}

fn defect_of(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::Revoked => "has been revoked",
        CertificateError::BadEncoding => "is not a well-formed X.509 certificate",
        CertificateError::ExpiredContext { not_after, .. } => {
            return format!("has a chain that expired on {}", day(*not_after));
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            return format!("has a chain that is not valid before {}", day(*not_before));
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "has a signature in its chain with an unsupported algorithm, such as SHA-1; reissue it with SHA-256"
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            return format!("does not allow {required}; reissue it with that extended key usage");
        }
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::UnsupportedCertVersion) => {
                "uses X.509 version 1, which is not supported; reissue it as version 3 (for `openssl x509 -req`, \
                 pass an extension such as subjectAltName with -extfile)"
            }
            Some(webpki::Error::CaUsedAsEndEntity) => IS_CA,
            Some(webpki::Error::EndEntityUsedAsCa) => {
                "was issued by a certificate that is not a CA; the issuer needs basicConstraints=CA:TRUE"
            }
            Some(webpki::Error::PathLenConstraintViolated) => {
                "has more intermediate certificates than the path length of its CA allows"
            }
            Some(webpki::Error::NameConstraintViolation) => {
                "has a name that the name constraints of its CA do not allow"
            }
            Some(webpki::Error::UnsupportedCriticalExtension) => {
                "has an unsupported critical extension; reissue it without that extension"
            }
            _ => return format!("fails X.509 validation ({other})"),
        },
        other => return format!("fails X.509 validation ({other})"),
    };
    text.to_owned()
}

/// Explains a TLS alert. The text is vague, because clients differ in which alert they send.
fn reason_of(alert: AlertDescription) -> String {
    let reason = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it does not trust the CA that issued the certificate"
        }
        AlertDescription::CertificateExpired => "it reports that the certificate has expired",
        AlertDescription::CertificateRevoked => TlsError::REVOKED,
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "it does not accept the certificate",
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::ProtocolVersion => "it supports no TLS version that this side offers",
        AlertDescription::HandshakeFailure => {
            "it has no cipher in common with this side, or requires a client certificate"
        }
        other => return format!("{other:?}"),
    };
    reason.to_owned()
}

/// Extracts the name from rustls' debug format, such as `DnsName("db1")`.
fn bare(name: &str) -> String {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner);
    inner.trim_end_matches(')').trim_matches('"').to_owned()
}

fn text(name: &ServerName<'_>) -> String {
    match name {
        ServerName::IpAddress(address) => std::net::IpAddr::from(*address).to_string(),
        name => name.to_str().into_owned(),
    }
}

fn day(time: UnixTime) -> String {
    day_of(i64::try_from(time.as_secs()).unwrap_or(i64::MAX))
}

/// Formats seconds since the Unix epoch as YYYY-MM-DD.
pub(crate) fn day_of(at_s: i64) -> String {
    let at = OffsetDateTime::from_unix_timestamp(at_s);
    at.map_or_else(
        |_| "a date that is out of range".to_owned(),
        |at| at.date().to_string(),
    )
}
