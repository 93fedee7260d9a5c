//! A TCP network in which each direction between two nodes can be cut, as if packets were lost.
//!
//! `floe_env`'s chaos network cannot do this: it stalls both directions of the connections that one
//! node dialed. Here too only dialed connections are wrapped, but their reads and writes stall
//! separately.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use floe_env::{Connection, Listener, Net, Stream};
use floe_model::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LARGE_BYTES: usize = 16 << 10;

/// Which directions are cut. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Cuts {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    cut: BTreeSet<(NodeId, NodeId)>,
    without_large_writes: BTreeSet<NodeId>,
    corrupting: BTreeSet<(NodeId, NodeId)>,
    nodes_by_addr: BTreeMap<String, NodeId>,
}

impl Cuts {
    /// Stalls what `from` sends to `to`.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.state.lock().unwrap().cut.insert((from, to));
    }

    pub(crate) fn cut_both(&self, a: NodeId, b: NodeId) {
        self.cut(a, b);
        self.cut(b, a);
    }

    /// Stalls each connection of `from` at its first large write, as a wrong MTU does. Liveness messages and votes pass.
    pub(crate) fn stall_large_writes(&self, from: NodeId) {
        self.state.lock().unwrap().without_large_writes.insert(from);
    }

    /// Flips one bit in the next large write of `from` to `to`.
    pub(crate) fn corrupt_next_large_write(&self, from: NodeId, to: NodeId) {
        self.state.lock().unwrap().corrupting.insert((from, to));
    }

    pub(crate) fn heal(&self) {
        self.state.lock().unwrap().cut.clear();
    }

    pub(crate) fn register(&self, node: NodeId, addr: String) {
        self.state.lock().unwrap().nodes_by_addr.insert(addr, node);
    }

    pub(crate) fn net(&self, me: NodeId, inner: Arc<dyn Net>) -> Arc<dyn Net> {
        let cuts = self.clone();
        Arc::new(CutNet { me, cuts, inner })
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.state.lock().unwrap().cut.contains(&(from, to))
    }
}

struct CutNet {
    me: NodeId,
    cuts: Cuts,
    inner: Arc<dyn Net>,
}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

impl Net for CutNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let peer = self
                .cuts
                .state
                .lock()
                .unwrap()
                .nodes_by_addr
                .get(addr)
                .copied();
            let Some(peer) = peer else {
                return self.inner.connect(addr).await;
            };
            while self.cuts.is_cut(self.me, peer) || self.cuts.is_cut(peer, self.me) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let connection = self.inner.connect(addr).await?;
            let stream = CutStream {
                inner: connection.stream,
                cuts: self.cuts.clone(),
                me: self.me,
                peer,
                reading: None,
                writing: None,
            };
            Ok(Connection {
                stream: Box::new(stream),
                peer_addr: connection.peer_addr,
            })
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(addr)
    }
}

struct CutStream {
    inner: Stream,
    cuts: Cuts,
    me: NodeId,
    peer: NodeId,
    reading: Option<Pin<Box<Sleep>>>,
    writing: Option<Pin<Box<Sleep>>>,
}

fn wait_for_heal(
    cuts: &Cuts,
    from: NodeId,
    to: NodeId,
    pause: &mut Option<Pin<Box<Sleep>>>,
    context: &mut Context<'_>,
) -> Poll<()> {
    while cuts.is_cut(from, to) {
        let sleep = pause.get_or_insert_with(|| Box::pin(tokio::time::sleep(POLL_INTERVAL)));
        ready!(sleep.as_mut().poll(context));
        *pause = None;
    }
    Poll::Ready(())
}

impl AsyncRead for CutStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(wait_for_heal(
            &this.cuts,
            this.peer,
            this.me,
            &mut this.reading,
            context
        ));
        Pin::new(&mut this.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for CutStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if bytes.len() >= LARGE_BYTES
            && this
                .cuts
                .state
                .lock()
                .unwrap()
                .without_large_writes
                .contains(&this.me)
        {
            return Poll::Pending;
        }
        ready!(wait_for_heal(
            &this.cuts,
            this.me,
            this.peer,
            &mut this.writing,
            context
        ));

        let direction = (this.me, this.peer);
        if bytes.len() >= LARGE_BYTES
            && this
                .cuts
                .state
                .lock()
                .unwrap()
                .corrupting
                .remove(&direction)
        {
            let mut altered = bytes.to_vec();
            altered[LARGE_BYTES / 2] ^= 1;
            return Pin::new(&mut this.inner).poll_write(context, &altered);
        }

        Pin::new(&mut this.inner).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(context)
    }
}
