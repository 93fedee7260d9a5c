//! Findings about this node: its disk, replicas, clock, certificates and network.

use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_access::Phase;
use floe_env::{CertificateState, Port};
use floe_journal::StoreStatus;
use floe_metadata::State;
use floe_model::{NodeId, RaftGroupId};

use super::finding::Finding;
use crate::core::Core;
use crate::core::cluster::availability::voter_count;
use crate::features::lifecycle::seeds;
use crate::report::wording::{Names, name_of};

/// The disk usage, in percent, at or above which the disk is reported as a problem.
const USED_PERCENT_MAX: u64 = 80;
/// How far a record's timestamp may be ahead of the broker's clock, because client clocks are imprecise.
const AHEAD_MAX_MS: i64 = 3_600_000;
/// How far the scrub may exceed its period. A period of seconds would otherwise be missed at every restart.
const SCRUB_GRACE: Duration = Duration::from_secs(120);
const DAY_MS: i64 = 86_400_000;
/// A certificate is reported when it has fewer days left than this.
const CERTIFICATE_DAYS_MIN: i64 = 30;

pub(super) fn check(core: &Core, state: &State) -> Vec<Finding> {
    let node = core.config.node_id;
    let mut findings = Vec::new();
    let status = core.journal.status().borrow().clone();
    let store = check_store(node, core.led_partitions() > 0, &status);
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
    findings.extend(check_damage(core, state));
    findings.extend(check_unreadable(core, state));
    findings.extend(check_scrub(core));
    findings.extend(check_dates(core));
    findings.extend(check_offsets(core));
    let awaited = seeds::awaited(core).into_iter();
    findings.extend(awaited.map(|awaited| Finding::WaitingForSeed { node, awaited }));
    findings.extend(seeds::awaits_init(core).then_some(Finding::WaitingForInit(node)));
    let unresolved = core.health.unresolved_peers.lock().clone().into_iter();
    findings.extend(unresolved.map(|(peer, name)| Finding::PeerUnresolved { node, peer, name }));
    let has_back_pressure = core.health.has_back_pressure.load(Ordering::Relaxed);
    findings.extend(has_back_pressure.then_some(Finding::BackPressure(node)));
    let is_in_memory = core.env.vfs.is_in_memory(&core.config.data_dir);
    findings.extend(is_in_memory.then_some(Finding::DataInMemory(node)));
    let difference = core.clock.difference();
    findings.extend(difference.map(|difference| Finding::ClockOff { node, difference }));
    // If the cluster requires authentication (`Phase::Closed`), so does its web console, which is therefore not
    // exposed.
    let is_exposed = core.config.is_console_exposed && state.access().phase() != Phase::Closed;
    findings.extend(is_exposed.then_some(Finding::ConsoleExposed(node)));
    let peer_tls = core.env.net.tls(Port::Peer);
    let is_unencrypted = peer_tls.is_some_and(|tls| !tls.is_offered());
    findings.extend(is_unencrypted.then_some(Finding::PeerUnencrypted(node)));
    let now_ms = core.env.clock.wall_ms();
    for shown in core.env.net.certificates() {
        findings.extend(check_certificate(node, shown, now_ms));
    }
    let lists = core.env.net.revocation_health();
    findings.extend(
        lists
            .has_reload_failed
            .then_some(Finding::CrlReloadFailed(node)),
    );
    findings.extend(lists.is_outdated.then_some(Finding::CrlOutdated(node)));
    let verifier = core.config.tokens.as_ref();
    let lacks_keys = verifier.is_some_and(|verifier| verifier.has_reload_failed());
    findings.extend(lacks_keys.then_some(Finding::JwksReloadFailed(node)));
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

fn check_certificate(node: NodeId, shown: CertificateState, now_ms: i64) -> Vec<Finding> {
    let days_left = shown.ends_at_ms.saturating_sub(now_ms).div_euclid(DAY_MS);
    let file = shown.file;
    let ends = (days_left < CERTIFICATE_DAYS_MIN).then_some(Finding::CertificateEnds {
        node,
        file,
        days_left,
    });
    let kept = shown
        .fault
        .map(|fault| Finding::CertificateKept { node, fault });
    ends.into_iter().chain(kept).collect()
}

/// A damaged replica can be rebuilt only if the other intact voters form a majority.
fn check_damage(core: &Core, state: &State) -> Vec<Finding> {
    let node = core.config.node_id;
    let is_replaced = |group: RaftGroupId| {
        let Some(set) = state.replica_set(group) else {
            return true;
        };
        let others = core
            .intact_voters(state, set)
            .filter(|&other| other != node);
        2 * others.count() > voter_count(set)
    };
    let (mut replicas, mut groups) = (0, Names::default());
    for (group, _) in core.journal.damaged_groups() {
        match is_replaced(group) {
            true => replicas += 1,
            false => groups.add(|| name_of(state, group)),
        }
    }
    let replaced = (replicas > 0).then_some(Finding::ReplicasDamaged { node, replicas });
    let lost = (!groups.is_empty()).then_some(Finding::RecordsLost { node, groups });
    lost.into_iter().chain(replaced).collect()
}

fn check_unreadable(core: &Core, state: &State) -> Option<Finding> {
    let (node, mut groups) = (core.config.node_id, Names::default());
    for (group, _) in core.journal.unreadable_files() {
        groups.add(|| name_of(state, group));
    }
    (!groups.is_empty()).then_some(Finding::RecordsUnreadable { node, groups })
}

fn check_scrub(core: &Core) -> Option<Finding> {
    let age = core.journal.scrub_age()?;
    (age > core.config.scrub_period + SCRUB_GRACE).then_some(Finding::ScrubOverdue {
        node: core.config.node_id,
        age_s: age.as_secs(),
    })
}

fn check_offsets(core: &Core) -> Option<Finding> {
    let mut groups = Names::default();
    for group in core.health.groups_beyond_end.lock().iter() {
        // Group names may contain any character, including control characters.
        groups.add(|| format!("'{}'", group.as_str().escape_debug()));
    }
    let node = core.config.node_id;
    (!groups.is_empty()).then_some(Finding::OffsetsBeyondEnd { node, groups })
}

/// Finds topics that have records with timestamps too far in the future to be explained by clock skew. Only partitions
/// that this node leads are checked.
fn check_dates(core: &Core) -> Option<Finding> {
    let limit_ms = core.clock.wall_ms().saturating_add(AHEAD_MAX_MS);
    let mut topics: Vec<_> = core
        .partitions
        .all()
        .into_iter()
        .filter(|partition| partition.role().serving_epoch().is_some())
        .filter(|partition| {
            let segments = partition.log().segments();
            segments.iter().any(|one| one.max_timestamp_ms > limit_ms)
        })
        .map(|partition| partition.topic.clone())
        .collect();
    topics.sort();
    topics.dedup();
    let mut names = Names::default();
    for topic in topics {
        names.add(|| topic.to_string());
    }
    (!names.is_empty()).then_some(Finding::DatedAhead(names))
}

#[cfg(test)]
mod tests {
    use floe_rpc::Severity;

    use super::*;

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
    fn a_certificate_is_named_a_month_before_its_end_and_an_error_behind_it() {
        let shown = |days: i64| CertificateState {
            file: "node.pem".to_owned(),
            ends_at_ms: days * DAY_MS,
            fault: None,
        };
        let found = |days| check_certificate(NodeId(3), shown(days), 0);
        assert!(found(30).is_empty());
        let soon = found(29);
        assert_eq!(soon[0].severity(), Severity::Warning);
        assert_eq!(found(-1)[0].severity(), Severity::Error);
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
