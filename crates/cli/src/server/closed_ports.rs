//! Switches ports from optional to required TLS while the cluster requires authentication.
//!
//! A node accepts peer connections, which have full access, before it has loaded its metadata. It therefore
//! saves the access state in a file. After a restart, it uses the saved state until the controller confirms
//! the current one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_broker::Broker;
use floe_tls::NodeTls;

use crate::whole_file::replace;

/// The file in the data directory. It exists once the cluster has been closed.
const NAME: &str = "access.state";
const OPEN: &[u8] = b"open\n";
const CLOSED: &[u8] = b"closed\n";
/// The retry interval for confirming the access state with the controller.
const RETRY: Duration = Duration::from_millis(200);

/// A node's TLS ports, and the access state that was last applied to them.
pub(crate) struct ClosedPorts {
    tls: NodeTls,
    file: PathBuf,
    is_closed: bool,
}

impl ClosedPorts {
    /// Applies the state saved in the data directory `dir` to the ports. It must be called before they
    /// listen.
    pub(crate) fn recall(tls: NodeTls, dir: &Path, starts_closed: bool) -> Self {
        let file = dir.join(NAME);
        let is_closed = std::fs::read(&file).map_or(starts_closed, |said| said != OPEN);
        tls.set_closed(is_closed);
        Self {
            tls,
            file,
            is_closed,
        }
    }

    /// Applies every change of the access state to the ports. Runs until it is dropped.
    pub(crate) async fn follow(mut self, broker: Broker) {
        if self.is_closed {
            // Wait for the controller, because the local metadata may be older than the closing.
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
        if let Err(error) = replace(&self.file, said, 0o600) {
            let file = self.file.display();
            tracing::warn!(%error, %file, "cannot save the access state; after a restart, this node may be slow to require TLS");
        }
    }
}
