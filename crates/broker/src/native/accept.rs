//! Binds the client ports of several listeners and accepts from them in one task, so that they share their limits.
//!
//! Invariant: a burst of connections waits in the listen backlog, and not in the runtime's queue, where thousands of
//! handshakes would delay the node's beats.

use std::io;

use floe_env::{Connection, Env, Listener, SocketBudget};
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::config::listeners::ListenerId;

/// How many connections are accepted before the other tasks run.
const ACCEPTS_PER_TURN: usize = 16;

/// A bound port, with the listener that it belongs to.
pub type BoundPort = (ListenerId, Box<dyn Listener>);

/// Binds a port for clients, whose connections share `budget` with those of the node's other client ports.
///
/// # Errors
/// Returns the operating system's error.
pub async fn bind_client_port(
    env: &Env,
    addr: &str,
    budget: Option<&SocketBudget>,
) -> io::Result<Box<dyn Listener>> {
    let mut listener = env.net.listen_for_clients(addr).await?;
    if let Some(budget) = budget {
        listener.limit_buffers(budget);
    }
    Ok(listener)
}

/// Returns the connections of all `ports`, each with its listener. A busy port does not starve the others. An error
/// affects only one connection, and the ports are closed when the stream is dropped.
pub fn accept_all(
    ports: Vec<BoundPort>,
) -> BoxStream<'static, (ListenerId, io::Result<Connection>)> {
    let incoming = stream::select_all(ports.into_iter().map(connections_of));
    incoming.enumerate().then(pace).boxed()
}

async fn pace<T>((number, accepted): (usize, T)) -> T {
    if (number + 1).is_multiple_of(ACCEPTS_PER_TURN) {
        // Unlike `yield_to_ready_tasks`, this also lets the runtime poll the sockets that were just accepted.
        tokio::task::yield_now().await;
    }
    accepted
}

fn connections_of(port: BoundPort) -> BoxStream<'static, (ListenerId, io::Result<Connection>)> {
    stream::unfold(port, accept_one).boxed()
}

async fn accept_one(port: BoundPort) -> Option<((ListenerId, io::Result<Connection>), BoundPort)> {
    let (id, mut listener) = port;
    let accepted = listener.accept().await;
    Some(((id, accepted), (id, listener)))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures::FutureExt as _;
    use futures::future::BoxFuture;

    use super::*;

    /// A port whose backlog is never empty.
    struct Crowded;

    impl Listener for Crowded {
        fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
            let connection = Connection {
                stream: Box::new(tokio::io::empty()),
                peer_addr: self.local_addr(),
            };
            std::future::ready(Ok(connection)).boxed()
        }

        fn local_addr(&self) -> SocketAddr {
            ([127, 0, 0, 1], 1).into()
        }
    }

    #[tokio::test]
    async fn a_burst_of_connections_lets_other_tasks_run() {
        let mut incoming = accept_all(vec![(ListenerId::Default, Box::new(Crowded))]);
        for _ in 0..3 {
            let at_once = std::iter::from_fn(|| incoming.next().now_or_never());
            assert!((1..=ACCEPTS_PER_TURN).contains(&at_once.take(1000).count()));
        }
    }
}
