//! Reads one request from a socket with Hyper, and then frees Hyper's buffers.
//!
//! Invariants:
//! - Hyper never gets a response, so it never starts on a second request.
//! - Of Hyper's own output, only `100 Continue` reaches the client. Its error responses would give no reason.

use std::convert::Infallible;
use std::future::Pending;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::response::Fault;
use super::socket::Socket;

/// The size limit of the request line and the headers.
pub(super) const HEAD_BYTES_MAX: usize = 16 << 10;
/// The memory of a parser that has received little.
pub(super) const PARSER_BYTES: usize = 24 << 10;

pub(super) struct Parser<'a> {
    connection: http1::Connection<TokioIo<ParserIo<'a>>, Catcher>,
    caught: Arc<Caught>,
}

#[derive(Default)]
struct Caught {
    request: Mutex<Option<Request<Incoming>>>,
    has_head: AtomicBool,
}

impl Caught {
    fn request(&self) -> MutexGuard<'_, Option<Request<Incoming>>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A service that hands its request over, and never responds.
struct Catcher {
    caught: Arc<Caught>,
}

impl Service<Request<Incoming>> for Catcher {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Pending<Result<Response<String>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        *self.caught.request() = Some(request);
        self.caught.has_head.store(true, Ordering::Relaxed);
        std::future::pending()
    }
}

impl<'a> Parser<'a> {
    pub(super) fn new(socket: &'a mut Socket) -> Self {
        let caught = Arc::new(Caught::default());
        let io = ParserIo {
            socket,
            caught: Arc::clone(&caught),
        };
        let catcher = Catcher {
            caught: Arc::clone(&caught),
        };

        // With `half_close`, Hyper does not read beyond the request to look for the end of the stream.
        let connection = http1::Builder::new()
            .half_close(true)
            .header_read_timeout(None)
            .max_buf_size(HEAD_BYTES_MAX)
            .max_header_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(io), catcher);
        Self { connection, caught }
    }

    /// Lets Hyper read. It finishes only if the request is invalid or incomplete.
    fn drive(&mut self, context: &mut Context<'_>) -> Result<(), Fault> {
        match self.connection.poll_without_shutdown(context) {
            Poll::Pending => Ok(()),
            Poll::Ready(Err(error)) if error.is_parse_too_large() => Err(Fault::LargeHead),
            Poll::Ready(_) => Err(Fault::Malformed),
        }
    }

    pub(super) async fn head(&mut self) -> Result<Request<Incoming>, Fault> {
        std::future::poll_fn(|context| {
            self.drive(context)?;

            match self.caught.request().take() {
                Some(request) => Poll::Ready(Ok(request)),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Reads the body, and leaves the bytes after it in the socket.
    pub(super) async fn body(
        mut self,
        mut body: Incoming,
        bytes_max: usize,
    ) -> Result<Vec<u8>, Fault> {
        let mut whole = Vec::new();
        loop {
            let known_bytes = body.size_hint().lower().saturating_add(whole.len() as u64);
            if known_bytes > bytes_max as u64 {
                return Err(Fault::LargeBody { bytes_max });
            }
            if body.is_end_stream() {
                break;
            }

            let next = std::future::poll_fn(|context| {
                if let Err(fault) = self.drive(context) {
                    return Poll::Ready(Some(Err(fault)));
                }
                Pin::new(&mut body)
                    .poll_frame(context)
                    .map_err(|_| Fault::Malformed)
            });
            let Some(frame) = next.await else {
                break;
            };

            if let Some(data) = frame?.data_ref() {
                whole.extend_from_slice(data);
            }
        }

        // Some clients end a body with a line break that its length does not include.
        let parts = self.connection.into_parts();
        let socket = parts.io.into_inner().socket;
        let rest = [&parts.read_buf[..], &socket.unread[..]].concat();
        socket.unread = Bytes::copy_from_slice(rest.strip_prefix(b"\r\n").unwrap_or(&rest));

        Ok(whole)
    }
}

struct ParserIo<'a> {
    socket: &'a mut Socket,
    caught: Arc<Caught>,
}

impl AsyncRead for ParserIo<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = &mut *self.socket;
        if socket.unread.is_empty() {
            return Pin::new(&mut socket.stream).poll_read(cx, buffer);
        }

        let count = socket.unread.len().min(buffer.remaining());
        buffer.put_slice(&socket.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ParserIo<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Before a valid head, Hyper can only be writing its own error response, which is discarded.
        if !self.caught.has_head.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(bytes.len()));
        }

        Pin::new(&mut self.socket.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
