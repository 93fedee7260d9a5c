//! Enables TLS with the system's certificate authorities, or with PEM text instead of files.

use std::path::Path;

use floe_tls::{Identity, Pem};

use super::ClientBuilder;
use crate::Error;
use crate::error::Cause;

impl ClientBuilder {
    /// Enables TLS and trusts the system's certificate authorities (CAs). They are read immediately, from the file
    /// that `SSL_CERT_FILE` names, or else from the system's bundle below `/etc`. The keychain of macOS and the
    /// certificate store of Windows are not read.
    ///
    /// # Errors
    /// `InvalidInput` if there is no such file, or if it contains no certificate.
    pub fn system_cas(self) -> Result<Self, Error> {
        let cas = self.read_system_cas()?;
        self.trusting(&cas, None)
    }

    /// Like [`system_cas`](Self::system_cas), and also authenticates with a client certificate and its key, which are
    /// given as PEM text.
    ///
    /// # Errors
    /// Those of [`system_cas`](Self::system_cas) and [`certificate_pem`](Self::certificate_pem).
    pub fn system_cas_with_certificate(
        self,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, Error> {
        let cas = self.read_system_cas()?;
        self.trusting(&cas, Some(&identity(certificate.as_ref(), key.as_ref())))
    }

    /// Like [`ca_file`](Self::ca_file), with the contents of the file.
    ///
    /// # Errors
    /// `InvalidInput` if the text contains no certificate.
    pub fn ca_pem(self, ca: impl AsRef<[u8]>) -> Result<Self, Error> {
        self.trusting(&Pem::text("the CA text", ca.as_ref()), None)
    }

    /// Like [`certificate_files`](Self::certificate_files), with the contents of the files.
    ///
    /// # Errors
    /// `InvalidInput` if a text is not in PEM format, or if the key does not match the certificate.
    pub fn certificate_pem(
        self,
        ca: impl AsRef<[u8]>,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, Error> {
        let cas = Pem::text("the CA text", ca.as_ref());
        self.trusting(&cas, Some(&identity(certificate.as_ref(), key.as_ref())))
    }

    fn read_system_cas(&self) -> Result<Pem, Error> {
        let vfs = self.machine()?.vfs;
        let cas = match std::env::var_os("SSL_CERT_FILE") {
            Some(path) if !path.is_empty() => {
                Pem::read(&*vfs, Path::new(&path)).map_err(Cause::Authorities)?
            }
            _ => floe_tls::system_cas(&*vfs).ok_or(Cause::NoSystemCas)?,
        };
        Ok(cas)
    }

    fn trusting(self, cas: &Pem, identity: Option<&Identity>) -> Result<Self, Error> {
        let env = floe_tls::pem_env(&self.machine()?, cas, identity);
        Ok(self.from_env(env.map_err(Cause::Authorities)?))
    }
}

fn identity(certificate: &[u8], key: &[u8]) -> Identity {
    Identity {
        chain: Pem::text("the certificate text", certificate),
        key: Pem::text("the key text", key),
    }
}
