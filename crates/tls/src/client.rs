//! TLS for native clients. The server's certificate must match the host name and be issued by a
//! configured CA.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{AcceptedConnection, Env, Port, SecuredStream, Stream, Tls, TlsError, Vfs};
use futures::future::BoxFuture;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::BufReader;
use tokio_rustls::TlsConnector;

use crate::credentials::{Credentials, authorities, authorities_in};
use crate::explain::explain;
use crate::files::{FileFault, Identity, Pem, TlsFiles};
use crate::node::TlsNet;
use crate::session::{self, TlsProviders};

/// The size of one socket read. Without buffering, rustls would make a system call for every 4 to
/// 16 KiB.
const READ_BYTES: usize = 128 << 10;
/// The files in which Linux distributions keep the public CAs.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns a copy of `env` whose client connections use TLS and trust the CAs in the file `ca`.
///
/// # Errors
/// The file cannot be read or has no certificate.
pub fn client_env(env: &Env, ca: &Path) -> Result<Env, FileFault> {
    pem_env(env, &Pem::read(&*env.vfs, ca)?, None)
}

/// Like [`client_env`], with CAs that are already in memory. The client presents `identity`, if there is one.
///
/// # Errors
/// A certificate or the key is missing, or they do not match.
pub fn pem_env(env: &Env, cas: &Pem, identity: Option<&Identity>) -> Result<Env, FileFault> {
    let (authorities, _) = authorities_in(cas)?;
    let providers = TlsProviders::new(Arc::clone(&env.clock));
    let own = identity.map(|identity| Credentials::of(identity, &providers.provider));

    let config = session::client(authorities, own.transpose()?.as_ref(), &providers);
    Ok(around(env, config))
}

/// Returns the system's CAs, or `None` if it has none.
#[must_use]
pub fn system_cas(vfs: &dyn Vfs) -> Option<Pem> {
    SYSTEM_CA_FILES
        .into_iter()
        .filter_map(|file| Pem::read(vfs, Path::new(file)).ok())
        .find(|cas| authorities_in(cas).is_ok())
}

/// Like [`client_env`], with the system's CAs. Returns `None` if the system has none.
#[must_use]
pub fn public_env(env: &Env) -> Option<Env> {
    pem_env(env, &system_cas(&*env.vfs)?, None).ok()
}

/// Like [`client_env`], for a server outside the cluster. The file may also hold the server's own certificate.
///
/// # Errors
/// The file cannot be read or has no certificate.
pub fn external_env(env: &Env, trusted: &Path) -> Result<Env, FileFault> {
    let (authorities, certificates) = authorities(&*env.vfs, trusted)?;
    let providers = TlsProviders::new(Arc::clone(&env.clock));
    let config = session::to_external_server(&authorities, certificates, None, &providers);
    Ok(around(env, config))
}

/// Like [`external_env`], for a client that presents the certificate in `files`.
///
/// # Errors
/// The files cannot be read, the key does not match the certificate, or no CA is given.
pub fn external_certified_env(env: &Env, files: &TlsFiles) -> Result<Env, FileFault> {
    let providers = TlsProviders::new(Arc::clone(&env.clock));
    let own = Credentials::read(files, &*env.vfs, &providers.provider)?;
    let trusted = files.ca.clone().unwrap_or_default();
    let (authorities, certificates) = authorities(&*env.vfs, &trusted)?;

    let config = session::to_external_server(&authorities, certificates, Some(&own), &providers);
    Ok(around(env, config))
}

/// Like [`client_env`], for a client that presents the certificate in `files`.
///
/// # Errors
/// The files cannot be read, the key does not match the certificate, or no CA is given.
pub fn certified_env(env: &Env, files: &TlsFiles) -> Result<Env, FileFault> {
    let providers = TlsProviders::new(Arc::clone(&env.clock));
    let own = Credentials::read(files, &*env.vfs, &providers.provider)?;
    let authorities = own
        .authorities
        .clone()
        .ok_or_else(|| FileFault::NoCertificate {
            path: files.ca.clone().unwrap_or_default(),
        })?;
    Ok(around(
        env,
        session::client(authorities, Some(&own), &providers),
    ))
}

/// Returns a copy of `env` whose client connections trust only this DER-encoded server certificate.
#[must_use]
pub fn pinned_env(env: &Env, certificate: &[u8]) -> Env {
    let providers = TlsProviders::new(Arc::clone(&env.clock));
    let certificate = CertificateDer::from(certificate.to_vec());
    around(env, session::to_holder_of(certificate, &providers))
}

fn around(env: &Env, config: ClientConfig) -> Env {
    let config = Arc::new(config);
    let tls: Arc<dyn Tls> = Arc::new(ClientTls { config });
    let net = TlsNet {
        inner: Arc::clone(&env.net),
        find: move |port| (port == Port::Client).then(|| Arc::clone(&tls)),
        certificates: Vec::new(),
        revocations: None,
    };
    Env {
        net: Arc::new(net),
        ..env.clone()
    }
}

/// The name that the certificate of the server at `host:port` must have.
pub(crate) fn server_name(addr: &str) -> Result<ServerName<'static>, TlsError> {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Protocol {
        reason: format!("'{host}' is not a valid host name for a certificate"),
    })
}

struct ClientTls {
    config: Arc<ClientConfig>,
}

impl ClientTls {
    async fn connect(&self, addr: &str, stream: Stream) -> Result<SecuredStream, TlsError> {
        let name = server_name(addr)?;
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        let stream = connector.connect(name, stream).await.map_err(explain)?;
        Ok(SecuredStream {
            stream: Box::new(stream),
            uris: Some(Vec::new()),
            user: None,
        })
    }
}

impl Tls for ClientTls {
    fn accept(&self, _: Stream) -> BoxFuture<'_, Result<AcceptedConnection, TlsError>> {
        Box::pin(async {
            Err(TlsError::Protocol {
                reason: "a client accepts no connections".to_owned(),
            })
        })
    }

    fn connect<'a>(
        &'a self,
        addr: &'a str,
        stream: Stream,
    ) -> BoxFuture<'a, Result<SecuredStream, TlsError>> {
        Box::pin(self.connect(addr, stream))
    }

    fn is_required(&self) -> bool {
        true
    }

    fn explain(&self, error: io::Error) -> TlsError {
        explain(error)
    }
}
