//! Switches ports from optional to required TLS while the cluster requires authentication.
//!
//! A node accepts connections from other nodes, which have full access, before it has loaded its metadata. The node
//! therefore saves in a file whether the cluster requires authentication. After a restart, the node relies on that
//! file until the controller confirms the current setting. The file has a copy, because a missing file would look like
//! a cluster that never required authentication.

use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_broker::Broker;
use floe_process::whole_file::replace;
use floe_tls::NodeTls;

const LOG_TARGET: &str = "floe::server::closed_ports";

/// The name of the file, in the data directory, that records whether the cluster requires authentication ("closed")
/// or not ("open"). The file is created when the cluster first requires authentication.
const NAME: &str = "access.state";
/// The copy counts only if the file is missing, because older releases do not update it.
const COPY_NAME: &str = "access.state.copy";
const OPEN: &[u8] = b"open\n";
const CLOSED: &[u8] = b"closed\n";
/// The retry interval for asking the controller whether the cluster requires authentication.
const RETRY: Duration = Duration::from_millis(200);

/// A node's TLS ports, which switch from optional to required TLS while the cluster is closed (requires
/// authentication).
pub(crate) struct ClosedPorts {
    tls: NodeTls,
    dir: PathBuf,
    is_closed: bool,
}

impl ClosedPorts {
    /// Reads from the data directory `dir` whether the cluster required authentication when the node last ran, and
    /// sets the ports' TLS mode to match. Call this function before the ports start listening.
    pub(crate) fn recall(tls: NodeTls, dir: &Path, starts_closed: bool) -> Self {
        let saved = std::fs::read(dir.join(NAME)).or_else(|error| {
            let copy = std::fs::read(dir.join(COPY_NAME));
            if copy.is_ok() {
                tracing::warn!(target: LOG_TARGET, %error, "cannot read {NAME}; using {COPY_NAME}");
            }
            copy
        });

        let is_closed = saved.map_or(starts_closed, |said| said != OPEN);
        tls.set_closed(is_closed);
        Self {
            tls,
            dir: dir.to_owned(),
            is_closed,
        }
    }

    /// Updates the ports' TLS mode whenever the cluster starts or stops requiring authentication. Runs until the
    /// future is dropped.
    pub(crate) async fn follow(mut self, broker: Broker) {
        if self.is_closed {
            // Wait for confirmation from the controller, because this node's metadata may date from before the
            // cluster began to require authentication.
            broker.known_access_phase().await;
            while broker.newest_access().await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
            self.write();
        }
        loop {
            broker.until_closed(!self.is_closed).await;
            self.is_closed = !self.is_closed;
            self.tls.set_closed(self.is_closed);
            self.write();
        }
    }

    fn write(&self) {
        let said = if self.is_closed { CLOSED } else { OPEN };
        for name in [NAME, COPY_NAME] {
            let file = self.dir.join(name);
            if let Err(error) = replace(&file, said, 0o600) {
                let file = file.display();
                tracing::warn!(target: LOG_TARGET, %error, %file, "cannot save the access state; after a restart, this node may be slow to require TLS");
            }
        }
    }
}
