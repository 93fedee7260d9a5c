//! Paces the connections that the console opens for its users, and counts them against the node's descriptors.
//!
//! Invariant: however many users there are, they hold at most [`RESERVED_MAX`] of the descriptors that the node keeps
//! for files and peers.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use floe_env::{
    ClientDescriptors, ClientPriority, Connection, DescriptorPermit, Env, Listener, Net, Port,
    Stream, Tls,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// These connections let an operator use the console of a node that is full.
const RESERVED_MAX: usize = 32;
/// After a failover, all users connect at once, and their handshakes would delay the heartbeats of both nodes. One address
/// therefore gets a connection per interval, and can save up the intervals of this period.
const DIAL_INTERVAL: Duration = Duration::from_millis(5);
const DIAL_BURST: Duration = Duration::from_millis(500);
const DIAL_PAUSE_MS_MAX: u64 = 400;

/// Returns `env` with a network whose outgoing connections are counted in `descriptors`.
pub(super) fn counted(env: &Env, descriptors: ClientDescriptors) -> Env {
    let net = CountedNet {
        env: env.clone(),
        dials: Mutex::default(),
        shared: descriptors,
        reserved: ClientDescriptors::new(RESERVED_MAX),
    };

    Env {
        net: Arc::new(net),
        ..env.clone()
    }
}

/// For each address that was dialed recently, the time up to which its intervals are used.
#[derive(Default)]
struct Dials(BTreeMap<String, Duration>);

impl Dials {
    fn has_room(&self, addr: &str, now: Duration) -> bool {
        self.0
            .get(addr)
            .is_none_or(|until| *until < now + DIAL_BURST)
    }

    fn count(&mut self, addr: &str, now: Duration) {
        self.0.retain(|_, until| *until > now);
        *self.0.entry(addr.to_owned()).or_insert(now) += DIAL_INTERVAL;
    }
}

struct CountedNet {
    env: Env,
    dials: Mutex<Dials>,
    shared: ClientDescriptors,
    reserved: ClientDescriptors,
}

impl Net for CountedNet {
    /// A client calls this before its handshake's timeout starts. It may stop polling, so waiting reserves nothing.
    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let has_room = || self.dials.lock().has_room(addr, self.env.clock.now());
            while !has_room() {
                let pause = Duration::from_millis(self.env.rng.below(DIAL_PAUSE_MS_MAX));
                tokio::time::sleep(pause).await;
            }

            self.env.net.resolve(addr).await
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let shared = self.shared.take(ClientPriority::Application);
            let Some(permit) = shared.or_else(|| self.reserved.take(ClientPriority::Local)) else {
                let reason = "the console's node has reached its limit of open files";
                return Err(io::Error::other(reason));
            };

            self.dials.lock().count(addr, self.env.clock.now());
            let Connection { stream, peer_addr } = self.env.net.connect(addr).await?;
            let stream = Box::new(CountedStream {
                stream,
                _permit: permit,
            });
            Ok(Connection { stream, peer_addr })
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.env.net.listen(addr)
    }

    fn tls(&self, port: Port) -> Option<Arc<dyn Tls>> {
        self.env.net.tls(port)
    }
}

struct CountedStream {
    stream: Stream,
    _permit: DescriptorPermit,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_gets_a_burst_and_then_a_steady_rate() {
        let mut dials = Dials::default();
        let mut admitted = |addr: &str, now: Duration| {
            let mut count = 0;
            while dials.has_room(addr, now) {
                dials.count(addr, now);
                count += 1;
            }
            count
        };

        assert_eq!(admitted("one", Duration::ZERO), 100);
        assert_eq!(admitted("two", Duration::ZERO), 100);
        assert_eq!(admitted("one", 3 * DIAL_INTERVAL), 3);
        assert_eq!(admitted("one", 1000 * DIAL_BURST), 100);
        assert_eq!(dials.0.len(), 1);
    }

    #[tokio::test]
    async fn connections_take_the_shared_descriptors_and_then_only_the_reserve() {
        let descriptors = ClientDescriptors::new(3);
        let env = counted(&Env::real().unwrap(), descriptors.clone());
        let listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().to_string();

        let mut open = Vec::new();
        for _ in 0..3 + RESERVED_MAX {
            open.push(env.net.connect(&addr).await.unwrap());
        }
        assert_eq!(descriptors.used(), 3);
        assert!(env.net.connect(&addr).await.is_err());

        drop(open);
        assert_eq!(descriptors.used(), 0);
    }
}
