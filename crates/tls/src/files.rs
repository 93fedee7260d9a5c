//! Reads the PEM files and texts that configure TLS.

use std::io;
use std::path::{Path, PathBuf};

use floe_env::{OpenMode, Vfs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Size limit of a PEM file: no real certificate or key is larger.
const BYTES_MAX: u64 = 4 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The paths of a certificate, its key and the trusted CAs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate chain, starting with this side's own certificate.
    pub cert: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The CAs that the other side's certificate is verified against.
    pub ca: Option<PathBuf>,
}

/// Why files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileFault {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file contains no PEM certificate.
    #[error("{} contains no certificate in PEM format", .path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The file contains no unencrypted PEM private key.
    #[error("{} contains no private key in PEM format, or the key is encrypted", .path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// The key does not belong to the certificate.
    #[error("the key in {} does not match the certificate in {}", .key.display(), .cert.display())]
    ForeignKey {
        /// The file of the key.
        key: PathBuf,
        /// The file of the certificate.
        cert: PathBuf,
    },
    /// The certificate lacks the URI that identifies this node, which connections between nodes require.
    #[error("the certificate in {} does not name this node, {uri}", .path.display())]
    NotOfNode {
        /// The file.
        path: PathBuf,
        /// The missing URI.
        uri: String,
    },
    /// The file is readable, but its content cannot be used.
    #[error("{} cannot be used: {reason}", .path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

pub(crate) fn read(vfs: &dyn Vfs, path: &Path) -> Result<Vec<u8>, FileFault> {
    let read = || {
        let file = vfs.open(path, OpenMode::READ)?;
        let length = file.len_bytes()?;
        if length > BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        let count = file.read_at(&mut bytes, 0)?;
        bytes.truncate(count);
        Ok(without_marks(&bytes))
    };
    read().map_err(|source| FileFault::Unreadable {
        path: path.to_owned(),
        source,
    })
}

/// Removes the byte order marks that Windows tools write. A mark hides the PEM header behind it, so the second of two
/// concatenated files would be skipped silently.
pub(crate) fn without_marks(mut pem: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(pem.len());
    while let Some((&first, next)) = pem.split_first() {
        pem = match pem.strip_prefix(BYTE_ORDER_MARK) {
            Some(rest) if kept.is_empty() || rest.starts_with(b"-----BEGIN") => rest,
            Some(_) | None => {
                kept.push(first);
                next
            }
        };
    }
    kept
}

/// The contents of a PEM file, or PEM text that a program has supplied.
pub struct Pem {
    /// The file, or what errors call the text.
    pub(crate) origin: PathBuf,
    bytes: Vec<u8>,
}

/// A certificate chain, starting with this side's own certificate, and its private key.
pub struct Identity {
    /// The certificates.
    pub chain: Pem,
    /// The key.
    pub key: Pem,
}

impl Pem {
    /// Reads a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(vfs: &dyn Vfs, path: &Path) -> Result<Self, FileFault> {
        Ok(Self {
            origin: path.to_owned(),
            bytes: read(vfs, path)?,
        })
    }

    /// Takes text, to which errors refer by `description`.
    #[must_use]
    pub fn text(description: &str, text: &[u8]) -> Self {
        Self {
            origin: description.into(),
            bytes: without_marks(text),
        }
    }

    /// All certificates; at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, FileFault> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.bytes).collect();
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            _ => Err(FileFault::NoCertificate {
                path: self.origin.clone(),
            }),
        }
    }

    /// The first private key.
    pub(crate) fn private_key(&self) -> Result<PrivateKeyDer<'static>, FileFault> {
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|_| FileFault::NoKey {
            path: self.origin.clone(),
        })
    }
}
