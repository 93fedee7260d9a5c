//! The limits on memory, time and connections that the gateway enforces on every client.

use std::pin::pin;
use std::time::Duration;

use floe_broker::NodeConfig;
use futures::future::poll_immediate;
use tokio::time::error::Elapsed;

/// An element of a request takes up to about 500 bytes while it is handled, so the widest request fits a quarter of the bound.
const BOUND_BYTES_PER_ELEMENT: u64 = 2 << 10;

/// Like Tokio's `timeout`, but creates a timer only if `operation` has to wait, which most socket operations do not.
pub(crate) async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut operation = pin!(operation);
    if let Some(output) = poll_immediate(operation.as_mut()).await {
        return Ok(output);
    }
    Box::pin(tokio::time::timeout(limit, operation)).await
}

/// Bounds of one gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayLimits {
    /// The maximum number of open connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// How long a client may take to authenticate when the cluster requires authentication.
    pub login_limit: Duration,
    /// The maximum frame size, in bytes, for a client that is required to authenticate and has not done so yet.
    pub login_frame_bytes_max: usize,
    /// The maximum size of a request frame, in bytes. The default is the same as Kafka's.
    pub frame_bytes_max: usize,
    /// The maximum size of a connection's first frame, in bytes. A record batch of the default size must fit,
    /// because some producers send a Produce request without sending `ApiVersions` first.
    pub first_frame_bytes_max: usize,
    /// The maximum number of unanswered requests per connection.
    pub pipeline_max: usize,
    /// The memory budget, in bytes, for requests in progress that are no larger than `first_frame_bytes_max`.
    /// All connections share this budget.
    pub in_progress_bytes_max: usize,
    /// The separate memory budget, in bytes, for requests larger than `first_frame_bytes_max`. A request that exceeds
    /// this budget takes all of it.
    pub large_in_progress_bytes_max: usize,
    /// The separate memory budget, in bytes, for small requests other than Produce.
    pub small_in_progress_bytes_max: usize,
    /// The maximum number of array elements in one request, and in the wide requests that are handled at the same time.
    /// Fetches have as many of their own, and membership requests a quarter.
    pub elements_max: usize,
    /// How long a new connection may take for its first request.
    pub first_request_limit: Duration,
    /// How long a connection without pending requests may stay idle. The default is the same as
    /// Kafka's.
    pub idle_limit: Duration,
    /// The interval over which the minimum sending rate `bytes_per_second_min` is enforced. A client is also
    /// disconnected if it reads no byte of a pending response for this long.
    pub stall_limit: Duration,
    /// How long a client may take to read a response while other responses wait for the memory that it holds.
    pub taking_limit: Duration,
    /// How long a large response without records may wait for memory before its connection is closed.
    pub response_wait_limit: Duration,
    /// The minimum rate at which a client must send a frame.
    pub bytes_per_second_min: usize,
    /// How long pending requests may continue after the client disconnects or the node starts to
    /// shut down.
    pub drain_limit: Duration,
}

impl GatewayLimits {
    /// The default limits, fitted to the bound on the node's total memory.
    #[must_use]
    pub fn for_node(config: &NodeConfig) -> Self {
        let (defaults, bound) = (Self::default(), config.memory);
        // Under a memory bound, the three request budgets take a sixteenth, a sixteenth and a thirty-second of it (ADR
        // 58).
        let in_progress_bytes = bound.share_bytes(16, defaults.in_progress_bytes_max);
        let grown_bytes = defaults.in_progress_bytes_max * bound.in_flight_growth();
        Self {
            connections_max: config.client_connections_max,
            large_in_progress_bytes_max: bound
                .share_bytes(16, defaults.large_in_progress_bytes_max),
            // Produce requests need both budgets, so this one follows a higher `limits.produce_memory`.
            in_progress_bytes_max: config
                .produce_bytes_max
                .clamp(in_progress_bytes, grown_bytes),
            small_in_progress_bytes_max: bound
                .share_bytes(32, defaults.small_in_progress_bytes_max),
            elements_max: bound.share_bytes(BOUND_BYTES_PER_ELEMENT, defaults.elements_max),
            ..defaults
        }
    }
}

impl Default for GatewayLimits {
    fn default() -> Self {
        Self {
            // A node replaces this with the limit that it derives from its resources (ADR 74).
            connections_max: 4096,
            // These two bound what an unauthenticated client can hold. A SASL exchange needs far less.
            login_limit: Duration::from_secs(10),
            login_frame_bytes_max: 64 << 10,
            frame_bytes_max: 100 << 20,
            first_frame_bytes_max: 2 << 20,
            // Far more than the five requests that an idempotent producer keeps in flight.
            pipeline_max: 64,
            // The default of `limits.produce_memory`, because a Produce request needs both budgets.
            in_progress_bytes_max: 64 << 20,
            // One frame of the largest size.
            large_in_progress_bytes_max: 100 << 20,
            small_in_progress_bytes_max: 64 << 20,
            elements_max: 1 << 21,
            // Kafka's clients give up on a request after 30 seconds by default.
            first_request_limit: Duration::from_secs(30),
            idle_limit: Duration::from_secs(600),
            stall_limit: Duration::from_secs(30),
            // These two apply only while memory is short and other clients wait, so they are much shorter.
            taking_limit: Duration::from_secs(2),
            response_wait_limit: Duration::from_secs(5),
            bytes_per_second_min: 64 << 10,
            // Enough for a commit in progress, without delaying a restart for long.
            drain_limit: Duration::from_secs(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::*;

    #[test]
    fn only_a_memory_bound_lowers_the_request_budgets() {
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        assert_eq!(GatewayLimits::for_node(&config), GatewayLimits::default());
        config.bound_memory(512 << 20);
        let limits = GatewayLimits::for_node(&config);
        assert_eq!(limits.frame_bytes_max, 100 << 20);
        assert_eq!(limits.large_in_progress_bytes_max, 32 << 20);
        assert_eq!(limits.in_progress_bytes_max, 32 << 20);
        assert_eq!(limits.small_in_progress_bytes_max, 16 << 20);
        assert_eq!(limits.elements_max, 1 << 18);
        config.produce_bytes_max = 48 << 20;
        let limits = GatewayLimits::for_node(&config);
        assert_eq!(limits.in_progress_bytes_max, 48 << 20);
    }

    #[test]
    fn kafka_producers_can_use_the_produce_memory_of_a_large_node() {
        let mut config = NodeConfig::single(NodeId(1), "data".into());
        config.bound_memory(16 << 30);
        let limits = GatewayLimits::for_node(&config);
        assert_eq!(limits.in_progress_bytes_max, 128 << 20);

        config.produce_bytes_max = 64 << 20;
        assert_eq!(GatewayLimits::for_node(&config), GatewayLimits::default());
    }
}
