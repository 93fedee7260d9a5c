//! Enforces the certificate revocation lists (CRLs) of a node, on new and on open connections.
//!
//! rustls checks certificates only during the handshake, but connections last for days. The node therefore remembers
//! the certificates of its open connections, and compares them with each new version of the file.
//!
//! Invariants:
//! - Once a reload has returned, no connection whose chain has a revoked certificate carries another byte. A
//!   connection is checked and registered under the same lock that a reload takes, so none can miss a reload.
//! - A file that cannot be used leaves the previous lists in force.
//! - A list stays in force after its next update time, so an outage of the CA does not lock out every client.

pub(crate) mod lists;
pub(crate) mod verifier;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::{Clock, Env, RevocationHealth, Stream, TlsError, Vfs};
use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

use self::lists::{CertificateId, RevocationLists};
use crate::endable::until_cancelled;
use crate::explain::{day_of, fault_of};
use crate::files::{self, FileFault, Pem};

const REVOKED: &str = "the connection was closed because its certificate has been revoked";

/// The file of revocation lists, and the connections that it applies to.
pub(crate) struct Revocations {
    path: PathBuf,
    /// The files with the CA certificates that may sign a list.
    issuer_files: Vec<PathBuf>,
    vfs: Arc<dyn Vfs>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lists: RevocationLists,
    /// The files from which `lists` was parsed.
    files: Files,
    /// Whether the last reload failed.
    has_failed: bool,
    /// The chain of each connection, and the token that ends it. Each reload removes the closed connections.
    connections: Vec<(Vec<CertificateId>, CancellationToken)>,
    /// The last warning logged, so that it is not repeated on every reload.
    last_warning: Option<String>,
}

/// The content of the file of lists, and the certificates of the CAs that may sign a list.
#[derive(Default, PartialEq)]
struct Files {
    content: Vec<u8>,
    issuers: Vec<CertificateDer<'static>>,
}

impl Revocations {
    pub(crate) fn load(
        path: &Path,
        issuer_files: Vec<PathBuf>,
        env: &Env,
    ) -> Result<Self, FileFault> {
        let revocations = Self {
            path: path.to_owned(),
            issuer_files,
            vfs: Arc::clone(&env.vfs),
            clock: Arc::clone(&env.clock),
            state: Mutex::default(),
        };
        revocations.apply(revocations.read()?)?;
        let reported_at_start = revocations.outdated();
        revocations.state.lock().last_warning = reported_at_start;
        Ok(revocations)
    }

    /// Reloads the lists if they or the CAs have changed, and ends the connections that they revoke.
    pub(crate) fn reload(&self) {
        let applied = self.read().and_then(|read| {
            let is_same = read == self.state.lock().files;
            if !is_same {
                self.apply(read)?;
                tracing::info!(file = %self.path.display(), "loaded new certificate revocation lists");
            }
            Ok(())
        });
        let has_failed = applied.is_err();
        let warning = match applied {
            Ok(()) => self.outdated(),
            Err(fault) => Some(format!(
                "{fault}; the previous revocation lists stay in force"
            )),
        };
        let mut state = self.state.lock();
        state.connections.retain(|(_, ended)| !ended.is_cancelled());
        if let Some(text) = &warning
            && state.last_warning != warning
        {
            tracing::warn!("{text}");
        }
        (state.last_warning, state.has_failed) = (warning, has_failed);
    }

    fn read(&self) -> Result<Files, FileFault> {
        let issuers = self.issuer_files.iter();
        // A certificate file that cannot be read is reported when the certificates are loaded.
        let issuers =
            issuers.filter_map(|file| Pem::read(&*self.vfs, file).ok()?.certificates().ok());
        Ok(Files {
            content: files::read(&*self.vfs, &self.path)?,
            issuers: issuers.flatten().collect(),
        })
    }

    fn apply(&self, read: Files) -> Result<(), FileFault> {
        let lists = RevocationLists::parse(&read.content, &read.issuers);
        let lists = lists.map_err(|fault| FileFault::Unusable {
            path: self.path.clone(),
            reason: fault.to_string(),
        })?;
        let mut state = self.state.lock();
        for (chain, ended) in &state.connections {
            if let Some(revoked) = lists.find(chain)
                && !ended.is_cancelled()
            {
                tracing::warn!(certificate = %revoked, "closing a connection, because its certificate has been revoked");
                ended.cancel();
            }
        }
        (state.lists, state.files) = (lists, read);
        Ok(())
    }

    /// The warning that a list is past its next update time, if one is.
    pub(crate) fn outdated(&self) -> Option<String> {
        let due_at_s = self.state.lock().lists.next_update_s?;
        (due_at_s < self.clock.wall_ms() / 1000).then(|| {
            let (file, on) = (self.path.display(), day_of(due_at_s));
            format!("a revocation list in {file} was due for an update on {on}, so it may lack recent revocations")
        })
    }

    /// The problems with the lists, for the metrics.
    pub(crate) fn health(&self) -> RevocationHealth {
        let has_reload_failed = self.state.lock().has_failed;
        RevocationHealth {
            has_reload_failed,
            is_outdated: self.outdated().is_some(),
        }
    }

    /// Whether any certificate of a chain is revoked.
    pub(crate) fn revokes(&self, chain: &[CertificateDer<'_>]) -> bool {
        let chain: Vec<_> = chain.iter().filter_map(CertificateId::of).collect();
        self.state.lock().lists.find(&chain).is_some()
    }

    /// Returns a stream that works until a certificate of the peer's `chain` is revoked.
    pub(crate) fn watch(
        &self,
        chain: &[CertificateDer<'_>],
        stream: Stream,
    ) -> Result<Stream, TlsError> {
        let chain: Vec<_> = chain.iter().filter_map(CertificateId::of).collect();
        let mut state = self.state.lock();
        if state.lists.find(&chain).is_some() {
            return Err(TlsError::Certificate(fault_of(&CertificateError::Revoked)));
        }
        let ended = CancellationToken::new();
        state.connections.push((chain, ended.clone()));
        Ok(until_cancelled(stream, ended, REVOKED))
    }
}
