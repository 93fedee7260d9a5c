//! Requests and renews the read leases of this node's followers, with one request per leader.
//!
//! Invariants:
//! - While no follower has readers, the task has no timer and sends nothing.
//! - A leader that does not respond in time counts as having refused, so a cut-off follower stops serving.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest, ReadLease};
use futures::future::join_all;

use super::Fetching;
use super::follower::leader_of;
use super::redirect::{GROUPS_MAX, supports_leases};
use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::features::fetch::read_leases::{HighWatermarks, READ_LEASE, REQUEST_WITHIN};

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader may take to respond.
pub(super) const LEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time between two renewals, because a round waits for its slowest leader.
const RENEWED_WITHIN: Duration = RENEW_INTERVAL.saturating_add(LEASE_TIMEOUT);
const _: () = assert!(RENEWED_WITHIN.as_millis() < REQUEST_WITHIN.as_millis());
const _: () =
    assert!(RENEWED_WITHIN.as_millis() + LEASE_TIMEOUT.as_millis() < READ_LEASE.as_millis());

/// A partition, and the leader epoch for which it needs a lease.
type Wanted = (RaftGroupId, LeaderEpoch);

/// Runs until the node begins to stop, and then tells the leaders, so that they stop redirecting consumers to it.
pub(crate) async fn run(fetching: Arc<Fetching>) {
    let core = &fetching.core;
    let leases = &fetching.read_leases;
    loop {
        let is_idle = leases.held.lock().is_empty();
        tokio::select! {
            biased;
            () = core.draining.cancelled() => break,
            () = leases.wanted.notified() => {}
            () = tokio::time::sleep(RENEW_INTERVAL), if !is_idle => {}
        }
        let by_leader = wanted_by_leader(&fetching);
        let mut requests = Vec::new();
        for (&leader, wanted) in &by_leader {
            for chunk in wanted.chunks(GROUPS_MAX) {
                requests.push(renew(&fetching, leader, chunk));
            }
        }
        join_all(requests).await;
    }
    let has_readers = !leases.held.lock().is_empty();
    if has_readers {
        node_facts::broadcast(core).await;
    }
}

/// Groups the partitions with readers by their leaders. The key is `None` for those whose leader cannot be asked.
fn wanted_by_leader(fetching: &Fetching) -> BTreeMap<Option<NodeId>, Vec<Wanted>> {
    let core = &fetching.core;
    let now = core.env.clock.now();
    let wanted = fetching.read_leases.held.lock().due(now);
    let mut by_leader: BTreeMap<_, Vec<Wanted>> = BTreeMap::new();
    for (group, epoch) in wanted {
        let partition = core.partitions.by_group(group);
        let followed = partition.and_then(|partition| leader_of(&partition));
        let leader = followed.and_then(|(leader, current)| (current == epoch).then_some(leader));
        by_leader.entry(leader).or_default().push((group, epoch));
    }
    by_leader
}

async fn renew(fetching: &Fetching, leader: Option<NodeId>, wanted: &[Wanted]) {
    let core = &fetching.core;
    let sent_at = core.env.clock.now();
    let granted = match leader {
        Some(leader) => request(core, leader, wanted).await,
        None => Vec::new(),
    };
    let mut watermarks = BTreeMap::new();
    for lease in granted {
        if let Some(partition) = core.partitions.by_group(lease.group) {
            let me = core.config.node_id;
            partition.raft().expect_readers(me, READ_LEASE);
            let ends = HighWatermarks {
                leader: lease.high_watermark,
                follower: partition.log().high_watermark(),
            };
            watermarks.insert((lease.group, lease.epoch), ends);
        }
    }
    let mut has_changed = false;
    let mut held = fetching.read_leases.held.lock();
    for &(group, epoch) in wanted {
        let ends = watermarks.get(&(group, epoch)).copied();
        has_changed |= held.settle(group, epoch, ends, sent_at);
    }
    drop(held);
    if has_changed {
        fetching.read_leases.changed.send_replace(());
    }
}

/// Returns the leases that `leader` grants, or none if it cannot be reached.
async fn request(core: &Core, leader: NodeId, wanted: &[Wanted]) -> Vec<ReadLease> {
    if !core.is_alive(leader) || !supports_leases(core, leader) {
        return Vec::new();
    }
    let groups = wanted.iter().map(|&(group, _)| group).collect();
    let request = ClusterRequest::ReadLeases { groups };
    match core.raft.cluster_call(leader, request, LEASE_TIMEOUT).await {
        Ok(ClusterReply::ReadLeases(granted)) => granted,
        Ok(_) | Err(_) => Vec::new(),
    }
}
