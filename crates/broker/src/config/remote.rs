//! The settings of tiered storage.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Bucket;

/// Where a node uploads the records of tiered topics, and how.
#[derive(Clone, Debug)]
pub struct RemoteConfig {
    /// The bucket that all nodes share. `None` if tiered storage is not configured.
    pub bucket: Option<Arc<dyn Bucket>>,
    /// Whether topics that are created through this node are tiered unless they say otherwise.
    pub tiers_new_topics: bool,
    /// The longest time that a record waits for its upload.
    pub upload_interval: Duration,
    /// The time between two backups.
    pub backup_interval: Duration,
    /// How long backups are kept, and objects stay after they have become unneeded.
    pub delete_delay: Duration,
    /// The memory for objects that are being uploaded.
    pub upload_bytes_max: usize,
    /// The memory for downloaded blocks and footers.
    pub cache_bytes_max: usize,
    /// The size of a full object, if the memory allows it. Only tests change it.
    pub object_bytes: usize,
    /// The size of a block. Only tests change it.
    pub block_bytes: usize,
    /// How many objects form one row of a manifest. Only tests change it.
    pub fold_objects: usize,
    /// How long a requested backup waits for open transactions. Only tests change it.
    pub transaction_wait: Duration,
}

impl Default for RemoteConfig {
    fn default() -> Self {
        Self {
            bucket: None,
            tiers_new_topics: false,
            upload_interval: Duration::from_secs(600),
            backup_interval: Duration::from_secs(300),
            delete_delay: Duration::from_secs(86_400),
            upload_bytes_max: 128 << 20,
            cache_bytes_max: 128 << 20,
            object_bytes: 32 << 20,
            block_bytes: 2 << 20,
            fold_objects: 256,
            // The default of `transaction.timeout.ms` in Kafka's producers.
            transaction_wait: Duration::from_secs(60),
        }
    }
}
