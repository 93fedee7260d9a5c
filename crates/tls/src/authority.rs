//! Makes certificates: an authority, and those that it signs for nodes and clients.

use floe_env::node_uri;
use floe_model::NodeId;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::credentials::Facts;
use crate::explain::day_of;

/// A new certificate is backdated by this much, so that a machine whose clock is behind accepts it.
const BEGINS_BEFORE: Duration = Duration::hours(1);

/// Why no certificate was made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The authority's files are no such files, or of two authorities.
    #[error("these are not the certificate and the key of one authority")]
    NoAuthority,
    /// A name that no certificate can have.
    #[error("no certificate: {0}")]
    Refused(#[from] rcgen::Error),
}

/// From when to when a certificate is good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Now, seconds since 1970.
    pub now_s: i64,
    /// For how long.
    pub days: u32,
}

/// A private key as it stands in a file. It has no `Debug`, so that it reaches no log.
pub struct PrivateKeyPem(String);

impl PrivateKeyPem {
    /// What to write into the file.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// A new certificate with its key.
pub struct IssuedCertificate {
    /// In PEM form.
    pub certificate: String,
    /// In PEM form.
    pub key: PrivateKeyPem,
    /// The last day of the certificate, as YYYY-MM-DD.
    pub ends_on: String,
}

/// Who signs.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    ends_at_s: i64,
}

impl Authority {
    /// Makes a new authority.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn make(name: &str, validity: Validity) -> Result<IssuedCertificate, IssueError> {
        let mut params = params(name, validity, i64::MAX);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?;
        Ok(issued(&params, &certificate, &key))
    }

    /// The authority whose files these are.
    ///
    /// # Errors
    /// The files are not the certificate and key of one authority.
    pub fn read(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let none = |_| IssueError::NoAuthority;
        let key = KeyPair::from_pem(key).map_err(none)?;
        let der = CertificateDer::from_pem_slice(certificate.as_bytes());
        let der = der.map_err(|_| IssueError::NoAuthority)?;
        let parsed = X509Certificate::from_der(&der)
            .map_err(|_| IssueError::NoAuthority)?
            .1;
        let is_pair = *parsed.public_key().subject_public_key.data == *key.public_key_raw();
        if !is_pair || !parsed.is_ca() {
            return Err(IssueError::NoAuthority);
        }
        let ends_at_s = Facts::of(&der).map_or(0, |facts| facts.ends_at_s);
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(none)?;
        Ok(Self { issuer, ends_at_s })
    }

    /// For nodes of a cluster, which clients reach at `hosts`: names and addresses.
    ///
    /// # Errors
    /// A name that no certificate can have.
    pub fn sign_nodes(
        &self,
        cluster_name: &str,
        nodes: &[NodeId],
        hosts: &[String],
        validity: Validity,
    ) -> Result<IssuedCertificate, IssueError> {
        let numbers: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
        let name = format!("{cluster_name} node {}", numbers.join(" "));
        let mut params = params(&name, validity, self.ends_at_s);
        params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        for node in nodes {
            let uri = Ia5String::try_from(node_uri(cluster_name, *node))?;
            params.subject_alt_names.push(SanType::URI(uri));
        }
        // A node is the server of some connections to others and the client of the rest.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(params)
    }

    /// For a client.
    ///
    /// # Errors
    /// A name that no certificate can have.
    pub fn sign_client(
        &self,
        name: &str,
        validity: Validity,
    ) -> Result<IssuedCertificate, IssueError> {
        let mut params = params(name, validity, self.ends_at_s);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<IssuedCertificate, IssueError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(issued(&params, &certificate, &key))
    }
}

/// No certificate is good for longer than its authority's.
fn params(name: &str, validity: Validity, ends_at_s: i64) -> CertificateParams {
    let at = |at_s| OffsetDateTime::from_unix_timestamp(at_s);
    let now = at(validity.now_s).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let end = now.saturating_add(Duration::days(validity.days.into()));
    let mut params = CertificateParams::default();
    params.not_before = now.saturating_sub(BEGINS_BEFORE);
    params.not_after = at(ends_at_s).map_or(end, |limit| limit.min(end));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn issued(
    params: &CertificateParams,
    certificate: &rcgen::Certificate,
    key: &KeyPair,
) -> IssuedCertificate {
    IssuedCertificate {
        certificate: certificate.pem(),
        key: PrivateKeyPem(key.serialize_pem()),
        ends_on: day_of(params.not_after.unix_timestamp()),
    }
}
