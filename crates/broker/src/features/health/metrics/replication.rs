//! The replication lag of each peer in the Raft groups that this node leads, proposed entries and corrupt messages.

use std::collections::BTreeMap;

use floe_model::{NodeId, RaftGroupId};
use floe_raft::RaftGroup;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::report::gauges::family;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabel {
    peer: u32,
}

pub(super) fn add(core: &Core, to: &mut Registry) {
    let mut behind: BTreeMap<NodeId, i64> = BTreeMap::new();
    if let Some(metadata) = core.raft.group(RaftGroupId::METADATA) {
        gather(core, &metadata, &mut behind);
    }
    for replica in core.offsets_partitions.all() {
        gather(core, &replica.raft, &mut behind);
    }
    for partition in core.partitions.all() {
        gather(core, partition.raft(), &mut behind);
    }
    let lags = behind.into_iter();
    to.register_with_unit(
        "raft_replication_lag",
        "Largest lag of any replica on a peer, in Raft entries, among the Raft groups that this node leads",
        Unit::Other("entries".to_owned()),
        family(lags.map(|(peer, entries)| (PeerLabel { peer: peer.0 }, entries))),
    );

    let raft = core.raft.metrics();
    to.register(
        "raft_entries",
        "Raft entries that this node has proposed as the leader of a partition",
        ConstCounter::new(raft.direct_entries + raft.queued_entries),
    );
    to.register(
        "raft_direct_entries",
        "Those of the proposed Raft entries that took the path of direct commits",
        ConstCounter::new(raft.direct_entries),
    );
    to.register(
        "raft_corrupt_messages",
        "Requests of peers that this node refused because a frame or a record batch failed its checksum",
        ConstCounter::new(raft.corrupt_messages),
    );
}

/// Adds the lag of one group's followers, if this node leads the group.
fn gather(core: &Core, group: &RaftGroup, behind: &mut BTreeMap<NodeId, i64>) {
    if group.role().serving_epoch().is_none() {
        return;
    }
    let end = group.log().last_log_id().map_or(0, |last| last.index.0 + 1);
    for member in group.members() {
        let peer = member.replica.node_id;
        if peer == core.config.node_id {
            continue;
        }
        let matching = member.matching.map_or(0, |at| at.index.0 + 1);
        let lag = i64::try_from(end.saturating_sub(matching)).unwrap_or(i64::MAX);
        let worst = behind.entry(peer).or_default();
        *worst = (*worst).max(lag);
    }
}
