//! A new replica counts only when it has everything that was committed when it joined, however few entries that is.

use floe_broker::Broker;
use floe_model::{LogIndex, NodeId, RaftGroupId};
use floe_raft::RaftGroup;
use floe_rpc::{ElectLeaders, TopicInfo};
use futures::FutureExt as _;

use crate::findings::finding;
use crate::harness::{Cluster, batch, create_topic, eventually, key_of};
use crate::health::{in_sync, small_tail, throttle};
use crate::moves::{order, others, placed};

const PARTITION: RaftGroupId = RaftGroupId(1000);
const RECORDS: u64 = 60;
/// The records take a few seconds at this rate.
const RECOVERY_BYTES_PER_S: u64 = 3 << 20;

fn replica(broker: &Broker) -> Option<RaftGroup> {
    let mut replicas = broker.replicas().into_iter();
    replicas.find(|raft| raft.id() == PARTITION)
}

fn log_end(broker: &Broker) -> LogIndex {
    let last = replica(broker).and_then(|raft| raft.log().last_log_id());
    last.unwrap_or_default().index
}

/// Writes a few large records, and returns their topic and the end of its log.
async fn fill(cluster: &Cluster) -> (TopicInfo, LogIndex) {
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let record = batch(&[&"x".repeat(256 << 10)], None);
    for _ in 0..RECORDS {
        cluster.produce(key, &record).await;
    }

    let (_, leader) = cluster.leader(key).await;
    for node in placed(cluster).await {
        let is_complete = async || log_end(&cluster.broker(node.0)) == log_end(&leader);
        eventually("complete replicas", is_complete).await;
    }
    throttle(&leader, Some(RECOVERY_BYTES_PER_S)).await;
    (topic, log_end(&leader))
}

/// A node that has restarted on an empty disk.
struct Replacement {
    new: Broker,
    /// One of the two other nodes.
    peer: Broker,
    committed: LogIndex,
}

impl Replacement {
    /// Whether the new replica counts everywhere. Panics if it counts anywhere while it lacks records.
    async fn counts(&self) -> bool {
        let node = self.new.node_id();
        let verdict = self.peer.may_stop(false).await;
        let may_stop = verdict.is_ok_and(|verdict| verdict.is_yes());
        let is_ready = self.new.readiness().is_empty();

        // Until the peer has learned of the new disk, it describes the old one.
        let is_known = replica(&self.peer).is_some_and(|raft| {
            let new_id = replica(&self.new).map(|new| new.replica_id());
            let mut members = raft.members().into_iter();
            members.any(|member| Some(member.replica.replica_id) == new_id)
        });
        let is_in_sync = is_known && in_sync(&self.peer).contains(&node);
        let is_healthy = is_known && finding(&self.peer, "at_risk").is_none();

        let signs = [may_stop, is_ready, is_in_sync, is_healthy];
        let end = log_end(&self.new);
        assert!(
            end >= self.committed || !signs.contains(&true),
            "{signs:?} at {end} of {}",
            self.committed
        );
        !signs.contains(&false)
    }

    async fn reaches(&self, index: u64) {
        eventually("the progress of the copy", async || {
            self.counts().await;
            log_end(&self.new) >= LogIndex(index)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_counts_once_it_has_all_records_despite_a_new_leader_and_steady_writes() {
    let mut cluster = Cluster::start_with(3, small_tail).await;
    let (topic, committed) = fill(&cluster).await;
    let key = key_of(&topic, 0);
    let (leader, _) = cluster.leader(key).await;
    let followers = others(&cluster, &[leader]);
    let (replaced, successor) = (followers[0], followers[1]);

    cluster.stop_node(replaced).await;
    cluster.wipe(replaced);
    cluster.start_node(replaced).await;
    let replacement = Replacement {
        new: cluster.broker(replaced.0),
        peer: cluster.broker(successor.0),
        committed,
    };
    replacement.reaches(RECORDS / 6).await;

    eventually("another leader", async || {
        let election = ElectLeaders {
            topic: None,
            partition: None,
            to: Some(successor),
        };
        drop(cluster.broker(leader.0).elect_leaders(election).await);
        cluster.leader(key).await.0 == successor
    })
    .await;
    replacement.reaches(RECORDS / 2).await;

    let write = async {
        loop {
            cluster.produce(key, &batch(&["more"], None)).await;
        }
    };
    tokio::select! {
        () = eventually("the replacement counts", async || replacement.counts().await) => {}
        () = write.boxed_local() => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassignment_keeps_the_old_replica_until_the_new_one_has_all_records() {
    let cluster = Cluster::start_with(4, small_tail).await;
    let (topic, committed) = fill(&cluster).await;
    let (leader, broker) = cluster.leader(key_of(&topic, 0)).await;

    let mut nodes: Vec<NodeId> = placed(&cluster).await;
    let target = others(&cluster, &nodes)[0];
    let place = nodes.iter().position(|&node| node != leader).unwrap();
    let leaving = std::mem::replace(&mut nodes[place], target);
    order(&cluster, Some(&nodes)).await.unwrap();

    eventually("the old replica leaves", async || {
        let voters = replica(&broker).unwrap().voters();
        voters.iter().all(|voter| voter.node_id != leaving)
    })
    .await;
    assert!(log_end(&cluster.broker(target.0)) >= committed);
    cluster.stop().await;
}
