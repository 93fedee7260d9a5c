//! Events for a browser's `EventSource`.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::answer::Body;

/// When an event stream has been idle for this long, the server sends a comment line to keep the connection alive.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How soon a browser connects again, milliseconds.
const RETRY: &[u8] = b"retry: 1000\n\n";
const COMMENT: &[u8] = b":\n\n";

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

    /// An event with `value` as JSON, or with `null` if it cannot be serialized.
    #[must_use]
    pub fn json(name: &'static str, value: &impl Serialize) -> Self {
        let data = serde_json::to_string(value);
        Self::new(name, data.as_deref().unwrap_or("null"))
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

/// Streams the events as they arrive, with keep-alive comments in between.
pub(crate) fn body(events: mpsc::Receiver<Event>) -> Body {
    let events = stream::unfold(events, |mut events| async move {
        let next = tokio::time::timeout(SILENCE_MAX, events.recv()).await;
        let bytes = match next {
            Ok(Some(Event(bytes))) => bytes,
            Ok(None) => return None,
            Err(_) => Bytes::from_static(COMMENT),
        };
        Some((bytes, events))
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
        let event = Event::with_id("record", "3\n/7", "{}");
        assert_eq!(text(&event), "event: record\nid: 3/7\ndata: {}\n\n");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_stream_says_that_it_is_there_and_ends_with_its_sender() {
        let (sender, events) = mpsc::channel(1);
        let mut body = body(events);
        let mut next = async || {
            let frame = body.frame().await?.unwrap();
            Some(frame.into_data().unwrap())
        };
        assert_eq!(next().await.unwrap(), RETRY);
        assert_eq!(next().await.unwrap(), COMMENT);
        sender.send(Event::new("moved", "1")).await.unwrap();
        assert_eq!(next().await.unwrap(), "event: moved\ndata: 1\n\n");
        drop(sender);
        assert_eq!(next().await, None);
    }
}
