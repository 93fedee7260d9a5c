//! Continues the Raft groups that have lost their majority, while all others keep running (ADR 124).
//!
//! The node that receives `floe cluster recover` surveys the replicas, and stores its decisions in the metadata. The
//! node of each first voter then finds its work there, so nothing depends on the command or on one controller.

pub(crate) mod compacted;
mod disks;
pub(crate) mod findings;
pub(crate) mod old_disk;
mod planning;
mod requests;
pub(crate) mod survey;
mod takeover;
mod verdict;

use std::sync::Arc;

use floe_metadata::State;

use crate::core::remote::store::BackupStore;
use crate::core::{Core, Feature};
use crate::features::replicas::Replicas;
use crate::report::findings::{Findings, Subject};

/// How many Raft groups one metadata command covers, which keeps it far below the size limit of an entry.
const COMMAND_GROUPS_MAX: usize = 500;

/// Plans recoveries, and executes those whose first voter is on this node.
pub(crate) struct Recoveries {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
}

impl Recoveries {
    pub(crate) fn new(core: &Arc<Core>, replicas: &Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            replicas: Arc::clone(replicas),
        })
    }
}

impl Feature for Recoveries {
    fn on_joined(self: Arc<Self>) {
        self.core.spawn_until_stop(takeover::run(Arc::clone(&self)));
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::Disk, findings::check(&self.core, state));
    }
}

/// The cluster's backups, if this node has a bucket.
fn backup_store<'a>(core: &'a Core, state: &State) -> Option<BackupStore<'a>> {
    Some(BackupStore {
        bucket: core.config.remote.bucket.as_deref()?,
        cluster: state.formation()?.cluster_id,
    })
}
