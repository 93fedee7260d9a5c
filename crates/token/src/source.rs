//! Loads the identity provider's key set from the configured file or URL.
//!
//! Invariant: loading takes a bounded time and reads a bounded number of bytes.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use floe_env::{Env, OpenMode, TlsError, Vfs};
use floe_tls::FileFault;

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
    /// A URL that serves a JSON Web Key Set.
    Url {
        /// The URL.
        url: JwksUrl,
        /// The PEM file of the CAs that the server's certificate is verified against, instead of the system's CAs.
        ca: Option<PathBuf>,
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
    /// No CA file is configured, and the system has none.
    #[error("this system has no file of public CAs; set oauth.jwks_ca")]
    NoSystemCas,
    /// The server cannot be reached.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The server could not be authenticated.
    #[error("the server was not verified: {0}; a private CA belongs in oauth.jwks_ca")]
    Tls(#[from] TlsError),
    /// A URL with plain HTTP led to another machine.
    #[error("the host is not a loopback address, so the URL must use https://")]
    NotLoopback,
    /// The HTTP exchange failed, or the response is too large.
    #[error("the HTTP request failed: {0}")]
    Http(String),
    /// The server responded with an error or a redirect.
    #[error("the server responded with status {0} instead of 200{hint}", hint = if (300..400).contains(.0) { "; redirects are not followed" } else { "" })]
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
            Self::Url { url, ca } => {
                // The CA file is read for every download, so that it can be replaced while the node runs.
                let (target, ca) = (url.clone(), ca.clone());
                let preparing = move || target.environment(&machine, ca.as_deref());
                let env = env.spawn.blocking(preparing).await??;
                Ok(KeySet::parse(&url.download(&env).await?)?)
            }
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Url { url, .. } => write!(f, "{url}"),
        }
    }
}

pub(crate) fn read_file(vfs: &dyn Vfs, path: &Path) -> Result<KeySet, LoadError> {
    let file = vfs.open(path, OpenMode::READ)?;
    let length = usize::try_from(file.len_bytes()?).unwrap_or(usize::MAX);
    if length > KEY_SET_BYTES_MAX {
        return Err(LoadError::Read(io::ErrorKind::FileTooLarge.into()));
    }
    let mut bytes = vec![0; length];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    // Windows tools write a byte order mark, which is not valid JSON.
    let json = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&bytes[..]);
    Ok(KeySet::parse(json)?)
}
