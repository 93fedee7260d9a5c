//! Accepts connections from the ports of several listeners in one task, so that they share the connection limits.

use std::io;

use floe_env::{Connection, Listener};
use futures::stream::{self, BoxStream, StreamExt as _};

use crate::api::ListenerId;

/// A bound port, with the listener that it belongs to.
pub type BoundPort = (ListenerId, Box<dyn Listener>);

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
