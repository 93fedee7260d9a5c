//! Damages log entries on the disks of stopped nodes, and runs `floe log repair` on each disk.
//!
//! Invariants:
//! - A repair may report only the records of damaged entries as lost, unless the damage is in the end of the log.
//! - A record counts as lost only if every node that had it has reported it, because a gap never overrides an intact
//!   replica.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_broker::Broker;
use floe_env::{Env, Rng};
use floe_jepsen::{Key, Loss};
use floe_journal::offline::{EntryLocation, OfflineStore};
use floe_metadata::{offsets_partition_of, transaction_partition_of};
use floe_model::{GroupName, LogIndex, Offset, RaftGroupId, TransactionalId};
use floe_record::Entry;

use crate::book::Book;
use crate::cluster::{DATA_DIR, Server};
use crate::nemesis::reach;
use crate::plan::pick;
use crate::signals::Signals;
use crate::workload::{GROUP, KAFKA_GROUP, TABLE_TOPIC, TOPIC, transactions};

/// The end of a range that stands for a truncation.
const NO_END: Offset = Offset(i64::MAX);

/// The logs whose contents the run checks.
pub(super) struct Logs {
    partitions: BTreeMap<RaftGroupId, Key>,
    coordinators: Vec<RaftGroupId>,
    /// The last entry of the metadata that the topics of the run depend on.
    setup_index: LogIndex,
}

/// An entry in a partition segment.
struct StoredEntry {
    index: LogIndex,
    offsets: Range<Offset>,
    path: PathBuf,
    bytes: Range<u64>,
}

/// One entry that is damaged on some nodes.
struct Target {
    group: RaftGroupId,
    index: LogIndex,
    is_unreadable: bool,
    /// The node that keeps the entry intact.
    spared: Option<u32>,
}

/// The lost offsets of each log. Any range stands for a loss in a log that has no records.
type Lost = BTreeMap<RaftGroupId, Vec<Range<Offset>>>;

impl Logs {
    pub(super) fn of(broker: &Broker, setup_index: LogIndex) -> Self {
        let topics = [&[TOPIC, TABLE_TOPIC][..], &transactions::TOPICS].concat();
        let partitions = broker.status().partitions.into_iter();
        let partitions = partitions.filter(|one| topics.contains(&one.topic.as_str()));
        let (ids, groups): (Vec<_>, Vec<_>) = transactions::PRODUCERS.into_iter().unzip();
        let ids = ids.into_iter().flat_map(TransactionalId::new);
        let groups = groups
            .into_iter()
            .chain([GROUP, KAFKA_GROUP])
            .flat_map(GroupName::new);
        let indexes = ids.map(|id| transaction_partition_of(&id));
        let indexes = indexes.chain(groups.map(|name| offsets_partition_of(&name)));
        Self {
            partitions: partitions
                .map(|one| {
                    (
                        one.raft_group,
                        Key(format!("{}/{}", one.topic, one.partition)),
                    )
                })
                .collect(),
            coordinators: indexes.map(RaftGroupId::offsets).collect(),
            setup_index,
        }
    }

    /// Chooses at most one entry in each log.
    fn targets(&self, servers: &[Server], rng: &Rng) -> Result<Vec<Target>, String> {
        let mut groups: Vec<RaftGroupId> = self.partitions.keys().copied().collect();
        groups.retain(|_| rng.chance(0.5));
        if rng.chance(0.6) {
            groups.extend((0..3).map(|_| pick(rng, &self.coordinators)));
        }
        if servers.len() == 1 && rng.chance(0.2) {
            groups.push(RaftGroupId::METADATA);
        }
        groups.sort_unstable();
        groups.dedup();
        let mut targets = Vec::new();
        for group in groups {
            let entries = stored_entries(&servers[0], group)?;
            let mut indexes: Vec<LogIndex> = entries.iter().map(|entry| entry.index).collect();
            // The newest entries matter most to the clients. A bad sector there would reach into the setup.
            let is_metadata = group == RaftGroupId::METADATA;
            indexes.drain(..indexes.len() / 3);
            indexes.retain(|index| !is_metadata || *index > self.setup_index);
            if !indexes.is_empty() {
                let nodes: Vec<u32> = servers.iter().map(Server::node).collect();
                targets.push(Target {
                    group,
                    index: pick(rng, &indexes),
                    is_unreadable: !is_metadata && rng.chance(0.25),
                    spared: (nodes.len() > 1 && rng.chance(0.4)).then(|| pick(rng, &nodes)),
                });
            }
        }
        Ok(targets)
    }
}

/// Damages and repairs the disks, and returns what the repairs have reported.
pub(super) async fn repair_all(
    servers: &[Server],
    logs: &Logs,
    rng: &Rng,
    operator: &Env,
    book: &Book,
    signals: &Signals,
) -> Result<Loss, String> {
    let targets = logs.targets(servers, rng)?;
    let lags = lags(servers, logs, &targets)?;
    let mut everywhere: Option<Lost> = None;
    for (server, lag) in servers.iter().zip(lags) {
        let mut damaged = BTreeMap::new();
        for target in targets
            .iter()
            .filter(|one| one.spared != Some(server.node()))
        {
            let offsets = damage(server, target, servers.len() > 1, rng)?;
            damaged.extend(offsets.map(|offsets| (target.group, offsets)));
        }
        let mut lost = repair(server, operator).await?;
        for (group, key) in &logs.partitions {
            let allowed = damaged.get(group).cloned().unwrap_or(NO_END..NO_END);
            let mut reported = lost.get(group).into_iter().flatten();
            if let Some(range) =
                reported.find(|one| one.start < allowed.start || one.end > allowed.end)
            {
                book.trouble(format!(
                    "the repair of {} discards the offsets {range:?} of {key}, of which only {allowed:?} are damaged",
                    server.name()
                ));
            }
        }
        for (group, missing) in lag {
            let ranges = lost.entry(group).or_default();
            ranges.retain(|range| range.start < missing.start);
            ranges
                .iter_mut()
                .for_each(|range| range.end = range.end.min(missing.start));
            ranges.push(missing);
        }
        everywhere = Some(match everywhere {
            Some(others) => intersection(&others, &lost),
            None => lost,
        });
    }
    let mut loss = Loss::default();
    for (group, ranges) in everywhere.unwrap_or_default() {
        for range in ranges {
            let effect = match logs.partitions.get(&group) {
                Some(key) if range.end == NO_END => {
                    loss.ends.insert(key.clone(), range.start);
                    "repair-truncations"
                }
                Some(key) => {
                    loss.gaps
                        .entry(key.clone())
                        .or_default()
                        .push((range.start, range.end));
                    "repair-gaps"
                }
                None if group == RaftGroupId::METADATA => "repaired-metadata",
                None => {
                    loss.coordinators = true;
                    "repaired-coordinators"
                }
            };
            signals.count_effect(effect, 1);
        }
    }
    Ok(loss)
}

/// For each node, what its replicas lack of the longest logs that will be damaged.
fn lags(
    servers: &[Server],
    logs: &Logs,
    targets: &[Target],
) -> Result<Vec<BTreeMap<RaftGroupId, Range<Offset>>>, String> {
    let mut lags = vec![BTreeMap::new(); servers.len()];
    for &Target { group, .. } in targets {
        let mut ends = Vec::new();
        for server in servers {
            let mut end = (LogIndex(0), Offset::ZERO);
            read_log(server, group, |entry, _| {
                end = end.max((entry.index, entry.next_offset()))
            })?;
            ends.push(end);
        }
        for (lag, end) in lags.iter_mut().zip(&ends) {
            if ends.iter().any(|other| other.0 > end.0) {
                let from = if logs.partitions.contains_key(&group) {
                    end.1
                } else {
                    Offset::ZERO
                };
                lag.insert(group, from..NO_END);
            }
        }
    }
    Ok(lags)
}

/// Damages an entry if the node has it in a segment. Returns the offsets that a repair may then give up.
fn damage(
    server: &Server,
    target: &Target,
    has_peers: bool,
    rng: &Rng,
) -> Result<Option<Range<Offset>>, String> {
    let entries = stored_entries(server, target.group)?;
    let Some(entry) = entries.iter().find(|entry| entry.index == target.index) else {
        return Ok(None);
    };
    let byte = entry.bytes.start + rng.below(entry.bytes.end - entry.bytes.start);
    server.damage(&entry.path, byte, target.is_unreadable);
    let reach = reach(byte, target.is_unreadable);
    let is_hit = |other: &StoredEntry| {
        other.path == entry.path && other.bytes.start < reach.end && reach.start < other.bytes.end
    };
    let first = entries.iter().find(|other| is_hit(other)).unwrap_or(entry);
    let last = entries.iter().rfind(|other| is_hit(other)).unwrap_or(entry);
    // Nothing tells where a log ended whose last entry is unreadable.
    let is_end = entries.last().is_some_and(is_hit);
    // A replica with peers gets no gaps after its checkpoint, as with a damaged journal.
    let is_end = is_end || (has_peers && last.index >= server.first_vital_entry(target.group));
    Ok(Some(
        first.offsets.start..if is_end { NO_END } else { last.offsets.end },
    ))
}

fn stored_entries(server: &Server, group: RaftGroupId) -> Result<Vec<StoredEntry>, String> {
    let mut entries = Vec::new();
    read_log(server, group, |entry, location| {
        if let EntryLocation::Segment(path, position) = location {
            entries.push(StoredEntry {
                index: entry.index,
                offsets: entry.base_offset..entry.next_offset(),
                path: path.clone(),
                bytes: *position..position + entry.encoded_len() as u64,
            });
        }
    })?;
    Ok(entries)
}

fn read_log(
    server: &Server,
    group: RaftGroupId,
    mut visit: impl FnMut(&Entry, &EntryLocation),
) -> Result<(), String> {
    let failed = |error| format!("cannot read the disk of {}: {error}", server.name());
    let disk = Arc::new(server.disk().clone());
    let store = OfflineStore::open(disk, Path::new(DATA_DIR)).map_err(failed)?;
    let read = store.read_group(group, &mut |entry, location| {
        visit(entry, location);
        ControlFlow::Continue(())
    });
    read.map(drop).map_err(failed)
}

/// Runs `floe log repair`.
async fn repair(server: &Server, operator: &Env) -> Result<Lost, String> {
    let failed = |why| format!("floe log repair failed on {}: {why}", server.name());
    let repaired = floe_broker::repair(Path::new(DATA_DIR), &server.tool_env(operator)).await;
    let mut lost = Lost::new();
    for one in repaired.map_err(|error| failed(error.to_string()))?.groups {
        if !one.is_repaired {
            return Err(failed(format!("{} is still damaged", one.group)));
        }
        let truncated_at = match one.partition {
            Some(_) => one.lost_from,
            None => Some(Offset::ZERO),
        };
        let ranges = lost.entry(one.group).or_default();
        ranges.extend(
            one.gaps
                .into_iter()
                .chain(truncated_at.map(|from| from..NO_END)),
        );
    }
    Ok(lost)
}

fn intersection(one: &Lost, other: &Lost) -> Lost {
    let shared = |(group, ranges): (&RaftGroupId, &Vec<Range<Offset>>)| {
        let others = other.get(group)?;
        let overlaps = ranges.iter().flat_map(|one| {
            others
                .iter()
                .map(|other| one.start.max(other.start)..one.end.min(other.end))
        });
        Some((*group, overlaps.filter(|range| !range.is_empty()).collect()))
    };
    one.iter().filter_map(shared).collect()
}
