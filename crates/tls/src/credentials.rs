//! Loads a certificate, its key and the trusted CAs from files, and checks that they belong
//! together.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use floe_env::{CertificateExpiry, CertificateRole, Vfs};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::expiry;
use crate::explain::defect;
use crate::files::{FileFault, Identity, Pem, TlsFiles};

/// The names and validity period in a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Host names and addresses.
    pub(crate) names: Vec<String>,
    pub(crate) uris: Vec<String>,
    /// Seconds since 1970.
    pub(crate) begins_at_s: i64,
    pub(crate) ends_at_s: i64,
}

impl Facts {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let mut facts = Self {
            begins_at_s: parsed.validity().not_before.timestamp(),
            ends_at_s: parsed.validity().not_after.timestamp(),
            ..Self::default()
        };
        let names = parsed.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => facts.names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => facts.names.extend(address(bytes)),
                GeneralName::URI(uri) => facts.uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        Some(facts)
    }
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_string())
}

/// A certificate, its key, and the CAs trusted to issue the certificates of others.
pub(crate) struct Credentials {
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) facts: Facts,
    pub(crate) authorities: Option<Arc<RootCertStore>>,
    authority_certificates: Vec<CertificateDer<'static>>,
}

impl Credentials {
    pub(crate) fn read(
        files: &TlsFiles,
        vfs: &dyn Vfs,
        provider: &CryptoProvider,
    ) -> Result<Self, FileFault> {
        let identity = Identity {
            chain: Pem::read(vfs, &files.cert)?,
            key: Pem::read(vfs, &files.key)?,
        };
        let mut credentials = Self::of(&identity, provider)?;

        if let Some(path) = &files.ca {
            let (authorities, certificates) = authorities(vfs, path)?;
            credentials.authorities = Some(authorities);
            credentials.authority_certificates = certificates;
        }
        Ok(credentials)
    }

    /// Credentials without CAs.
    pub(crate) fn of(identity: &Identity, provider: &CryptoProvider) -> Result<Self, FileFault> {
        let chain = identity.chain.certificates()?;
        let facts = chain.first().and_then(Facts::of);
        let facts = facts.ok_or_else(|| FileFault::NoCertificate {
            path: identity.chain.origin.clone(),
        })?;

        Ok(Self {
            certified: Arc::new(certified_key(chain, identity, provider)?),
            facts,
            authorities: None,
            authority_certificates: Vec::new(),
        })
    }

    /// Whether `self` and `other` have the same certificate chain and the same CAs. The private keys are not
    /// compared, because equal certificates imply equal keys.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.certified.cert == other.certified.cert
            && self.authority_certificates == other.authority_certificates
    }

    /// When the certificates of a port expire. `files` are those from which they were read.
    pub(crate) fn expiries(&self, files: &TlsFiles) -> Vec<CertificateExpiry> {
        let chain = &self.certified.cert;
        let mut expiries = expiry::of_chain(&files.cert, chain, CertificateRole::Server);

        if let Some(path) = &files.ca {
            expiries.extend(expiry::of_authorities(
                path,
                &self.authority_certificates,
                chain,
            ));
        }
        expiries
    }

    /// Whether the certificate passes host name verification for `host`.
    pub(crate) fn is_for(&self, host: &str) -> bool {
        let own = self.certified.cert.first();
        let parsed = own.and_then(|own| ParsedCertificate::try_from(own).ok());
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok();
        parsed.zip(name).is_some_and(|(parsed, name)| {
            rustls::client::verify_server_name(&parsed, &name).is_ok()
        })
    }
}

/// Pairs a chain with the key of its first certificate. An error names the file that must be corrected.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    identity: &Identity,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, FileFault> {
    let unusable = |path: &Path, reason: String| FileFault::Unusable {
        path: path.to_owned(),
        reason,
    };
    let key = identity.key.private_key()?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        let reason = "the key is damaged or of an unsupported type or size; use RSA with 2048 to 8192 bits \
                      (not RSA-PSS), ECDSA with P-256, P-384 or P-521, or Ed25519";
        unusable(&identity.key.origin, reason.to_owned())
    })?;
    let public_key = key.public_key().map(|public| public.to_vec());
    let is_of_key = |certificate: &CertificateDer<'_>| {
        let parsed = X509Certificate::from_der(certificate);
        // Some key types do not let the cryptography provider export the public key. Such a key is assumed to
        // match.
        parsed.is_ok_and(|(_, parsed)| {
            public_key
                .as_deref()
                .is_none_or(|public| public == parsed.public_key().raw)
        })
    };
    match chain.iter().enumerate().find(|(_, one)| is_of_key(one)) {
        None => Err(FileFault::ForeignKey {
            key: identity.key.origin.clone(),
            cert: identity.chain.origin.clone(),
        }),
        Some((0, own)) => {
            ParsedCertificate::try_from(own).map_err(|error| {
                unusable(
                    &identity.chain.origin,
                    format!("the certificate {}", defect(&error)),
                )
            })?;
            Ok(CertifiedKey::new(chain, key))
        }
        Some((index, _)) => {
            let reason = format!(
                "the chain is in the wrong order: certificate {} belongs to the private key and must come first, \
                 followed by its issuers",
                index + 1
            );
            Err(unusable(&identity.chain.origin, reason))
        }
    }
}

/// Loads the CAs in a file.
pub(crate) fn authorities(
    vfs: &dyn Vfs,
    path: &Path,
) -> Result<(Arc<RootCertStore>, Vec<CertificateDer<'static>>), FileFault> {
    authorities_in(&Pem::read(vfs, path)?)
}

pub(crate) fn authorities_in(
    pem: &Pem,
) -> Result<(Arc<RootCertStore>, Vec<CertificateDer<'static>>), FileFault> {
    let certificates = pem.certificates()?;
    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        let added = roots.add(certificate.clone());
        added.map_err(|error| FileFault::Unusable {
            path: pem.origin.clone(),
            reason: format!("one of its certificates {}", defect(&error)),
        })?;
    }
    Ok((Arc::new(roots), certificates))
}
