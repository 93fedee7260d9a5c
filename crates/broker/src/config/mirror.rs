//! The settings of mirrors on one node.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::Sources;

use super::registries::SourceRegistries;

/// Where mirrors may copy from, and at what cost.
#[derive(Clone, Debug)]
pub struct MirrorConfig {
    /// The sources that the operator has configured. Without them, this node copies nothing.
    pub sources: Option<Arc<dyn Sources>>,
    /// The schema registries of those sources.
    pub registries: Option<Arc<dyn SourceRegistries>>,
    /// The memory limit for responses whose batches are not committed yet.
    pub bytes_max: usize,
    /// How often group offsets are copied. All other periodic work uses multiples of it. Only tests change it.
    pub interval: Duration,
}

impl Default for MirrorConfig {
    fn default() -> Self {
        Self {
            sources: None,
            registries: None,
            bytes_max: 64 << 20,
            interval: Duration::from_secs(5),
        }
    }
}
