//! Loads the identity provider's key set from the configured file or URL.
//!
//! Invariant: loading takes a bounded time and reads a bounded number of bytes.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use floe_access::credential_in;
use floe_env::{CertificateFault, Env, OpenMode, TlsError, Vfs};
use floe_tls::FileFault;
use floe_web::header::HeaderValue;

use crate::download::JwksUrl;
use crate::key_set::KeySet;

/// The maximum size of a key set in bytes.
pub(crate) const KEY_SET_BYTES_MAX: usize = 1 << 20;
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the identity provider's keys are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file with a JSON Web Key Set.
    File(PathBuf),
    /// The text of a JSON Web Key Set.
    Inline(String),
    /// A URL that serves a JSON Web Key Set.
    Url {
        /// The URL.
        url: JwksUrl,
        /// The PEM file of the CAs that the server's certificate is verified against, instead of the system's CAs.
        ca: Option<PathBuf>,
        /// A file with a bearer token for a server that requires authentication.
        token_file: Option<PathBuf>,
    },
}

/// Why a key set could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file cannot be read.
    #[error("{0}")]
    Read(#[from] io::Error),
    /// The CA file cannot be used.
    #[error(transparent)]
    CaFile(#[from] FileFault),
    /// The file with the bearer token cannot be used.
    #[error("cannot use oauth.jwks_token_file {}: {source}", .path.display())]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// No CA file is configured, and the system has none.
    #[error("this system has no file of public CAs; set oauth.jwks_ca")]
    NoSystemCas,
    /// The server cannot be reached.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The server could not be authenticated.
    #[error("the server was not verified: {0}{hint}", hint = tls_hint(.0))]
    Tls(#[from] TlsError),
    /// A URL with plain HTTP led to another machine.
    #[error("the host is not a loopback address, so the URL must use https://")]
    NotLoopback,
    /// The HTTP exchange failed, or the response is too large.
    #[error("the HTTP request failed: {0}")]
    Http(String),
    /// The server responded with an error or a redirect.
    #[error("the server responded with status {0} instead of 200{hint}", hint = status_hint(*.0))]
    Status(u16),
    /// Loading took too long.
    #[error("no response within {} s", LOAD_TIMEOUT.as_secs())]
    Timeout,
    /// The document is something else, such as the provider's discovery document.
    #[error(
        "it is not a JSON Web Key Set: {0}; the provider's discovery document names the key set in jwks_uri"
    )]
    NotAKeySet(#[from] serde_json::Error),
    /// The key set has no key that can verify a token.
    #[error(
        "it has no usable signing key; Floe accepts RSA with at least 2048 bits, P-256, P-384 and Ed25519"
    )]
    NoKeys,
}

fn tls_hint(error: &TlsError) -> &'static str {
    match error {
        TlsError::Certificate(
            CertificateFault::UnknownAuthority | CertificateFault::Other { .. },
        ) => "; oauth.jwks_ca must contain a private CA, or the server's self-signed certificate",
        _ => "",
    }
}

fn status_hint(status: u16) -> &'static str {
    match status {
        300..=399 => "; redirects are not followed",
        401 | 403 => "; if it requires authentication, check oauth.jwks_token_file",
        _ => "",
    }
}

impl KeySource {
    pub(crate) async fn load(&self, env: &Env) -> Result<KeySet, LoadError> {
        let loading = tokio::time::timeout(LOAD_TIMEOUT, self.load_without_timeout(env));
        loading.await.unwrap_or(Err(LoadError::Timeout))
    }

    async fn load_without_timeout(&self, env: &Env) -> Result<KeySet, LoadError> {
        let machine = env.clone();
        match self {
            Self::File(path) => {
                let path = path.clone();
                let reading = move || read_file(&*machine.vfs, &path);
                env.spawn.blocking(reading).await?
            }
            Self::Inline(text) => Ok(KeySet::parse(text.as_bytes())?),
            Self::Url { url, .. } => {
                // The files are read for every download, so that they can be replaced while the node runs.
                let source = self.clone();
                let preparing = move || source.prepare_download(&machine);
                let (env, authorization) = env.spawn.blocking(preparing).await??;
                Ok(KeySet::parse(&url.download(&env, authorization).await?)?)
            }
        }
    }

    /// Reads the files that a download needs. Returns its environment and its `Authorization` header.
    pub(crate) fn prepare_download(
        &self,
        env: &Env,
    ) -> Result<(Env, Option<HeaderValue>), LoadError> {
        let Self::Url {
            url,
            ca,
            token_file,
        } = self
        else {
            return Ok((env.clone(), None));
        };
        let authorization = token_file.as_ref().map(|path| {
            read_bearer(&*env.vfs, path).map_err(|source| LoadError::TokenFile {
                path: path.clone(),
                source,
            })
        });
        Ok((
            url.environment(env, ca.as_deref())?,
            authorization.transpose()?,
        ))
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Inline(_) => f.write_str("in memory"),
            Self::Url { url, .. } => write!(f, "{url}"),
        }
    }
}

pub(crate) fn read_file(vfs: &dyn Vfs, path: &Path) -> Result<KeySet, LoadError> {
    Ok(KeySet::parse(&read(vfs, path)?)?)
}

fn read_bearer(vfs: &dyn Vfs, path: &Path) -> io::Result<HeaderValue> {
    let token = credential_in(&read(vfs, path)?);
    let token = token.expose().trim_ascii();
    let header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok();
    let header = header.filter(|_| !token.is_empty());
    let mut header = header.ok_or_else(|| io::Error::other("it must contain one token"))?;
    header.set_sensitive(true);
    Ok(header)
}

fn read(vfs: &dyn Vfs, path: &Path) -> io::Result<Vec<u8>> {
    let file = vfs.open(path, OpenMode::READ)?;
    match usize::try_from(file.len_bytes()?) {
        Ok(length) if length <= KEY_SET_BYTES_MAX => file.read_vec(length, 0),
        Ok(_) | Err(_) => Err(io::ErrorKind::FileTooLarge.into()),
    }
}
