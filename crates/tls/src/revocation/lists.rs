//! Parses certificate revocation lists (RFC 5280) into the set of revoked certificates.
//!
//! Invariants:
//! - Every list is signed by a known CA, because lists are usually downloaded over plain HTTP.
//! - A certificate is revoked if any list names it. A CA without a list has revoked nothing.
//! - If a trusted CA is revoked, so are the certificates that it issued. A peer can omit such a CA from its chain.
//! - A root CA is a trust anchor and is never looked up, because another certificate can share its serial number.
//! - A list that is not complete, or has an extension that changes its meaning, is refused and not used in part.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use floe_model::to_hex;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::der_parser::asn1_rs::BitString;
use x509_parser::error::X509Error;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::revocation_list::{CertificateRevocationList, RevokedCertificate};
use x509_parser::verify::verify_signature;
use x509_parser::x509::{AlgorithmIdentifier, ReasonCode, SubjectPublicKeyInfo, X509Version};

const DELTA_INDICATOR: &str = "2.5.29.27";
const ISSUING_DISTRIBUTION_POINT: &str = "2.5.29.28";
const CERTIFICATE_ISSUER: &str = "2.5.29.29";
/// The extensions that do not change which certificates are revoked: the issuer's other names, the list's number, the
/// reason, the hold instruction, the invalidity date, and the issuer's key id.
const INFORMATIONAL: [&str; 6] = [
    "2.5.29.18",
    "2.5.29.20",
    "2.5.29.21",
    "2.5.29.23",
    "2.5.29.24",
    "2.5.29.35",
];

/// The issuer and the serial number, by which a list names a certificate.
pub(crate) struct CertificateId {
    issuer: String,
    serial: Vec<u8>,
}

impl CertificateId {
    /// Returns `None` for a root CA, which no list can revoke.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        (!is_root(&parsed)).then(|| Self {
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
        })
    }
}

/// Whether a certificate is a self-signed CA. Equal names are not enough, because a CA can issue a certificate with its
/// own name.
fn is_root(certificate: &X509Certificate<'_>) -> bool {
    let (algorithm, signature) = (
        &certificate.signature_algorithm,
        &certificate.signature_value,
    );
    let signed = certificate.tbs_certificate.as_ref();
    (certificate.is_ca() || certificate.version() == X509Version::V1)
        && certificate.subject().as_raw() == certificate.issuer().as_raw()
        && verify(certificate.public_key(), algorithm, signature, signed).is_ok()
}

impl fmt::Display for CertificateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "serial number {} of {}",
            to_hex(&self.serial),
            self.issuer
        )
    }
}

/// Why a file of revocation lists cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListFault {
    #[error("it contains no certificate revocation list in PEM or DER format, or a damaged one")]
    Malformed,
    #[error(
        "the revocation list of '{0}' is not signed by a known CA; add the certificate of its CA to tls.ca"
    )]
    UnknownSigner(String),
    #[error(
        "the revocation list of '{0}' has an unsupported signature; use RSA or ECDSA with SHA-256, SHA-384 or SHA-512, or Ed25519"
    )]
    UnsupportedSignature(String),
    #[error("the revocation list of '{issuer}' {problem}; use the CA's complete list")]
    Extension { issuer: String, problem: String },
}

/// The contents of all lists in a file.
#[derive(Default)]
pub(crate) struct RevocationLists {
    /// The revoked serial numbers, by issuer.
    serials: BTreeMap<String, BTreeSet<Vec<u8>>>,
    /// The names of the trusted CAs that are revoked.
    revoked_issuers: BTreeSet<String>,
    /// The earliest time at which a list is due for an update, in seconds since the Unix epoch.
    pub(crate) next_update_s: Option<i64>,
}

impl RevocationLists {
    /// Parses one DER list or several PEM lists. Each must be signed by a CA among `issuers`.
    pub(crate) fn parse(content: &[u8], issuers: &[CertificateDer<'_>]) -> Result<Self, ListFault> {
        let encoded: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(content).collect();
        let mut encoded = encoded.map_err(|_| ListFault::Malformed)?;
        if encoded.is_empty() {
            encoded.push(CertificateRevocationListDer::from(content.to_vec()));
        }
        let mut lists = Self::default();
        for der in &encoded {
            let Ok(([], list)) = CertificateRevocationList::from_der(der) else {
                return Err(ListFault::Malformed);
            };
            check_signature(&list, issuers)?;
            let revoked = revoked_entries(&list)?;
            let of_issuer = lists.serials.entry(list.issuer().to_string()).or_default();
            of_issuer.extend(revoked.map(|entry| entry.serial().to_bytes_be()));
            let due_at_s = list.next_update().map(|at| at.timestamp());
            lists.next_update_s = lists.next_update_s.into_iter().chain(due_at_s).min();
        }
        lists.find_revoked_issuers(issuers);
        Ok(lists)
    }

    /// Records which of the trusted CAs are revoked, directly or through their own issuers. A name counts only if all
    /// CAs with that name are revoked, because a CA is often replaced by one with the same name.
    fn find_revoked_issuers(&mut self, issuers: &[CertificateDer<'_>]) {
        let mut remaining: BTreeMap<String, Vec<Option<CertificateId>>> = BTreeMap::new();
        for der in issuers {
            if let Ok((_, issuer)) = X509Certificate::from_der(der) {
                let namesakes = remaining.entry(issuer.subject().to_string()).or_default();
                namesakes.push(CertificateId::of(der));
            }
        }
        loop {
            let mut cas = remaining.iter();
            let is_revoked =
                |id: &Option<CertificateId>| id.as_ref().is_some_and(|id| self.is_revoked(id));
            let found = cas.find(|(_, namesakes)| namesakes.iter().all(is_revoked));
            let Some(name) = found.map(|(name, _)| name.clone()) else {
                return;
            };
            remaining.remove(&name);
            self.revoked_issuers.insert(name);
        }
    }

    fn is_revoked(&self, id: &CertificateId) -> bool {
        let serials = self.serials.get(&id.issuer);
        serials.is_some_and(|serials| serials.contains(&id.serial))
            || self.revoked_issuers.contains(&id.issuer)
    }

    /// The first certificate of a chain that is revoked.
    pub(crate) fn find<'a>(&self, chain: &'a [CertificateId]) -> Option<&'a CertificateId> {
        chain.iter().find(|id| self.is_revoked(id))
    }
}

/// The entries of a list that revoke a certificate.
///
/// # Errors
/// An extension of the list or of an entry gives the entries another meaning, or is critical and unknown.
pub(crate) fn revoked_entries<'a>(
    list: &'a CertificateRevocationList<'a>,
) -> Result<impl Iterator<Item = &'a RevokedCertificate<'a>>, ListFault> {
    let entries = || list.iter_revoked_certificates();
    let of_entries = entries().flat_map(|entry| entry.extensions());
    if let Some(problem) = list
        .extensions()
        .iter()
        .chain(of_entries)
        .find_map(problem_of)
    {
        let issuer = list.issuer().to_string();
        return Err(ListFault::Extension { issuer, problem });
    }
    // An entry with this reason releases a certificate that was on hold.
    let is_released = |entry: &RevokedCertificate<'_>| {
        let reason = entry.reason_code();
        reason.is_some_and(|(_, reason)| reason == ReasonCode::RemoveFromCRL)
    };
    Ok(entries().filter(move |entry| !is_released(entry)))
}

/// Why an extension makes its list unusable. The text completes "the revocation list ...".
fn problem_of(extension: &X509Extension<'_>) -> Option<String> {
    const INDIRECT: &str = "is an indirect list, which names the certificates of other CAs";
    let oid = extension.oid.to_id_string();
    let problem = match (oid.as_str(), extension.parsed_extension()) {
        (DELTA_INDICATOR, _) => "is a delta list, which omits earlier revocations",
        (CERTIFICATE_ISSUER, _) => INDIRECT,
        (_, ParsedExtension::IssuingDistributionPoint(scope)) => match () {
            () if scope.indirect_crl => INDIRECT,
            () if scope.only_contains_attribute_certs => "covers only attribute certificates",
            () if scope.only_some_reasons.is_some() => "covers only some revocation reasons",
            () => return None,
        },
        (ISSUING_DISTRIBUTION_POINT, _) => "has a malformed issuing distribution point",
        (oid, _) if extension.critical && !INFORMATIONAL.contains(&oid) => {
            return Some(format!("has the unsupported critical extension {oid}"));
        }
        _ => return None,
    };
    Some(problem.to_owned())
}

/// Verifies a signature. The parser's own verification lacks SHA-512 with ECDSA and the curve P-521, which rustls has.
fn verify(
    key: &SubjectPublicKeyInfo<'_>,
    algorithm: &AlgorithmIdentifier<'_>,
    signature: &BitString<'_>,
    signed: &[u8],
) -> Result<(), X509Error> {
    let mut outcome = verify_signature(key, algorithm, signature, signed);
    if !matches!(outcome, Err(X509Error::SignatureUnsupportedAlgorithm)) {
        return outcome;
    }
    let supported = aws_lc_rs::default_provider().signature_verification_algorithms;
    for candidate in supported.all {
        if candidate
            .signature_alg_id()
            .ends_with(algorithm.algorithm.as_bytes())
        {
            let key = &key.subject_public_key.data;
            if candidate
                .verify_signature(key, signed, &signature.data)
                .is_ok()
            {
                return Ok(());
            }
            outcome = Err(X509Error::SignatureVerificationError);
        }
    }
    outcome
}

/// Checks that a CA among `issuers` signed the list. Several may have the same name while a CA is being replaced.
pub(crate) fn check_signature(
    list: &CertificateRevocationList<'_>,
    issuers: &[CertificateDer<'_>],
) -> Result<(), ListFault> {
    let name = list.issuer().to_string();
    let mut fault = ListFault::UnknownSigner(name.clone());
    for der in issuers {
        let Ok((_, issuer)) = X509Certificate::from_der(der) else {
            continue;
        };
        if issuer.subject().to_string() != name {
            continue;
        }
        let (algorithm, signed) = (&list.signature_algorithm, list.tbs_cert_list.as_ref());
        match verify(
            issuer.public_key(),
            algorithm,
            &list.signature_value,
            signed,
        ) {
            Ok(()) => return Ok(()),
            Err(X509Error::SignatureUnsupportedAlgorithm) => {
                fault = ListFault::UnsupportedSignature(name.clone());
            }
            Err(_) => {}
        }
    }
    Err(fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A root with serial number 1, its certificates with the numbers 1 and 2, and its lists, each after a line with its
    /// name. Every list has an entry for number 1. Another implementation created them.
    const FIXTURES: &str = include_str!("../../tests/fixtures/revocation-lists.pem");

    fn fixture(name: &str) -> &'static [u8] {
        let (_, rest) = FIXTURES.split_once(&format!("# {name}\n")).unwrap();
        rest.split('#').next().unwrap().as_bytes()
    }

    fn certificate(name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(fixture(name)).unwrap()
    }

    /// Whether the list revokes the first and the second certificate, if each is presented together with the root.
    fn revoked_by(name: &str) -> Result<[bool; 2], ListFault> {
        let lists = RevocationLists::parse(fixture(name), &[certificate("root")])?;
        Ok(["first", "second"].map(|leaf| {
            let chain = [certificate(leaf), certificate("root")];
            let chain: Vec<_> = chain.iter().filter_map(CertificateId::of).collect();
            lists.find(&chain).is_some()
        }))
    }

    #[test]
    fn a_complete_list_revokes_only_its_entries_although_the_root_shares_their_number() {
        for name in ["plain", "distribution point", "not critical", "sha-512"] {
            assert_eq!(revoked_by(name).unwrap(), [true, false], "{name}");
        }
        assert_eq!(revoked_by("released").unwrap(), [false, false]);
    }

    #[test]
    fn a_list_that_is_partial_or_not_understood_is_refused_with_the_cause() {
        for (name, cause) in [
            ("delta", "delta list"),
            ("indirect", "indirect list"),
            ("entry of another issuer", "indirect list"),
            ("some reasons", "only some revocation reasons"),
            ("attribute certificates", "only attribute certificates"),
            ("unknown", "critical extension 1.2.3.4"),
            ("unknown in an entry", "critical extension 1.2.3.4"),
            ("sha-512 of another key", "not signed by a known CA"),
        ] {
            let fault = revoked_by(name).unwrap_err().to_string();
            assert!(fault.contains(cause), "{name}: {fault}");
        }
    }
}
