//! The node's budgets for the partition state that clients can grow: producers and aborted transactions.
//!
//! Every replica holds this state, but only a leader can keep it from growing. Each node therefore reports its usage
//! to its peers, and a leader obeys the fullest node among a partition's replicas.
//!
//! Invariants:
//! - A budget only decides what a leader proposes. Applying an entry never fails, and any stored state can be loaded.
//! - The last eighth of a budget is divided evenly among the node's replicas, so that the clients of one topic cannot
//!   lock out those of all others.
//! - Nothing is refused below [`Level::BUDGETS_AND_REPAIR`](floe_model::Level::BUDGETS_AND_REPAIR), because producers cannot be evicted there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use floe_model::NodeId;
use floe_rpc::PartitionStateUsage;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::PartitionState;
use super::producer::TrafficMeter;

/// The memory of one producer in one replica, with five batches, its last marker and its places in the maps.
pub(crate) const PRODUCER_BYTES: u64 = 256;
/// The memory of one aborted transaction in one replica.
pub(crate) const ABORT_BYTES: u64 = size_of::<super::AbortedTransaction>() as u64;

/// How full a budget is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    Low,
    /// From one half on, idle producers are evicted.
    High,
    /// From seven eighths on, partitions grow only up to their share.
    Full,
    /// The limit is reached. Even a marker then waits if its producer is new to a partition that has its share.
    Exhausted,
}

impl Pressure {
    /// A limit of 0 is that of a release without budgets.
    pub(crate) fn of(used: u64, limit: u64) -> Self {
        match used {
            _ if limit == 0 => Self::Low,
            used if used >= limit => Self::Exhausted,
            used if used >= limit - limit / 8 => Self::Full,
            used if used >= limit - limit / 2 => Self::High,
            _ => Self::Low,
        }
    }
}

/// Counts one kind of entry in all replicas of the node.
struct Meter {
    used: AtomicU64,
    limit: u64,
    pressure_changed: Arc<Notify>,
}

/// A number of entries that count against a budget until this value is dropped. The default counts against none.
#[derive(Default)]
pub(crate) struct Charge {
    meter: Option<Arc<Meter>>,
    count: AtomicU64,
}

impl Charge {
    fn of(meter: &Arc<Meter>, count: usize) -> Self {
        let charge = Self {
            meter: Some(Arc::clone(meter)),
            count: AtomicU64::new(0),
        };
        charge.set(count);
        charge
    }

    /// Sets the number of entries. The caller holds the lock of what it counts.
    pub(crate) fn set(&self, count: usize) {
        let (old, new) = (self.count.load(Relaxed), count as u64);
        let Some(meter) = self.meter.as_ref().filter(|_| old != new) else {
            return;
        };
        self.count.store(new, Relaxed);
        let change = new.wrapping_sub(old);
        let before = meter.used.fetch_add(change, Relaxed);
        let after = before.wrapping_add(change);
        if Pressure::of(before, meter.limit) != Pressure::of(after, meter.limit) {
            meter.pressure_changed.notify_one();
        }
    }

    /// Another charge against the same budget.
    pub(super) fn another(&self, count: usize) -> Self {
        let meter = self.meter.as_ref();
        meter.map_or_else(Self::default, |meter| Self::of(meter, count))
    }

    /// Whether the node's budget has room for one more entry.
    pub(super) fn has_room(&self) -> bool {
        let meter = self.meter.as_ref();
        meter.is_none_or(|meter| meter.used.load(Relaxed) < meter.limit)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// How many entries a partition may have before it refuses more. The default refuses nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// The limit for accepting a batch of a new producer.
    pub(super) producers: u64,
    /// The limit for accepting a marker of a new producer.
    pub(super) marked_producers: u64,
    /// The limit on aborted transactions for opening another transaction.
    pub(super) aborts: u64,
    /// Whether a replica's node needs idle producers to be evicted.
    pub(super) wants_eviction: bool,
}

impl Default for Room {
    fn default() -> Self {
        Self {
            producers: u64::MAX,
            marked_producers: u64::MAX,
            aborts: u64::MAX,
            wants_eviction: false,
        }
    }
}

impl Room {
    /// Lowers the limits to what a node with this usage can hold.
    fn fit(&mut self, usage: &PartitionStateUsage) {
        let share = |limit: u64| (limit / 8 / usage.replicas.max(1)).max(1);
        let (producers, aborts) = pressures(usage);
        self.wants_eviction |= producers >= Pressure::High;
        if producers >= Pressure::Full {
            self.producers = self.producers.min(share(usage.producers_max));
        }
        if producers == Pressure::Exhausted {
            self.marked_producers = self.marked_producers.min(share(usage.producers_max));
        }
        if aborts >= Pressure::Full {
            self.aborts = self.aborts.min(share(usage.aborts_max));
        }
    }
}

/// The pressure on a node's budgets for producers and for aborted transactions.
pub(crate) fn pressures(usage: &PartitionStateUsage) -> (Pressure, Pressure) {
    (
        Pressure::of(usage.producers, usage.producers_max),
        Pressure::of(usage.aborts, usage.aborts_max),
    )
}

/// The budgets of this node, and the usage of the peers that restrict its leaders.
pub(crate) struct StateBudgets {
    producers: Arc<Meter>,
    aborts: Arc<Meter>,
    refused_batches: Arc<Meter>,
    replicas: Arc<Meter>,
    /// Only measured here. The leaders of share partitions enforce its limit.
    share_bytes: Arc<Meter>,
    is_enforced: AtomicBool,
    pressed_peers: Mutex<BTreeMap<NodeId, PartitionStateUsage>>,
    /// Spares produce requests the lock of `pressed_peers` while that map is empty.
    has_pressed_peer: AtomicBool,
    /// Notified when the pressure on a budget changes.
    pub(crate) pressure_changed: Arc<Notify>,
}

impl StateBudgets {
    pub(crate) fn new(producer_bytes_max: usize, aborted_bytes_max: usize) -> Arc<Self> {
        let pressure_changed = Arc::new(Notify::new());
        let meter = |limit: u64| {
            Arc::new(Meter {
                used: AtomicU64::new(0),
                limit: limit.max(1),
                pressure_changed: Arc::clone(&pressure_changed),
            })
        };
        let producers_max = producer_bytes_max as u64 / PRODUCER_BYTES;
        Arc::new(Self {
            producers: meter(producers_max),
            aborts: meter(aborted_bytes_max as u64 / ABORT_BYTES),
            refused_batches: meter(producers_max / 4),
            replicas: meter(u64::MAX),
            share_bytes: meter(u64::MAX),
            is_enforced: AtomicBool::new(false),
            pressed_peers: Mutex::default(),
            has_pressed_peer: AtomicBool::new(false),
            pressure_changed,
        })
    }

    pub(crate) fn usage(&self) -> PartitionStateUsage {
        PartitionStateUsage {
            replicas: self.replicas.used.load(Relaxed),
            producers: self.producers.used.load(Relaxed),
            producers_max: self.producers.limit,
            aborts: self.aborts.used.load(Relaxed),
            aborts_max: self.aborts.limit,
        }
    }

    /// The estimated memory of the state of share groups in all replicas.
    pub(crate) fn share_bytes(&self) -> u64 {
        self.share_bytes.used.load(Relaxed)
    }

    /// A charge for further bytes of that state, which only a leader has.
    pub(crate) fn share_charge(&self) -> Charge {
        Charge::of(&self.share_bytes, 0)
    }

    /// How many refused batches the replicas remember, and the limit.
    pub(crate) fn refused_batches(&self) -> (u64, u64) {
        let meter = &self.refused_batches;
        (meter.used.load(Relaxed), meter.limit)
    }

    pub(crate) fn set_enforced(&self, is_enforced: bool) {
        self.is_enforced.store(is_enforced, Relaxed);
    }

    /// Records the usage that a peer has reported.
    pub(crate) fn note_peer(&self, peer: NodeId, usage: PartitionStateUsage) {
        let (producers, aborts) = pressures(&usage);
        let mut peers = self.pressed_peers.lock();
        match producers >= Pressure::High || aborts >= Pressure::Full {
            true => peers.insert(peer, usage),
            false => peers.remove(&peer),
        };
        self.has_pressed_peer.store(!peers.is_empty(), Relaxed);
    }

    /// Forgets the reports of unreachable peers, which would otherwise restrict their partitions indefinitely.
    pub(crate) fn retain_peers(&self, is_reachable: impl Fn(NodeId) -> bool) {
        let mut peers = self.pressed_peers.lock();
        peers.retain(|peer, _| is_reachable(*peer));
        self.has_pressed_peer.store(!peers.is_empty(), Relaxed);
    }

    /// Whether this node or a peer may need idle producers to be evicted.
    pub(crate) fn is_pressed(&self) -> bool {
        self.has_pressed_peer.load(Relaxed) || pressures(&self.usage()).0 >= Pressure::High
    }

    /// Registers a replica.
    pub(crate) fn account(self: &Arc<Self>) -> Arc<ReplicaAccount> {
        Arc::new(ReplicaAccount {
            budgets: Arc::clone(self),
            producers: Charge::of(&self.producers, 0),
            aborts: Charge::of(&self.aborts, 0),
            share_bytes: Charge::of(&self.share_bytes, 0),
            _replica: Charge::of(&self.replicas, 1),
            traffic: Mutex::default(),
        })
    }
}

/// The part of the node's budgets that one replica uses, and the traffic that it receives.
pub(crate) struct ReplicaAccount {
    budgets: Arc<StateBudgets>,
    pub(super) producers: Charge,
    aborts: Charge,
    share_bytes: Charge,
    _replica: Charge,
    pub(super) traffic: Mutex<TrafficMeter>,
}

impl ReplicaAccount {
    /// Counts the replica's state, after a change and while it is still locked.
    pub(super) fn update(&self, state: &PartitionState) {
        self.producers.set(state.producers.len());
        self.aborts.set(state.transactions.aborted.len());
        self.share_bytes.set(state.shares.size_bytes());
    }

    /// An empty charge for the refused batches that the replica remembers.
    pub(super) fn refused_batches(&self) -> Charge {
        Charge::of(&self.budgets.refused_batches, 0)
    }

    /// The limits for a partition whose replicas are on this node and on `nodes`.
    pub(super) fn room(&self, nodes: impl FnOnce() -> Vec<NodeId>) -> Room {
        let (budgets, mut room) = (&self.budgets, Room::default());
        if !budgets.is_enforced.load(Relaxed) {
            return room;
        }
        room.fit(&budgets.usage());
        if budgets.has_pressed_peer.load(Relaxed) {
            let nodes = nodes();
            let peers = budgets.pressed_peers.lock();
            for usage in nodes.iter().filter_map(|node| peers.get(node)) {
                room.fit(usage);
            }
        }
        room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_of_pressure_restricts_more_and_dropped_charges_free_the_budget() {
        let budgets = StateBudgets::new(160 * PRODUCER_BYTES as usize, 1 << 20);
        let accounts = [budgets.account(), budgets.account()];
        let room_at = |count| {
            accounts[0].producers.set(count);
            let room = accounts[1].room(Vec::new);
            (room.wants_eviction, room.producers, room.marked_producers)
        };
        assert_eq!(room_at(999), (false, u64::MAX, u64::MAX), "not enforced");
        budgets.set_enforced(true);
        assert_eq!(room_at(79), (false, u64::MAX, u64::MAX));
        assert_eq!(room_at(139), (true, u64::MAX, u64::MAX));
        assert_eq!(room_at(140), (true, 10, u64::MAX));
        assert_eq!(room_at(160), (true, 10, 10));
        drop(accounts);
        assert_eq!(
            (budgets.usage().producers, budgets.usage().replicas),
            (0, 0)
        );
    }

    #[test]
    fn only_reachable_nodes_with_a_replica_restrict_a_partition() {
        let budgets = StateBudgets::new(1 << 20, 1 << 20);
        budgets.set_enforced(true);
        let full = PartitionStateUsage {
            replicas: 5,
            aborts: 70,
            aborts_max: 80,
            ..PartitionStateUsage::default()
        };
        budgets.note_peer(NodeId(2), full);
        budgets.note_peer(NodeId(3), PartitionStateUsage::default());
        let room_with = |node| budgets.account().room(|| vec![NodeId(node)]);
        assert_eq!(room_with(2).aborts, 2);
        assert_eq!(room_with(3), Room::default());
        budgets.retain_peers(|peer| peer != NodeId(2));
        assert_eq!(room_with(2), Room::default());
    }
}
