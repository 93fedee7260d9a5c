//! Unencrypted connections between nodes, which a port can end all at once.
//!
//! Peer connections last for days, so a port that starts to require TLS must also end the existing ones. The sender
//! has to stop, too: when the receiver rejects a request, its records have already crossed the network.
//!
//! Invariant: after `end_all` returns, every read and write on a stream that was registered before it fails.

use floe_env::Stream;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::endable::until_cancelled;

const ENDED: &str = "the unencrypted connection was closed in order to switch to TLS";

/// The unencrypted connections of one port.
#[derive(Default)]
pub(crate) struct PlaintextConnections {
    /// The token that `end_all` cancels to end the registered connections. It is replaced after each cancellation,
    /// because plaintext connections can be allowed again later.
    ended: Mutex<CancellationToken>,
}

impl PlaintextConnections {
    /// Returns a stream that works until the next `end_all`.
    pub(crate) fn register(&self, stream: Stream) -> Stream {
        let ended = self.ended.lock().child_token();
        until_cancelled(stream, ended, ENDED)
    }

    /// Makes all registered streams fail, and wakes their readers.
    pub(crate) fn end_all(&self) {
        let mut ended = self.ended.lock();
        std::mem::take(&mut *ended).cancel();
    }
}
