//! `local.key` in the data directory, which gives the node's operator superuser access with `--local`.
//!
//! It is used to create the first superuser and to recover from lost passwords, so Floe needs no default
//! password.
//!
//! Invariants:
//! - The password is random, and valid only for the process that wrote it.
//! - Only the file's owner can read it.

use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_access::Secret;
use floe_env::Env;
use floe_model::{bytes_from_hex, to_hex};
use floe_process::failure::CommandError;
use floe_process::program::quoted;
use floe_process::whole_file::replace;
use floe_tls::NodeTls;
use serde::Deserialize;

const LOG_TARGET: &str = "floe::server::local_key";

const NAME: &str = "local.key";
const OWNER_ONLY: u32 = 0o600;
/// The interval between checks of the certificate, and between retries.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The address and credentials for local access to one node.
pub struct LocalKey {
    /// Where it listens.
    pub address: String,
    /// What it takes.
    pub password: Secret,
    /// The node's DER-encoded certificate, if the client port uses TLS.
    pub certificate: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct KeyFileContents {
    address: String,
    password: String,
    certificate: Option<String>,
}

impl LocalKey {
    /// Generates the password for one run of a node.
    pub fn random_password(env: &Env) -> Secret {
        Secret::new(to_hex(&env.rng.bytes16()))
    }

    /// The credentials for `--local` access to the node that listens at `listener`.
    pub(crate) fn new(
        password: Secret,
        listener: SocketAddr,
        certificate: Option<Vec<u8>>,
    ) -> Self {
        let ip = match listener.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        Self {
            address: SocketAddr::new(ip, listener.port()).to_string(),
            password,
            certificate,
        }
    }

    /// Writes the key into the data directory `dir`, readable only by its owner.
    fn write(&self, dir: &Path) -> io::Result<()> {
        let password = String::from_utf8_lossy(self.password.expose());
        let mut text = format!(
            "# The node writes this file at every start. Anyone who can read it has superuser access:\n\
             #   floe user create NAME --superuser --local {}\n\
             address = \"{}\"\npassword = \"{password}\"\n",
            quoted(&dir.to_string_lossy()),
            self.address,
        );
        if let Some(certificate) = &self.certificate {
            text.push_str(&format!("certificate = \"{}\"\n", to_hex(certificate)));
        }
        let path = dir.join(NAME);
        match replace(&path, text.as_bytes(), OWNER_ONLY) {
            // Container hooks and health checks need the key most when the disk is full.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                ) =>
            {
                overwrite(&path, text.as_bytes()).map_err(|_| error)
            }
            result => result,
        }
    }

    /// Writes `local.key` now. The returned future retries a failed write, and rewrites the file whenever the node's
    /// certificate changes. It runs until it is dropped.
    pub(crate) fn maintain(
        mut self,
        tls: Option<NodeTls>,
        dir: PathBuf,
    ) -> impl Future<Output = ()> {
        let mut is_written = self.write_or_warn(&dir);
        async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let shown = tls.as_ref().and_then(NodeTls::shown_to_clients);
                if !is_written || shown != self.certificate {
                    self.certificate = shown;
                    is_written = self.write_or_warn(&dir);
                }
            }
        }
    }

    fn write_or_warn(&self, dir: &Path) -> bool {
        let written = self.write(dir);
        if let Err(error) = &written {
            tracing::warn!(target: LOG_TARGET, %error, dir = %dir.display(), "cannot write local.key, so --local does not work; retrying");
        }
        written.is_ok()
    }

    /// Reads the address and credentials for `--local` access from the file `local.key` in the data directory `dir`.
    pub fn read(dir: &Path) -> Result<Self, CommandError> {
        let path = dir.join(NAME);
        let shown = path.display();
        let text = fs::read_to_string(&path).map_err(|error| {
            let failed = CommandError::usage(format!("cannot read {shown}: {error}"));
            match error.kind() {
                io::ErrorKind::PermissionDenied => failed
                    .at("only root and the user that runs the node can read it")
                    .next("try it as that user:  sudo -u USER floe ..."),
                _ => failed
                    .at("a node writes this file into its storage.data_dir when it starts")
                    .next("find that directory:  floe config show --config FILE"),
            }
        })?;
        let damaged = || {
            CommandError::failed(format!("{shown} is damaged"))
                .next("restart the node: it writes a new one")
        };
        let written: KeyFileContents = toml::from_str(&text).map_err(|_| damaged())?;
        let certificate = written
            .certificate
            .map(|hex| bytes_from_hex(&hex).ok_or_else(damaged));
        Ok(Self {
            address: written.address,
            password: Secret::new(written.password),
            certificate: certificate.transpose()?,
        })
    }
}

/// Reuses the blocks of an existing file. Unlike [`replace`], this needs no free space, but it is not atomic.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().write(true).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(OWNER_ONLY))?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_write_is_retried() {
        let (parent, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
        let dir = parent.path().join("missing");
        let key = LocalKey::new(
            LocalKey::random_password(&env),
            "0.0.0.0:9192".parse().unwrap(),
            None,
        );
        let maintaining = key.maintain(None, dir.clone());
        fs::create_dir(&dir).unwrap();
        assert!(LocalKey::read(&dir).is_err());
        let ended = tokio::time::timeout(2 * POLL_INTERVAL, maintaining).await;
        assert!(ended.is_err() && LocalKey::read(&dir).is_ok());
    }

    #[test]
    fn it_reads_back_and_is_for_its_owner_alone() {
        let (dir, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
        let listener = "0.0.0.0:9192".parse().unwrap();
        let key = LocalKey::new(
            LocalKey::random_password(&env),
            listener,
            Some(vec![0, 17, 255]),
        );
        key.write(dir.path()).unwrap();
        let mode = fs::metadata(dir.path().join(NAME)).unwrap().permissions();
        assert_eq!(mode.mode() & 0o777, 0o600);
        let read = LocalKey::read(dir.path()).unwrap_or_else(|error| panic!("{error:?}"));
        assert_eq!(read.address, "127.0.0.1:9192");
        assert_eq!(read.certificate, Some(vec![0, 17, 255]));
        assert!(read.password.is_same(&key.password));
        assert_eq!(read.password.len(), 32);
    }
}
