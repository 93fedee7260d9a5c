//! The limits on memory, time and connections that the gateway enforces on every client.

use std::time::Duration;

/// Bounds of one gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayLimits {
    /// The maximum number of open connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// How long a client may take to authenticate when the cluster requires authentication.
    pub login_limit: Duration,
    /// The maximum frame size until such a client has authenticated, in bytes.
    pub login_frame_bytes_max: usize,
    /// The maximum size of a request frame, in bytes. The default is the same as Kafka's.
    pub frame_bytes_max: usize,
    /// The maximum size of a connection's first frame, in bytes. A batch of the default size must
    /// fit, because some producers send one without an ApiVersions request first.
    pub first_frame_bytes_max: usize,
    /// The maximum number of unanswered requests per connection.
    pub pipeline_max: usize,
    /// The memory budget for requests of up to `first_frame_bytes_max`, across all connections.
    /// Small requests without records have a second budget of this size. Larger requests share a
    /// third budget of `frame_bytes_max`.
    pub in_progress_bytes_max: usize,
    /// How long a new connection may take for its first request.
    pub first_request_limit: Duration,
    /// How long a connection without pending requests may stay idle. The default is the same as
    /// Kafka's.
    pub idle_limit: Duration,
    /// The interval over which `bytes_per_second_min` is enforced. It is also how long a client may
    /// go without reading any of a response.
    pub stall_limit: Duration,
    /// How long a client may take to read a response while other fetches wait for its memory.
    pub taking_limit: Duration,
    /// The minimum rate at which a client must send a frame.
    pub bytes_per_second_min: usize,
    /// How long pending requests may continue after the client disconnects or the node starts to
    /// shut down.
    pub drain_limit: Duration,
}

impl Default for GatewayLimits {
    fn default() -> Self {
        Self {
            connections_max: 4096,
            login_limit: Duration::from_secs(10),
            login_frame_bytes_max: 64 << 10,
            frame_bytes_max: 100 << 20,
            first_frame_bytes_max: 2 << 20,
            pipeline_max: 64,
            in_progress_bytes_max: 64 << 20,
            first_request_limit: Duration::from_secs(30),
            idle_limit: Duration::from_secs(600),
            stall_limit: Duration::from_secs(30),
            taking_limit: Duration::from_secs(2),
            bytes_per_second_min: 64 << 10,
            drain_limit: Duration::from_secs(2),
        }
    }
}
