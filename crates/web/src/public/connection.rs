//! Serves one connection: its handshake, and then one request at a time.
//!
//! Invariants:
//! - Every wait for the client has a time limit or belongs to a stream, and is charged to the ledger.
//! - The connection stays open only if its last request was read to its end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{AcceptedConnection, Connection, Port, Stream};
use futures::{FutureExt as _, StreamExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::ledger::Slot;
use super::parser::{PARSER_BYTES, Parser};
use super::response::{Envelope, Fault};
use super::socket::{Metered, Socket};
use super::{PublicHandler, Reply, Site};
use crate::timed_writes::TimedWrites;
use crate::{EventStream, Peer, Request, StatusCode};

/// The time for the handshake, and again for the first byte after it. A client that misses it costs a second handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Proxies close their idle connections earlier, so no request meets a connection that is just being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long, and how much, a closing connection still reads.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
const LINGER_BYTES_MAX: usize = 16 << 20;
/// The memory of a handshake, beyond that of an established connection.
const HANDSHAKE_BYTES: usize = 4 << 10;
/// The memory of an incomplete TLS record.
const TLS_RECORD_BYTES: usize = 18 << 10;
/// Events that are ready together are sent together, up to this size.
const CHUNK_BYTES: usize = 8 << 10;

struct Session<H> {
    site: Arc<Site<H>>,
    slot: Slot,
    socket: Socket,
    peer: Peer,
}

enum Arrival<A> {
    Admitted { admitted: A, body: Vec<u8> },
    Answered(Reply),
}

/// Errors are not reported, because they affect only this client.
pub(super) async fn serve<H: PublicHandler>(
    connection: Connection,
    slot: Slot,
    site: Arc<Site<H>>,
) {
    let metered = Metered {
        stream: connection.stream,
        received_bytes: Arc::clone(&slot.received_bytes),
    };
    let stream: Stream = Box::new(TimedWrites::new(Box::new(metered)));

    let tls = site.env.net.tls(Port::Http);
    let accepted = match &tls {
        None => AcceptedConnection::Ready(stream.into()),
        Some(tls) => {
            let handshake = Box::pin(within(
                &slot,
                HANDSHAKE_BYTES,
                CONNECT_TIMEOUT,
                tls.accept(stream),
            ));
            match handshake.await {
                Ok(Ok(accepted)) => accepted,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "the TLS handshake with an HTTP client failed");
                    return;
                }
                Err(fault) => return site.handler.note_refusal(fault.code()),
            }
        }
    };
    slot.note_buffers_freed();

    let lacks_tls = matches!(accepted, AcceptedConnection::Plain(_));
    let socket = Socket::new(match accepted {
        AcceptedConnection::Ready(secured) => secured.stream,
        AcceptedConnection::Plain(stream) => stream,
    });
    let peer = Peer {
        address: connection.peer_addr.ip(),
        is_encrypted: tls.is_some(),
        user: None,
    };
    let mut session = Session {
        site,
        slot,
        socket,
        peer,
    };

    if lacks_tls {
        Box::pin(session.refuse(Fault::Plaintext)).await;
    } else {
        session.serve_requests().await;
    }
    Box::pin(session.close()).await;
}

/// Runs a step that waits for the client, until its time limit or the connection's eviction.
async fn within<F: Future>(
    slot: &Slot,
    held_bytes: usize,
    limit: Duration,
    step: F,
) -> Result<F::Output, Fault> {
    let outcome = slot.wait(held_bytes, timeout(limit, step)).await?;
    outcome.map_err(|_| Fault::Slow { limit })
}

// Large futures are boxed here, so that an idle connection does not hold their memory.
impl<H: PublicHandler> Session<H> {
    async fn serve_requests(&mut self) {
        let mut is_new = true;
        loop {
            let limit = if is_new {
                CONNECT_TIMEOUT
            } else {
                IDLE_TIMEOUT
            };
            let arrived = within(&self.slot, 0, limit, self.socket.fill()).await;
            match arrived {
                Ok(true) => is_new = false,
                Err(fault) if is_new => return Box::pin(self.refuse(fault)).await,
                Ok(false) | Err(_) => return,
            }

            if !Box::pin(self.exchange()).await {
                return;
            }

            // Pipelined requests would otherwise never leave the thread to other connections.
            if !self.socket.unread.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Serves one request, and returns whether another may follow.
    async fn exchange(&mut self) -> bool {
        let mut envelope = Envelope::of_unreadable();
        let arrival = Box::pin(self.receive(&mut envelope)).await;
        self.slot.note_buffers_freed();

        let reply = match arrival {
            Ok(Arrival::Admitted { admitted, body }) => {
                self.site.handler.answer(admitted, body).await
            }
            Ok(Arrival::Answered(reply)) => reply,
            Err(fault) => {
                self.site.handler.note_refusal(fault.code());
                envelope.keeps_alive = false;
                Reply::Document(fault.document())
            }
        };

        let document = match reply {
            Reply::Document(document) => document,
            Reply::Events(events) => {
                envelope.keeps_alive = false;
                self.stream(&envelope, events).await;
                return false;
            }
        };

        let is_refusal = matches!(
            document.status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS
        );
        envelope.keeps_alive &= !self.site.ledger.is_stopping();
        let response = envelope.document(document, self.site.env.clock.wall_ms());
        if !self.send(response).await || !envelope.keeps_alive {
            return false;
        }
        self.slot.mark_idle();

        let pause = self.site.limits.refusal_pause;
        if is_refusal && !pause.is_zero() {
            let held_bytes = self.socket.unread.len();
            let waited = self.slot.wait(held_bytes, tokio::time::sleep(pause)).await;
            return waited.is_ok();
        }
        true
    }

    /// Reads a request's head, and waits for its body only if the handler admits the request.
    async fn receive(&mut self, envelope: &mut Envelope) -> Result<Arrival<H::Admitted>, Fault> {
        let handler = &self.site.handler;
        let mut parser = Parser::new(&mut self.socket);

        let request = within(&self.slot, PARSER_BYTES, HEAD_TIMEOUT, parser.head()).await??;
        let (head, body) = request.into_parts();
        let head = match Request::new(head, self.peer.clone()) {
            Ok(head) => head,
            Err(refusal) => return Ok(Arrival::Answered(Reply::Document(refusal))),
        };
        *envelope = Envelope::of(head.head(), handler.response_headers(&head));

        // A path of many slashes decodes to as many strings.
        let head_bytes = PARSER_BYTES + head.path().len() * 2 * size_of::<String>();
        let admission = self.slot.wait(head_bytes, handler.admit(&head)).await?;
        drop(head);

        let reading = Box::pin(parser.body(body, self.site.limits.body_bytes_max));
        match admission {
            Ok(admitted) => {
                self.slot.mark_admitted();
                let body = within(&self.slot, PARSER_BYTES, BODY_TIMEOUT, reading).await??;
                Ok(Arrival::Admitted { admitted, body })
            }
            Err(reply) => {
                // A body that has already arrived is discarded, which saves the client a new handshake.
                envelope.keeps_alive &= matches!(reading.now_or_never(), Some(Ok(_)));
                Ok(Arrival::Answered(reply))
            }
        }
    }

    /// Sends events until they end, the client disconnects, or the connection is evicted.
    async fn stream(&mut self, envelope: &Envelope, events: EventStream) {
        let mut events = events.0.fuse();
        let mut bytes = envelope.stream_head(self.site.env.clock.wall_ms());

        while self.send(bytes).await {
            let next = async {
                tokio::select! {
                    biased;
                    event = events.next() => event,
                    // The client has nothing more to say, except that it has gone.
                    _ = self.socket.fill() => None,
                }
            };
            let Ok(Some(first)) = self.slot.wait(0, next).await else {
                self.send(envelope.chunk(Vec::new())).await;
                return;
            };

            let mut data = first.as_bytes().to_vec();
            while data.len() < CHUNK_BYTES
                && let Some(Some(event)) = events.next().now_or_never()
            {
                data.extend_from_slice(event.as_bytes());
            }
            bytes = envelope.chunk(data);
        }
    }

    /// Returns whether everything was sent.
    async fn send(&mut self, bytes: Vec<u8>) -> bool {
        // TLS holds an encrypted copy.
        let held_bytes = 2 * bytes.len() + self.socket.unread.len();
        let sent = self.slot.wait(held_bytes, self.socket.send(&bytes)).await;
        matches!(sent, Ok(Ok(())))
    }

    async fn refuse(&mut self, fault: Fault) {
        self.site.handler.note_refusal(fault.code());

        let now_ms = self.site.env.clock.wall_ms();
        self.send(Envelope::of_unreadable().document(fault.document(), now_ms))
            .await;
    }

    /// Closing with unread bytes resets the connection, and a client that is still sending would lose the response.
    async fn close(&mut self) {
        self.slot.mark_idle();

        let lingering = async {
            let mut discarded_bytes = 0;
            if self.socket.stream.shutdown().await.is_err() {
                return;
            }

            while discarded_bytes < LINGER_BYTES_MAX && self.socket.fill().await {
                discarded_bytes += self.socket.unread.len();
                self.socket.unread = Bytes::new();
                self.slot.note_buffers_freed();
            }
        };
        let _is_closed = within(&self.slot, TLS_RECORD_BYTES, LINGER_TIMEOUT, lingering).await;
    }
}
