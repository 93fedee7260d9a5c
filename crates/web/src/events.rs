//! Events for a browser's `EventSource`.

use std::convert::Infallible;
use std::fmt;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::answer::Body;

/// An event stream is idle for at most this long, because the server sends comment lines to keep the connection alive.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The `Cache-Control` of a stream. Without `no-transform`, a compressing proxy holds the events back.
pub(crate) const CACHE_POLICY: &str = "no-store, no-transform";
/// How soon a browser connects again, milliseconds.
const RETRY: &[u8] = b"retry: 1000\n\n";
const COMMENT: &[u8] = b":\n\n";
/// The initial capacity of an encoded event.
const EVENT_BYTES: usize = 512;

/// An encoded event. Clones share the bytes, so it is cheap to send to many browsers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event(Bytes);

impl Event {
    /// An event called `name` with any text.
    #[must_use]
    pub fn new(name: &'static str, data: &str) -> Self {
        Self::with_lines(&format!("event: {name}\n"), data)
    }

    /// An event with an id, which a reconnecting browser sends back as `Last-Event-ID`.
    #[must_use]
    pub fn with_id(name: &'static str, id: &str, data: &str) -> Self {
        let id = id.replace(['\n', '\r', '\0'], "");
        Self::with_lines(&format!("event: {name}\nid: {id}\n"), data)
    }

    /// This event with an id, as in [`with_id`](Self::with_id).
    #[must_use]
    pub fn identified(self, id: &str) -> Self {
        let line = format!("id: {}\n", id.replace(['\n', '\r', '\0'], ""));
        Self([line.as_bytes(), &self.0].concat().into())
    }

    /// An event with `value` as JSON, or with `null` if it cannot be serialized.
    #[must_use]
    pub fn json(name: &'static str, value: &impl Serialize) -> Self {
        let mut bytes = Vec::with_capacity(EVENT_BYTES);
        for part in ["event: ", name, "\ndata: "] {
            bytes.extend_from_slice(part.as_bytes());
        }
        // Compact JSON has no line breaks, so it is a single line of data.
        if serde_json::to_writer(&mut bytes, value).is_err() {
            return Self::new(name, "null");
        }
        bytes.extend_from_slice(b"\n\n");
        Self(bytes.into())
    }

    /// Sets how long a browser waits before it connects again.
    #[must_use]
    pub fn retry(delay: Duration) -> Self {
        Self(format!("retry: {}\n\n", delay.as_millis()).into())
    }

    /// The event as it is sent.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn with_lines(head: &str, data: &str) -> Self {
        let mut text = head.to_owned();
        for line in data.replace("\r\n", "\n").split(['\n', '\r']) {
            text.push_str("data: ");
            text.push_str(line);
            text.push('\n');
        }
        text.push('\n');
        Self(text.into())
    }
}

/// Events that a connection polls for only when it can take another one.
pub struct EventStream(pub(crate) BoxStream<'static, Event>);

impl EventStream {
    /// Wraps a stream, which is dropped when its connection closes.
    #[must_use]
    pub fn new(events: impl Stream<Item = Event> + Send + 'static) -> Self {
        Self(events.boxed())
    }

    /// A stream that ends at once, because the server has reached its limit of the things that `limit` names.
    #[must_use]
    pub fn refused(limit: &str) -> Self {
        let reason = format!("the server has reached its limit of {limit}; try again later");
        let end = serde_json::json!({ "code": "busy", "reason": reason });
        Self::new(stream::iter([Event::json("end", &end)]))
    }
}

impl From<mpsc::Receiver<Event>> for EventStream {
    fn from(mut events: mpsc::Receiver<Event>) -> Self {
        Self::new(stream::poll_fn(move |context| events.poll_recv(context)))
    }
}

impl fmt::Debug for EventStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventStream").finish_non_exhaustive()
    }
}

/// Streams the events as they arrive, with keep-alive comments in between.
pub(crate) fn body(EventStream(mut events): EventStream) -> Body {
    // A timer per event would cost more than the event, so one timer looks for a period in which nothing was sent.
    let period = || tokio::time::sleep(SILENCE_MAX / 2);
    let (mut timer, mut has_sent) = (Box::pin(period()), true);
    let events = stream::poll_fn(move |context| {
        if let Poll::Ready(event) = events.poll_next_unpin(context) {
            has_sent = true;
            return Poll::Ready(event.map(|Event(bytes)| bytes));
        }
        loop {
            ready!(timer.as_mut().poll(context));
            timer.set(period());
            if !has_sent {
                has_sent = true;
                return Poll::Ready(Some(Bytes::from_static(COMMENT)));
            }
            has_sent = false;
        }
    });
    let first = stream::iter([Bytes::from_static(RETRY)]);
    let frames = first.chain(events);
    StreamBody::new(frames.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)))).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(event: &Event) -> &str {
        std::str::from_utf8(&event.0).unwrap()
    }

    #[test]
    fn data_stays_one_event_whatever_it_holds() {
        let event = Event::new("moved", "a\nevent: forged\r\n\rdata: b");
        assert_eq!(
            text(&event),
            "event: moved\ndata: a\ndata: event: forged\ndata: \ndata: data: b\n\n"
        );
        assert_eq!(
            text(&Event::json("moved", &"a\r\nb")),
            "event: moved\ndata: \"a\\r\\nb\"\n\n"
        );
        let event = Event::with_id("record", "3\n/7", "{}");
        assert_eq!(text(&event), "event: record\nid: 3/7\ndata: {}\n\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_stream_says_that_it_is_there_and_ends_with_its_sender() {
        let (sender, events) = mpsc::channel(1);
        let mut body = body(events.into());
        let mut next = async || {
            let frame = body.frame().await?.unwrap();
            Some(frame.into_data().unwrap())
        };
        assert_eq!(next().await.unwrap(), RETRY);
        assert_eq!(next().await.unwrap(), COMMENT);
        tokio::time::sleep(SILENCE_MAX / 3).await;
        sender.send(Event::new("moved", "1")).await.unwrap();
        assert_eq!(next().await.unwrap(), "event: moved\ndata: 1\n\n");
        let sent_at = tokio::time::Instant::now();
        assert_eq!(next().await.unwrap(), COMMENT);
        assert!((SILENCE_MAX / 2..=SILENCE_MAX).contains(&sent_at.elapsed()));
        drop(sender);
        assert_eq!(next().await, None);
    }
}
