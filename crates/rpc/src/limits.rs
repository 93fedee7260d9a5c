//! Timeouts and memory limits for each kind of connection.

use std::time::Duration;

use floe_model::limits::{CONTROL_FRAME_BYTES_MAX, FRAME_BYTES_MAX};
use floe_model::timeouts;

use crate::Channel;

/// The time limit for the whole handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = timeouts::HANDSHAKE;
/// The time limit for the TCP connect, without DNS lookup and handshake. It allows one SYN
/// retransmission.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The longest timeout that a server accepts for a request.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(120);
/// The size of one socket read, and the amount of unsent output at which encoding pauses.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// The number of calls that may await their replies on one connection. Votes wait for the disk and share a connection
/// with the beats, so a limit below the number of Raft groups would make a node with a slow disk appear unreachable.
pub(crate) const CALLS_IN_FLIGHT_MAX: usize = 16_384;

/// Limits of one accepted connection. At either limit the server stops reading, so TCP applies back
/// pressure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerLimits {
    /// Requests worked on at once.
    pub requests_in_flight: usize,
    /// The total frame size of the requests in progress. One request is always admitted.
    pub bytes_in_flight: usize,
    /// How long the peer may leave a reply unread while other connections wait for the memory that the reply
    /// occupies.
    pub taking_limit: Duration,
}

impl ServerLimits {
    /// The limits of a connection from another node.
    #[must_use]
    pub fn for_peers() -> Self {
        Self {
            requests_in_flight: CALLS_IN_FLIGHT_MAX,
            ..Self::default()
        }
    }
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            requests_in_flight: 256,
            bytes_in_flight: 32 << 20,
            taking_limit: Duration::from_secs(2),
        }
    }
}

/// Bounds of a link to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkLimits {
    /// The total size of the appends that are queued or in flight.
    pub append_bytes: usize,
    /// Time for an append call to be answered.
    pub append_timeout: Duration,
    /// Once this many append calls are in flight on a connection, another call is sent only if it is full, meaning that it has
    /// reached `call_bytes` or `call_appends`, or if the link's [`Pace`](crate::Pace) allows it.
    pub append_calls: usize,
    /// The most append calls in flight up to which a call that has reached its size limit is sent at once. This
    /// number times `call_bytes` is the amount of data that the link can have in flight.
    pub full_calls: usize,
    /// Appends in one call.
    pub call_appends: usize,
    /// The size limit of one RPC call that carries appends. Only a call with a single append may exceed the limit.
    pub call_bytes: usize,
    /// A data connection that has this many bytes queued or in flight is filled, and further Raft groups use another.
    pub connection_fill_bytes: usize,
    /// An extra data connection is closed after it has been idle for one to two times this long.
    pub extra_idle_after: Duration,
}

impl LinkLimits {
    /// The default of `append_timeout`. Followers derive their own timeouts from it.
    pub const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
    /// The factor by which `append_timeout` grows while the link is saturated or the peer's disk is very slow.
    pub const EXTENDED_TIMEOUT_FACTOR: u32 = 4;
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self {
            append_bytes: 64 << 20,
            append_timeout: Self::APPEND_TIMEOUT,
            append_calls: 2,
            full_calls: 24,
            call_appends: 512,
            call_bytes: 1 << 20,
            // This is one full call. Spreading less makes the calls, and the peer's journal writes, smaller.
            connection_fill_bytes: 1 << 20,
            // A handshake costs about a millisecond of CPU time, which is negligible at this interval.
            extra_idle_after: Duration::from_secs(10),
        }
    }
}

impl Channel {
    /// Largest frame on a connection of this kind.
    pub(crate) fn frame_bytes_max(self) -> usize {
        match self {
            Self::Data | Self::ExtraData(_) => FRAME_BYTES_MAX,
            Self::Control | Self::Bulk => CONTROL_FRAME_BYTES_MAX,
        }
    }
}
