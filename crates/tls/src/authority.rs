//! Creates a certificate authority (CA), issues certificates for nodes and clients, and revokes them.

use floe_env::node_uri;
use floe_model::NodeId;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::revocation_list::CertificateRevocationList;

use crate::credentials::Facts;
use crate::explain::day_of;
use crate::files::without_marks;
use crate::revocation::lists::{check_signature, revoked_entries};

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
    /// The certificate to revoke is not from this CA.
    #[error("it is not a PEM certificate that this CA has issued")]
    ForeignCertificate,
    /// The revocation list to extend is not from this CA.
    #[error("it is not a single PEM revocation list of this CA")]
    ForeignList,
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
    certificate: CertificateDer<'static>,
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
        let key = KeyPair::from_pem(key.trim_start_matches('\u{feff}')).map_err(none)?;
        let der = CertificateDer::from_pem_slice(&without_marks(certificate.as_bytes()));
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
        Ok(Self {
            issuer,
            certificate: der,
            ends_at_s,
        })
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

    /// Returns a PEM revocation list with the entries of the `previous` list and, if given, the PEM `certificate`. The
    /// list is due for an update only when the CA expires.
    ///
    /// # Errors
    /// This CA did not issue the certificate or the previous list.
    pub fn revoke(
        &self,
        previous: Option<&str>,
        certificate: Option<&str>,
        now_s: i64,
    ) -> Result<String, IssueError> {
        let at = |at_s| OffsetDateTime::from_unix_timestamp(at_s);
        let now = at(now_s).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let (number, mut entries) = match previous {
            Some(list) => self.read_list(list).ok_or(IssueError::ForeignList)?,
            None => (0_u64, Vec::new()),
        };
        if let Some(certificate) = certificate {
            let serial = self.serial_of(certificate);
            let serial = serial.ok_or(IssueError::ForeignCertificate)?;
            if entries.iter().all(|entry| entry.serial_number != serial) {
                entries.push(revoked(serial, now));
            }
        }
        let params = CertificateRevocationListParams {
            this_update: now.saturating_sub(BEGINS_BEFORE),
            next_update: at(self.ends_at_s).unwrap_or(now),
            crl_number: number.saturating_add(1).into(),
            issuing_distribution_point: None,
            revoked_certs: entries,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params.signed_by(&self.issuer)?.pem()?)
    }

    /// The number and the entries of a PEM revocation list, if this CA signed it.
    fn read_list(&self, pem: &str) -> Option<(u64, Vec<RevokedCertParams>)> {
        let pem = without_marks(pem.as_bytes());
        let mut lists = CertificateRevocationListDer::pem_slice_iter(&pem);
        let (Some(Ok(der)), None) = (lists.next(), lists.next()) else {
            return None;
        };
        let (_, list) = CertificateRevocationList::from_der(&der).ok()?;
        check_signature(&list, std::slice::from_ref(&self.certificate)).ok()?;
        let number = match list.crl_number() {
            Some(number) => u64::try_from(number).ok()?,
            None => 0,
        };
        let entries = revoked_entries(&list).ok()?.map(|entry| {
            let serial = entry.serial().to_bytes_be();
            revoked(serial.into(), entry.revocation_date.to_datetime())
        });
        Some((number, entries.collect()))
    }

    /// The serial number of a PEM certificate, if this CA issued it to someone else.
    fn serial_of(&self, pem: &str) -> Option<SerialNumber> {
        let der = CertificateDer::from_pem_slice(&without_marks(pem.as_bytes())).ok()?;
        let (_, issued) = X509Certificate::from_der(&der).ok()?;
        let (_, own) = X509Certificate::from_der(&self.certificate).ok()?;
        issued.verify_signature(Some(own.public_key())).ok()?;
        (der != self.certificate).then(|| issued.serial.to_bytes_be().into())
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

fn revoked(serial_number: SerialNumber, at: OffsetDateTime) -> RevokedCertParams {
    RevokedCertParams {
        serial_number,
        revocation_time: at,
        reason_code: None,
        invalidity_date: None,
    }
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
