//! What this node reports about the cluster and about itself: brokers, leaders, disks and replica sizes.

mod info;
pub(crate) mod inventory;
pub(crate) mod listeners;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use self::inventory::Inventory;
use crate::core::cluster::node_facts;
use crate::core::{Core, Feature};

/// Describes the cluster, and keeps this node's knowledge of its peers current.
pub(crate) struct Cluster {
    core: Arc<Core>,
    /// The disk usage and replica sizes that the nodes last reported, with the time at which this node requested them.
    last_inventory: Mutex<Option<(Duration, Arc<Inventory>)>>,
}

impl Cluster {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            last_inventory: Mutex::default(),
        })
    }
}

impl Feature for Cluster {
    fn start(self: Arc<Self>) {
        self.core
            .spawn_until_stop(node_facts::run(Arc::clone(&self.core)));
    }
}
