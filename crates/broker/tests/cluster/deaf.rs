//! Clients that ask and then read nothing.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use floe_env::{Connection, Env, Listener, Net, Stream};
use floe_rpc::{ClientConnection, connect_client};
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client that reads nothing after its handshake.
pub(crate) async fn connect_deaf(addr: &str) -> ClientConnection {
    let real = Env::real().unwrap();
    let is_deaf = Arc::new(AtomicBool::new(false));
    let net = DeafNet {
        net: Arc::clone(&real.net),
        is_deaf: Arc::clone(&is_deaf),
    };
    let env = Env {
        net: Arc::new(net),
        ..real
    };
    let connection = connect_client(&env, addr, None).await.unwrap();
    is_deaf.store(true, Ordering::Relaxed);
    connection
}

struct DeafNet {
    net: Arc<dyn Net>,
    is_deaf: Arc<AtomicBool>,
}

impl Net for DeafNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let Connection { stream, peer_addr } = self.net.connect(addr).await?;
            let is_deaf = Arc::clone(&self.is_deaf);
            Ok(Connection {
                stream: Box::new(DeafStream { stream, is_deaf }),
                peer_addr,
            })
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(addr)
    }
}

struct DeafStream {
    stream: Stream,
    is_deaf: Arc<AtomicBool>,
}

impl AsyncRead for DeafStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_deaf.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for DeafStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
