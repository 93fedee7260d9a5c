//! The PEM files that TLS is configured by, and what can be wrong with them.

use std::io;
use std::path::{Path, PathBuf};

use floe_env::{OpenMode, Vfs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Size limit of a PEM file: no real certificate or key is larger.
const BYTES_MAX: u64 = 4 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// A certificate, its key, and who signs those of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The chain, this side's own certificate first.
    pub cert: PathBuf,
    /// The private key of that one.
    pub key: PathBuf,
    /// The authorities that others are judged by.
    pub ca: Option<PathBuf>,
}

/// Why files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileFault {
    /// There is nothing to read.
    #[error("cannot read {}: {source}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// Something else is in it.
    #[error("{} has no certificate in PEM form", .path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// Something else is in it.
    #[error("{} has no private key in PEM form, or one with a password", .path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// Certificate and key are of different pairs.
    #[error("the key in {} is not that of the certificate in {}", .key.display(), .cert.display())]
    ForeignKey {
        /// The file of the key.
        key: PathBuf,
        /// That of the certificate.
        cert: PathBuf,
    },
    /// The certificate does not name the node, which must meet others with it.
    #[error("the certificate in {} does not name this node, {uri}", .path.display())]
    NotOfNode {
        /// The file.
        path: PathBuf,
        /// What would name it.
        uri: String,
    },
    /// It can be read and not used.
    #[error("{} cannot be used: {reason}", .path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// Why not, in words.
        reason: String,
    },
}

fn read(vfs: &dyn Vfs, path: &Path) -> Result<Vec<u8>, FileFault> {
    let read = || {
        let file = vfs.open(path, OpenMode::READ)?;
        let length = file.len_bytes()?;
        if length > BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        let count = file.read_at(&mut bytes, 0)?;
        bytes.truncate(count);
        // Windows tools write a byte order mark, which hides the first PEM header.
        if bytes.starts_with(BYTE_ORDER_MARK) {
            bytes.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(bytes)
    };
    read().map_err(|source| FileFault::Unreadable {
        path: path.to_owned(),
        source,
    })
}

/// All certificates in a file; at least one.
pub(crate) fn certificates(
    vfs: &dyn Vfs,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, FileFault> {
    let bytes = read(vfs, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| FileFault::NoCertificate {
            path: path.to_owned(),
        })
}

/// The first private key in a file.
pub(crate) fn private_key(vfs: &dyn Vfs, path: &Path) -> Result<PrivateKeyDer<'static>, FileFault> {
    let bytes = read(vfs, path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| FileFault::NoKey {
        path: path.to_owned(),
    })
}
