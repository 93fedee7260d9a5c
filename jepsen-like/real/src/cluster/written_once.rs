//! Sums the bytes that the nodes have written only to their segments, which shows that a round has used that path.
//!
//! Invariant: the sum is a lower bound. A node's counter restarts with its process, and what it counted after the last
//! reading is lost.

use std::collections::BTreeMap;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const METRIC: &str = "floe_storage_written_once_bytes_total ";

/// The readings of one round.
#[derive(Default)]
pub(super) struct WrittenOnce {
    last_by_node: BTreeMap<u32, u64>,
    pub(super) total_bytes: u64,
}

impl WrittenOnce {
    /// Adds the growth of a node's counter. Metrics that lack the counter are ignored.
    pub(super) fn note(&mut self, node: u32, metrics: &str) {
        let value = metrics.lines().find_map(|line| line.strip_prefix(METRIC));
        if let Some(bytes) = value.and_then(|value| value.parse::<u64>().ok()) {
            let last = self.last_by_node.insert(node, bytes).unwrap_or(0);
            self.total_bytes += bytes.checked_sub(last).unwrap_or(bytes);
        }
    }
}

/// Returns the HTTP response that holds a node's metrics.
pub(super) async fn fetch_metrics(addr: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(addr).await?;
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {addr}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_counts_twice_across_readings_and_restarts() {
        let mut written = WrittenOnce::default();
        for (node, bytes, total) in [(1, 10, 10), (2, 5, 15), (1, 30, 35), (1, 4, 39)] {
            written.note(node, "HTTP/1.0 503 Service Unavailable");
            written.note(node, &format!("other 7\n{METRIC}{bytes}\n"));
            assert_eq!(written.total_bytes, total);
        }
    }
}
