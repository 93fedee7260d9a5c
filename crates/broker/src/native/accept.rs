//! Binds the client ports of several listeners and accepts from them in one task, so that they share their limits.

use std::io;

use floe_env::{Connection, Env, Listener, SocketBudget};
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::config::listeners::ListenerId;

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
#[must_use]
pub fn accept_all(
    ports: Vec<BoundPort>,
) -> BoxStream<'static, (ListenerId, io::Result<Connection>)> {
    stream::select_all(ports.into_iter().map(connections_of)).boxed()
}

fn connections_of(port: BoundPort) -> BoxStream<'static, (ListenerId, io::Result<Connection>)> {
    stream::unfold(port, accept_one).boxed()
}

async fn accept_one(port: BoundPort) -> Option<((ListenerId, io::Result<Connection>), BoundPort)> {
    let (id, mut listener) = port;
    let accepted = listener.accept().await;
    Some(((id, accepted), (id, listener)))
}
