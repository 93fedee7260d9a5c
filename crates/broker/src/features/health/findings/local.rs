//! Findings about this node: its disk, replicas, clock and network.

use std::sync::atomic::Ordering;

use floe_journal::StoreStatus;
use floe_metadata::State;
use floe_model::NodeId;

use super::finding::Finding;
use crate::core::Core;
use crate::features::health::Health;
use crate::report::wording::{Names, name_of};

/// The disk usage, in percent, at or above which the disk is reported as a problem.
const USED_PERCENT_MAX: u64 = 80;

pub(crate) fn check_storage(health: &Health, state: &State) -> Vec<Finding> {
    let core = &health.core;
    let node = core.config.node_id;
    let mut findings = Vec::new();
    let status = core.journal.status().borrow().clone();
    let mut store = check_store(node, core.leads_partitions(), &status);

    // XFS creates inodes on demand, so it also reports none when it lacks space.
    let has_space = || core.disk_use().free_bytes > core.config.journal.disk_reserve_bytes;
    if core.env.vfs.is_out_of_inodes(&core.config.data_dir) && has_space() {
        store = Some(without_inodes(node, store));
    }

    findings.extend(store.or_else(|| {
        let disk = core.disk_use();
        check_disk(node, disk.size_bytes, disk.free_bytes)
    }));
    if core.is_disk_hanging() {
        let is_full = core.has_full_disk(node);
        findings.push(Finding::DiskHangs { node, is_full });
    }
    let is_slow = core.has_slow_disk(node) && !core.is_disk_hanging();
    findings.extend(is_slow.then(|| Finding::DiskSlow {
        node,
        speed: core.disk_speed(node),
    }));
    let is_limited = health.is_limited_by_double_writes.load(Ordering::Relaxed);
    findings.extend(is_limited.then_some(Finding::SmallWrites(node)));
    findings.extend(check_damage(core, state));
    let mut groups = Names::default();
    for group in health.replicas.stops.repeated(core.env.clock.now()) {
        groups.add(|| name_of(state, group));
    }
    findings.extend((!groups.is_empty()).then_some(Finding::ReplicasFailing { node, groups }));
    findings
}

pub(crate) fn check_machine(health: &Health) -> Vec<Finding> {
    let core = &health.core;
    let (node, mut findings) = (core.config.node_id, Vec::new());
    let unresolved = core.health.unresolved_peers.lock().clone().into_iter();
    findings.extend(unresolved.map(|(peer, name)| Finding::PeerUnresolved { node, peer, name }));
    let has_back_pressure = health.has_back_pressure.load(Ordering::Relaxed);
    findings.extend(has_back_pressure.then_some(Finding::BackPressure(node)));
    let limit = core.health.report_of(node).producer_bytes_per_s;
    findings.extend(limit.map(|_| Finding::ProducersLimited(node)));
    let is_in_memory = core.env.vfs.is_in_memory(&core.config.data_dir);
    findings.extend(is_in_memory.then_some(Finding::DataInMemory(node)));
    let difference = core.clock.difference();
    findings.extend(difference.map(|difference| Finding::ClockOff { node, difference }));
    findings
}

fn check_store(node: NodeId, leads: bool, status: &StoreStatus) -> Option<Finding> {
    match status {
        StoreStatus::Healthy => None,
        StoreStatus::Full { disk: true, .. } => Some(Finding::DiskFull { node, leads }),
        StoreStatus::Full { disk: false, .. } => Some(Finding::JournalFull { node, leads }),
        StoreStatus::Poisoned { .. } => Some(Finding::StoreFailed(node)),
    }
}

/// The store cannot tell a lack of inodes from a lack of space, and notices neither before it creates a file.
fn without_inodes(node: NodeId, store: Option<Finding>) -> Finding {
    match store {
        None => Finding::OutOfInodes {
            node,
            refuses: false,
        },
        Some(Finding::DiskFull { leads, .. }) => Finding::OutOfInodes {
            node,
            refuses: leads,
        },
        Some(other) => other,
    }
}

fn check_disk(node: NodeId, size_bytes: u64, free_bytes: u64) -> Option<Finding> {
    let used_bytes = size_bytes.saturating_sub(free_bytes);
    // A size of zero means that the size is unknown.
    let used_percent = used_bytes / (size_bytes / 100).max(1);
    (used_percent >= USED_PERCENT_MAX).then_some(Finding::DiskFilling {
        node,
        used_percent,
        free_bytes,
    })
}

/// A damaged replica can be rebuilt only if the other intact voters form a majority.
fn check_damage(core: &Core, state: &State) -> Vec<Finding> {
    let node = core.config.node_id;
    let (mut replicas, mut groups) = (0, Names::default());
    for (group, _) in core.journal.damaged_groups() {
        match core.can_rebuild(state, group) {
            true => replicas += 1,
            false => groups.add(|| name_of(state, group)),
        }
    }
    let replaced = (replicas > 0).then_some(Finding::ReplicasDamaged { node, replicas });
    let lost = (!groups.is_empty()).then_some(Finding::RecordsLost { node, groups });
    lost.into_iter().chain(replaced).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn exhausted_inodes_are_named_in_the_place_of_a_full_disk() {
        let node = NodeId(3);
        let found = |store| without_inodes(node, store);

        let full = Finding::DiskFull { node, leads: true };
        assert_eq!(
            found(Some(full)),
            Finding::OutOfInodes {
                node,
                refuses: true
            }
        );
        assert_eq!(
            found(None),
            Finding::OutOfInodes {
                node,
                refuses: false
            }
        );
        assert_eq!(
            found(Some(Finding::StoreFailed(node))),
            Finding::StoreFailed(node)
        );
    }

    #[test]
    fn a_disk_is_named_from_four_fifths_on() {
        let node = NodeId(3);
        assert_eq!(check_disk(node, 1000 << 30, 201 << 30), None);
        let found = check_disk(node, 1000 << 30, 200 << 30);
        assert!(matches!(
            found,
            Some(Finding::DiskFilling {
                used_percent: 80,
                ..
            })
        ));
        assert_eq!(check_disk(node, 0, 0), None, "unknown");
    }

    #[test]
    fn a_full_journal_is_not_taken_for_a_full_disk() {
        let node = NodeId(3);
        let found =
            |disk, journal, leads| check_store(node, leads, &StoreStatus::Full { disk, journal });
        let journal_full = |leads| Some(Finding::JournalFull { node, leads });
        assert_eq!(found(false, true, true), journal_full(true));
        assert_eq!(found(false, true, false), journal_full(false));
        let disk_full = Some(Finding::DiskFull { node, leads: true });
        assert_eq!(found(true, true, true), disk_full);
        assert_eq!(found(true, false, true), disk_full);
        assert_eq!(check_store(node, true, &StoreStatus::Healthy), None);
    }
}
