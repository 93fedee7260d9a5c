//! Records why seeds refused this node's handshake, so that a node that cannot join can report the reason.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::NodeId;
use floe_rpc::Refusal;
use parking_lot::Mutex;

/// A seed node can briefly refuse this node's handshake during a normal join. Such a refusal is logged only if it lasts
/// this long.
const TRANSIENT_LIMIT: Duration = Duration::from_secs(10);

/// The latest handshake refusal of each seed that refuses this node.
#[derive(Default)]
pub(crate) struct Objections {
    by_seed: Mutex<BTreeMap<NodeId, Objection>>,
}

#[derive(Clone)]
pub(crate) struct Objection {
    pub(crate) refusal: Refusal,
    /// When the seed first gave this refusal.
    pub(crate) since: Duration,
    is_logged: bool,
}

impl Objections {
    /// Clears the recorded handshake refusals, because this node has joined the cluster. If a seed node still refuses
    /// this node afterwards, the seed is the misconfigured node.
    pub(crate) fn forget(&self) {
        self.by_seed.lock().clear();
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, Objection> {
        self.by_seed.lock().clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.by_seed.lock().len()
    }

    /// Whether a seed node refuses this node because this node has not yet recorded a newer feature level in its data
    /// directory. Until the level is recorded, that seed does not report what it knows of the cluster.
    pub(crate) fn is_disk_unmarked(&self) -> bool {
        self.has(|refusal| matches!(refusal, Refusal::Unsealed { .. }))
    }

    /// Whether a seed node reports that a node with this node's id is already running on a different data directory.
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
        let fresh = || Objection {
            refusal: refusal.clone(),
            since: now,
            is_logged: false,
        };
        let objection = by_seed.entry(seed).or_insert_with(fresh);
        if objection.refusal != refusal {
            *objection = fresh();
        }
        let is_transient = matches!(refusal, Refusal::Unsealed { .. } | Refusal::NotReady);
        let is_lasting = now.saturating_sub(objection.since) >= TRANSIENT_LIMIT;
        if !objection.is_logged && (is_lasting || !is_transient) {
            objection.is_logged = true;
            tracing::warn!(%seed, %refusal, "the handshake with a seed was refused");
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_model::Level;

    use super::*;

    #[test]
    fn a_refusal_that_is_part_of_joining_is_logged_only_if_it_lasts() {
        let objections = Objections::default();
        let is_logged = |refusal: Refusal, now: Duration| {
            objections.note(NodeId(1), Some(refusal), now);
            objections.all()[&NodeId(1)].is_logged
        };
        let unsealed = || Refusal::Unsealed {
            level: Level::FIRST,
        };
        assert!(!is_logged(unsealed(), Duration::ZERO));
        assert!(objections.is_disk_unmarked());
        assert!(!is_logged(unsealed(), TRANSIENT_LIMIT / 2));
        assert!(is_logged(unsealed(), TRANSIENT_LIMIT));
        assert!(is_logged(Refusal::TlsRequired, TRANSIENT_LIMIT));
    }
}
