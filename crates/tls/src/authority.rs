//! Creates a certificate authority (CA), and issues certificates for nodes and clients.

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

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The CA's files are invalid, or the key does not belong to the certificate.
    #[error("the files are not a CA certificate and its private key")]
    NoAuthority,
    /// The certificate could not be generated, for example because a name is invalid.
    #[error("cannot issue the certificate: {0}")]
    Refused(#[from] rcgen::Error),
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The current time, in seconds since the Unix epoch.
    pub now_s: i64,
    /// The length of the period.
    pub days: u32,
}

/// A private key in PEM format. It does not implement `Debug`, so that it cannot be logged.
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
    /// The expiry date, as YYYY-MM-DD.
    pub ends_on: String,
}

/// A CA that can issue certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    ends_at_s: i64,
}

impl Authority {
    /// Creates a new CA.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn make(name: &str, validity: Validity) -> Result<IssuedCertificate, IssueError> {
        let mut params = params(name, validity, i64::MAX);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?;
        Ok(issued(&params, &certificate, &key))
    }

    /// Loads a CA from its PEM certificate and key.
    ///
    /// # Errors
    /// The files are not a CA certificate and its key.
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

    /// Issues a certificate for nodes of a cluster. `hosts` are the DNS names and IP addresses at
    /// which clients reach them.
    ///
    /// # Errors
    /// A name is not valid in a certificate.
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
        // A node is both a server and a client on connections to its peers.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.sign(params)
    }

    /// Issues a client certificate with `name` as its common name.
    ///
    /// # Errors
    /// The name is not valid in a certificate.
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

/// Builds the certificate parameters. The validity is capped at `ends_at_s`, when the CA expires.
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
