//! A TCP stream that a fault can reset, delay, hold or corrupt.
//!
//! Turmoil never retransmits what a cut link has dropped. Such a stream stays silent until it times out, as it does
//! behind a firewall that has forgotten the connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use floe_env::{Gate, TCP_USER_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use turmoil::net::TcpStream;

use super::{DialAttempt, Route};

/// Wraps a stream. After a reset every call fails, and while the process is paused no call returns.
pub struct BreakableStream {
    stream: TcpStream,
    reset: CancellationToken,
    /// Wakes a waiting reader when the connection is reset.
    waiting: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Where written bytes go.
    route: Route,
    /// The delay of the next write, which also holds up all later writes.
    late: Option<Pin<Box<Sleep>>>,
    /// Runs from the first write that a cut has dropped.
    user_timeout: Option<Pin<Box<Sleep>>>,
    gate: Gate,
    /// While it is shut, nothing arrives from the other end, not even the end of the connection.
    delivery: Gate,
    /// Keeps the connection counted as open while the stream exists.
    _dialled: Option<DialAttempt>,
}

impl BreakableStream {
    /// `reset` is cancelled when the stream breaks.
    pub fn new(
        stream: TcpStream,
        reset: CancellationToken,
        route: Route,
        gate: Gate,
        dialled: Option<DialAttempt>,
    ) -> Self {
        let waiting = Box::pin(reset.clone().cancelled_owned());
        let delivery = route.links.delivery_from(&route.to);
        Self {
            stream,
            reset,
            waiting,
            route,
            late: None,
            user_timeout: None,
            gate,
            delivery,
            _dialled: dialled,
        }
    }

    fn poll_usable(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.gate.poll_pass(context));
        Poll::Ready(if self.reset.is_cancelled() {
            Err(io::ErrorKind::ConnectionReset.into())
        } else {
            Ok(())
        })
    }

    /// Fails once dropped bytes have been unacknowledged for too long, and wakes the task at that time.
    fn check_user_timeout(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let timer = self.user_timeout.as_mut();
        if timer.is_some_and(|timer| timer.as_mut().poll(context).is_ready()) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn poll_punctual(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.late.is_none() {
            let delay = self.route.delay();
            self.late = delay.map(|delay| Box::pin(tokio::time::sleep(delay)));
        }
        if let Some(late) = &mut self.late {
            ready!(late.as_mut().poll(context));
            self.late = None;
        }
        Poll::Ready(())
    }
}

impl AsyncRead for BreakableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.gate.poll_pass(context));
        if self.waiting.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.check_user_timeout(context)?;
        ready!(self.delivery.poll_pass(context));

        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for BreakableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_usable(context))?;
        ready!(self.poll_punctual(context));

        if self.user_timeout.is_none() && self.route.is_cut() {
            self.user_timeout = Some(Box::pin(tokio::time::sleep(TCP_USER_TIMEOUT)));
        }
        self.check_user_timeout(context)?;

        let corrupted = self.route.corrupted(bytes);
        let sent = corrupted.as_deref().unwrap_or(bytes);
        match Pin::new(&mut self.stream).poll_write(context, sent) {
            Poll::Ready(Err(_)) if self.delivery.is_shut() => Poll::Ready(Ok(bytes.len())),
            written => written,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_usable(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_usable(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use floe_env::{Net, Rng};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::Instant;

    use super::*;
    use crate::net::{Links, SimNet};

    #[test]
    fn a_write_that_a_short_cut_drops_ends_the_connection_at_the_user_timeout() {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(2 * TCP_USER_TIMEOUT)
            .build();

        sim.host("server", || async {
            let listener = turmoil::net::TcpListener::bind("0.0.0.0:1").await?;
            let _connection = listener.accept().await?;
            std::future::pending().await
        });

        sim.client("client", async {
            let links = Links::default();
            let net = SimNet::new("client", links.clone(), Rng::from_seed(1), Gate::default());
            let mut stream = net.connect("server:1").await?.stream;

            let cut_at = Instant::now();
            links.cut("client", "server");
            stream.write_all(b"request").await?;
            links.mend("client", "server");

            let error = stream.read_u8().await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(cut_at.elapsed() >= TCP_USER_TIMEOUT);
            Ok(())
        });

        sim.run().unwrap();
    }
}
