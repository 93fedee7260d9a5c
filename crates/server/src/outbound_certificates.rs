//! Follows the expiry of the certificates and CAs with which a node connects to servers outside its cluster.
//!
//! Invariant: a file that the node loads only at its start is read only then, so that replacing it does not end the
//! warning about a CA that is still in use.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use floe_env::{CertificateExpiry, Env, Vfs};
use floe_tls::ca_expiries;
use tokio::sync::watch;

use crate::config::{Settings, keys, mirror};

/// The interval at which the files are read that the node loads for each connection.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// Where the outbound certificates of a node are.
#[derive(Clone)]
pub(crate) struct OutboundCertificates {
    loaded_at_start: Vec<CertificateExpiry>,
    jwks_ca: Option<PathBuf>,
    mirror_sources: Option<PathBuf>,
}

impl OutboundCertificates {
    /// Reads the files that the node loads only at its start.
    pub(crate) fn of(settings: &Settings, vfs: &dyn Vfs) -> Self {
        let mut loaded_at_start = Vec::new();
        for key in [&keys::REMOTE_CA, &keys::HTTP_REGISTRY_CA] {
            if let Some(path) = settings.optional(key) {
                loaded_at_start.extend(ca_expiries(vfs, Path::new(&path)));
            }
        }

        Self {
            loaded_at_start,
            jwks_ca: settings.optional(&keys::OAUTH_JWKS_CA).map(PathBuf::from),
            mirror_sources: settings.optional(&keys::MIRROR_SOURCES).map(PathBuf::from),
        }
    }

    /// Keeps `published` current for as long as its content can change.
    pub(crate) async fn follow(self, published: watch::Sender<Vec<CertificateExpiry>>, env: Env) {
        if self.jwks_ca.is_none() && self.mirror_sources.is_none() {
            published.send_replace(self.loaded_at_start);
            return;
        }

        loop {
            let files = self.clone();
            let vfs = Arc::clone(&env.vfs);
            if let Ok(expiries) = env.spawn.blocking(move || files.read(&*vfs)).await {
                published.send_replace(expiries);
            }

            tokio::time::sleep(READ_INTERVAL).await;
        }
    }

    fn read(&self, vfs: &dyn Vfs) -> Vec<CertificateExpiry> {
        let mut expiries = self.loaded_at_start.clone();
        if let Some(path) = &self.jwks_ca {
            expiries.extend(ca_expiries(vfs, path));
        }
        if let Some(dir) = &self.mirror_sources {
            expiries.extend(mirror::certificate_expiries(dir, vfs));
        }
        expiries
    }
}

#[cfg(test)]
mod tests {
    use floe_env::RealVfs;
    use floe_tls::{Authority, Validity};

    use super::*;
    use crate::config::{SettingArgs, load};

    const DAY_MS: i64 = 86_400_000;

    /// Writes a certificate that expires `days` after the Unix epoch.
    fn write_certificate(path: &Path, days: u32) {
        let issued = Authority::make("test", Validity { now_s: 0, days }).unwrap();
        std::fs::write(path, issued.certificate).unwrap();
    }

    #[test]
    fn every_outbound_file_is_reported_as_the_node_uses_it() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["bucket", "registry", "jwks", "source", "own", "schemas"];
        let write_all = |days| {
            for name in files {
                write_certificate(&dir.path().join(name), days);
            }
        };
        write_all(10);

        let source = "bootstrap = ['a:1']\nca = 'source'\ncert = 'own'\nregistry_ca = 'schemas'";
        std::fs::write(dir.path().join("old.toml"), source).unwrap();
        std::fs::write(dir.path().join("invalid.toml"), "?").unwrap();

        let root = dir.path().display();
        let args = SettingArgs {
            set: vec![
                format!("remote.ca={root}/bucket"),
                format!("http.schema_registry_ca={root}/registry"),
                format!("oauth.jwks_ca={root}/jwks"),
                format!("mirror.sources={root}"),
            ],
            ..SettingArgs::default()
        };
        let outbound = OutboundCertificates::of(&load(&args).unwrap(), &RealVfs);
        write_all(20);

        let describe = |expiry: &CertificateExpiry| {
            let (_, name) = expiry.file.rsplit_once('/').unwrap();
            format!("{name} {:?} {}", expiry.role, expiry.ends_at_ms / DAY_MS)
        };
        let reported: Vec<String> = outbound.read(&RealVfs).iter().map(describe).collect();
        assert_eq!(
            reported,
            [
                "bucket Authority 10",
                "registry Authority 10",
                "jwks Authority 20",
                "source Authority 20",
                "schemas Authority 20",
                "own Client 20",
            ]
        );
    }
}
