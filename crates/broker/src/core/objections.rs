//! What the other seeds hold against this node, as they said it last.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::NodeId;
use floe_rpc::Refusal;
use parking_lot::Mutex;

/// What the seeds said when they were last asked.
#[derive(Default)]
pub(crate) struct Objections {
    /// Locked only for one read or change.
    by_seed: Mutex<BTreeMap<NodeId, Objection>>,
}

#[derive(Clone)]
pub(crate) struct Objection {
    pub(crate) refusal: Refusal,
    /// When it was first heard.
    pub(crate) since: Duration,
}

impl Objections {
    /// Forgets all objections, because this node has joined: a seed that still refuses it is itself misplaced.
    pub(crate) fn forget(&self) {
        self.by_seed.lock().clear();
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, Objection> {
        self.by_seed.lock().clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.by_seed.lock().len()
    }

    /// Whether a seed waits for this node to mark its disk. That takes a moment, and it has not said yet what
    /// it knows.
    pub(crate) fn is_disk_unmarked(&self) -> bool {
        self.has(|refusal| matches!(refusal, Refusal::Unsealed { .. }))
    }

    /// Whether a seed knows another disk that runs as this node.
    pub(crate) fn is_id_taken(&self, me: NodeId) -> bool {
        self.has(
            |refusal| matches!(refusal, Refusal::ForeignDisk { node_id, .. } if *node_id == me),
        )
    }

    fn has(&self, refusal: impl Fn(&Refusal) -> bool) -> bool {
        let by_seed = self.by_seed.lock();
        by_seed
            .values()
            .any(|objection| refusal(&objection.refusal))
    }

    pub(crate) fn note(&self, seed: NodeId, refusal: Option<Refusal>, now: Duration) {
        let mut by_seed = self.by_seed.lock();
        let Some(refusal) = refusal else {
            by_seed.remove(&seed);
            return;
        };
        let known = by_seed.get(&seed).map(|known| &known.refusal);
        if known != Some(&refusal) {
            tracing::warn!(%seed, %refusal, "a seed and this node refuse each other");
            let since = now;
            by_seed.insert(seed, Objection { refusal, since });
        }
    }
}
