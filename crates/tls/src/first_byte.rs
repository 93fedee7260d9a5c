//! Peeks at the first byte of a stream, to detect whether the client uses TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use floe_env::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// A stream that first returns the byte that was peeked at, and then the remaining bytes.
pub(crate) struct FirstByte {
    byte: Option<u8>,
    stream: Stream,
}

impl FirstByte {
    /// Waits for the first byte, or for the peer to close the connection.
    pub(crate) async fn read(mut stream: Stream) -> io::Result<Self> {
        let mut byte = [0];
        let count = stream.read(&mut byte).await?;
        let byte = byte.first().copied().filter(|_| count > 0);
        Ok(Self { byte, stream })
    }

    /// Whether the first byte starts a TLS handshake. No valid Kafka, native or HTTP request starts
    /// with it.
    pub(crate) fn is_tls(&self) -> bool {
        self.byte == Some(0x16)
    }

    /// Whether the peer closed the connection without sending anything.
    pub(crate) fn is_empty(&self) -> bool {
        self.byte.is_none()
    }
}

impl AsyncRead for FirstByte {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(byte) = self.byte.take()
        {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for FirstByte {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
