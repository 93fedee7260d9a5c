//! A network in memory that delays all bytes in Tokio's time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Connection, Listener, Net};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

const BUFFER_BYTES: usize = 16 << 10;
const QUEUED_MAX: usize = 1024;

#[derive(Clone, Default)]
pub(crate) struct DelayedNet {
    listeners: Arc<Mutex<BTreeMap<SocketAddr, mpsc::Sender<Connection>>>>,
    round_trip: Arc<Mutex<Duration>>,
    round_trips_by_listener: Arc<Mutex<BTreeMap<SocketAddr, Duration>>>,
}

impl DelayedNet {
    /// Also applies to the connections that are open.
    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock() = round_trip;
    }

    /// Overrides the round trip of the connections to one listener.
    pub(super) fn set_round_trip_to(&self, listener: SocketAddr, round_trip: Duration) {
        self.round_trips_by_listener
            .lock()
            .insert(listener, round_trip);
    }

    fn round_trip_to(&self, listener: SocketAddr) -> Duration {
        let own = self.round_trips_by_listener.lock().get(&listener).copied();
        own.unwrap_or_else(|| *self.round_trip.lock())
    }

    async fn relay(
        self,
        listener: SocketAddr,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let (sender, mut chunks) = mpsc::channel(QUEUED_MAX);
        let read = async move {
            let mut buffer = vec![0; BUFFER_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let due = Instant::now() + self.round_trip_to(listener) / 2;
                if sender.send((due, buffer[..count].to_vec())).await.is_err() {
                    return;
                }
            }
        };

        let write = async move {
            while let Some((due, bytes)) = chunks.recv().await {
                tokio::time::sleep_until(due).await;
                to.write_all(&bytes).await?;
            }
            to.shutdown().await
        };

        // Writing fails only if the receiver has closed the connection.
        drop(tokio::join!(read, write));
    }
}

impl Net for DelayedNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let peer_addr: SocketAddr = addr.parse().unwrap();
            let connection = |stream: DuplexStream| Connection {
                stream: Box::new(stream),
                peer_addr,
            };
            let (client, client_side) = tokio::io::duplex(BUFFER_BYTES);
            let (server, server_side) = tokio::io::duplex(BUFFER_BYTES);

            let listener = self.listeners.lock().get(&peer_addr).cloned();
            if listener.is_none_or(|listener| listener.try_send(connection(server)).is_err()) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }

            let (from_client, to_client) = tokio::io::split(client_side);
            let (from_server, to_server) = tokio::io::split(server_side);
            tokio::spawn(self.clone().relay(peer_addr, from_client, to_server));
            tokio::spawn(self.clone().relay(peer_addr, from_server, to_client));
            Ok(connection(client))
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut listeners = self.listeners.lock();
            let mut addr: SocketAddr = addr.parse().unwrap();
            if addr.port() == 0 {
                addr.set_port(u16::try_from(listeners.len() + 1).unwrap());
            }

            let (sender, connections) = mpsc::channel(QUEUED_MAX);
            listeners.insert(addr, sender);
            Ok(Box::new(Backlog { addr, connections }) as Box<dyn Listener>)
        })
    }
}

struct Backlog {
    addr: SocketAddr,
    connections: mpsc::Receiver<Connection>,
}

impl Listener for Backlog {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move { Ok(self.connections.recv().await.unwrap()) })
    }

    fn local_addr(&self) -> SocketAddr {
        self.addr
    }
}
