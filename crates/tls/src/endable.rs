//! A stream that can be ended from outside the task that uses it.
//!
//! Invariants:
//! - After the token is cancelled, every read and write fails, and a waiting reader is woken.
//! - Dropping the stream cancels the token, so its holder can tell that the connection is gone.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use floe_env::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Returns a stream that fails with `reason` once `ended` is cancelled.
pub(crate) fn until_cancelled(
    stream: Stream,
    ended: CancellationToken,
    reason: &'static str,
) -> Stream {
    Box::new(Endable {
        stream,
        wakes_reader: Box::pin(ended.clone().cancelled_owned()),
        ended,
        reason,
    })
}

struct Endable {
    stream: Stream,
    ended: CancellationToken,
    wakes_reader: Pin<Box<WaitForCancellationFutureOwned>>,
    reason: &'static str,
}

impl Endable {
    fn open(&mut self) -> io::Result<Pin<&mut Stream>> {
        match self.ended.is_cancelled() {
            true => Err(self.error()),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }

    fn error(&self) -> io::Error {
        io::Error::new(io::ErrorKind::ConnectionAborted, self.reason)
    }
}

impl Drop for Endable {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl AsyncRead for Endable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.open()?.poll_read(context, buffer) {
            Poll::Pending => {
                let woken = self.wakes_reader.as_mut().poll(context);
                woken.map(|()| Err(self.error()))
            }
            ready => ready,
        }
    }
}

impl AsyncWrite for Endable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
