//! Lists when the certificates and CAs expire that the files of the sources name.

use std::path::Path;

use floe_env::{CertificateExpiry, Vfs};
use floe_tls::{ca_expiries, client_expiries};

use super::SourceFile;

/// Reads the files of all sources in `dir`. An unusable file is skipped, because its mirror reports it.
pub(crate) fn certificate_expiries(dir: &Path, vfs: &dyn Vfs) -> Vec<CertificateExpiry> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sources = entries.filter_map(|entry| read_source(&entry.path()));

    let mut expiries = Vec::new();
    for source in sources {
        for ca in [source.ca, source.registry_ca].into_iter().flatten() {
            expiries.extend(ca_expiries(vfs, &dir.join(ca)));
        }
        if let Some(cert) = source.cert {
            expiries.extend(client_expiries(vfs, &dir.join(cert)));
        }
    }
    expiries
}

fn read_source(path: &Path) -> Option<SourceFile> {
    if path.extension()? != "toml" {
        return None;
    }

    let text = std::fs::read_to_string(path).ok()?;
    toml::from_str(text.trim_start_matches('\u{feff}')).ok()
}
