//! Parses certificate revocation lists (RFC 5280) into the set of revoked certificates.
//!
//! Invariants:
//! - Every list is signed by a known CA, because lists are usually downloaded over plain HTTP.
//! - A certificate is revoked if any list names it. A CA without a list has revoked nothing.
//! - If a trusted CA is revoked, so are the certificates that it issued. A peer can omit such a CA from its chain.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use floe_model::to_hex;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::error::X509Error;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::revocation_list::CertificateRevocationList;

/// The issuer and the serial number, by which a list names a certificate.
pub(crate) struct CertificateId {
    issuer: String,
    serial: Vec<u8>,
}

impl CertificateId {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Some(Self {
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
        })
    }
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
        "the revocation list of '{0}' has an unsupported signature; use RSA, P-256, P-384 or Ed25519"
    )]
    UnsupportedSignature(String),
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
            let revoked = list.iter_revoked_certificates();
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
        let mut remaining: BTreeMap<String, Vec<CertificateId>> = BTreeMap::new();
        for der in issuers {
            if let Ok((_, issuer)) = X509Certificate::from_der(der) {
                let namesakes = remaining.entry(issuer.subject().to_string()).or_default();
                namesakes.extend(CertificateId::of(der));
            }
        }
        loop {
            let mut cas = remaining.iter();
            let found = cas.find(|(_, namesakes)| namesakes.iter().all(|id| self.is_revoked(id)));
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
        match list.verify_signature(issuer.public_key()) {
            Ok(()) => return Ok(()),
            Err(X509Error::SignatureUnsupportedAlgorithm) => {
                fault = ListFault::UnsupportedSignature(name.clone());
            }
            Err(_) => {}
        }
    }
    Err(fault)
}
