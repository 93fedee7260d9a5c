//! The links to the other nodes, by node id.
//!
//! One link per peer serves all Raft groups. A group looks the link up each time it needs it, so a
//! peer can be added or change its address while groups are waiting for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_env::Env;
use floe_model::{ClusterId, Level, NodeId};
use floe_rpc::{LinkLimits, LinkState, PeerIdentity, PeerLink, PeerTarget, Refusal};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

/// All links of a node.
pub(crate) struct Links {
    limits: LinkLimits,
    /// One permit for each extra data connection that the links may open.
    extra_slots: Arc<Semaphore>,
    env: Env,
    me: watch::Sender<PeerIdentity>,
    links: Mutex<BTreeMap<NodeId, (PeerTarget, PeerLink)>>,
    changed: watch::Sender<()>,
    /// The highest feature level that a peer has recorded on its disk. This node learns these levels from handshakes
    /// that were refused because of the feature level.
    level_met: watch::Sender<Level>,
    /// The last peer that connected to this node and belongs to a formed cluster.
    last_inbound_peer: watch::Sender<Option<PeerIdentity>>,
    /// The id of the most recent other cluster whose nodes tried to connect to this node.
    sought_by: watch::Sender<Option<ClusterId>>,
}

/// What [`Links::set`] did.
#[derive(Default)]
pub(crate) struct LinkChanges {
    pub(crate) started: Vec<(NodeId, PeerLink)>,
    pub(crate) stopped: Vec<(NodeId, PeerLink)>,
}

impl Links {
    pub(crate) fn new(env: Env, me: PeerIdentity, limits: LinkLimits, extras_max: usize) -> Self {
        Self {
            limits,
            extra_slots: Arc::new(Semaphore::new(extras_max)),
            env,
            me: watch::Sender::new(me),
            links: Mutex::default(),
            changed: watch::Sender::new(()),
            level_met: watch::Sender::new(Level::FIRST),
            last_inbound_peer: watch::Sender::new(None),
            sought_by: watch::Sender::new(None),
        }
    }

    /// If a handshake was refused because of the feature level that a peer has recorded on its disk, remembers that
    /// level.
    pub(crate) fn note_refusal(&self, refusal: &Refusal) {
        let (Refusal::Unsealed { level } | Refusal::OldBuild { level, .. }) = refusal else {
            return;
        };
        self.level_met.send_if_modified(|met| {
            let is_higher = *met < *level;
            *met = (*met).max(*level);
            is_higher
        });
    }

    pub(crate) fn note_seeker(&self, cluster: ClusterId) {
        self.sought_by.send_replace(Some(cluster));
    }

    pub(crate) fn sought_by(&self) -> watch::Receiver<Option<ClusterId>> {
        self.sought_by.subscribe()
    }

    pub(crate) fn note_inbound_peer(&self, peer: &PeerIdentity) {
        if peer.cluster_id.is_some() {
            self.last_inbound_peer.send_replace(Some(peer.clone()));
        }
    }

    pub(crate) fn last_inbound_peer(&self) -> watch::Receiver<Option<PeerIdentity>> {
        self.last_inbound_peer.subscribe()
    }

    pub(crate) fn level_met(&self) -> watch::Receiver<Level> {
        self.level_met.subscribe()
    }

    /// The identity that this node presents in handshakes.
    pub(crate) fn me(&self) -> PeerIdentity {
        self.me.borrow().clone()
    }

    pub(crate) fn change_me(&self, change: impl FnOnce(&mut PeerIdentity)) {
        self.me.send_modify(change);
    }

    /// Replaces the set of links. Links whose target is unchanged stay connected.
    pub(crate) fn set(&self, targets: BTreeMap<NodeId, PeerTarget>) -> LinkChanges {
        let mut changes = LinkChanges::default();
        let mut links = self.links.lock();

        let before = std::mem::take(&mut *links);
        for (node, (target, link)) in before {
            if targets.get(&node) == Some(&target) {
                links.insert(node, (target, link));
            } else {
                changes.stopped.push((node, link));
            }
        }

        for (node, target) in targets {
            links.entry(node).or_insert_with(|| {
                let me = self.me.subscribe();
                let link = PeerLink::start(&self.env, &me, &target, self.limits, &self.extra_slots);
                changes.started.push((node, link.clone()));
                (target, link)
            });
        }
        drop(links);

        if !changes.started.is_empty() || !changes.stopped.is_empty() {
            self.changed.send_replace(());
        }
        changes
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<PeerLink> {
        self.links.lock().get(&node).map(|(_, link)| link.clone())
    }

    /// Tells each link whether its peer's disk needs a longer timeout for appends.
    pub(crate) fn set_slow_disks(&self, is_slow: impl Fn(NodeId) -> bool) {
        for (&node, (_, link)) in &*self.links.lock() {
            link.set_slow_disk(is_slow(node));
        }
    }

    /// The last time at which the link to any peer was saturated.
    pub(crate) fn saturated_at(&self) -> Option<std::time::Duration> {
        let links = self.links.lock();
        links
            .values()
            .filter_map(|(_, link)| link.saturated_at())
            .max()
    }

    pub(crate) fn target(&self, node: NodeId) -> Option<PeerTarget> {
        let links = self.links.lock();
        links.get(&node).map(|(target, _)| target.clone())
    }

    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let links = self.links.lock();
        let targets = links.iter();
        targets
            .map(|(&node, (target, _))| (node, target.addr.clone()))
            .collect()
    }

    /// The identity of the process that is connected at the address of `node`, if the link is up.
    pub(crate) fn process_at(&self, node: NodeId) -> Option<PeerIdentity> {
        let state = self.get(node)?.state();
        match &*state.borrow() {
            LinkState::Up { identity } => Some(identity.clone()),
            LinkState::Down { .. } => None,
        }
    }

    /// Waits, without polling, until a link to `node` exists and is up.
    pub(crate) async fn up(&self, node: NodeId) -> PeerLink {
        let mut changed = self.changed.subscribe();
        loop {
            changed.borrow_and_update();
            let Some(link) = self.get(node) else {
                // This cannot fail, because `self` owns the sender.
                drop(changed.changed().await);
                continue;
            };
            tokio::select! {
                () = link.up() => return link,
                _ = changed.changed() => {}
            }
        }
    }
}
