//! A busy leader commits records without openraft, which must still know them whenever it decides anything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_journal::LogKind;
use floe_model::{LeaderEpoch, NodeId, Offset, RaftGroupId};
use floe_raft::{AppliedEntry, Proposal, ProposeError, RaftConfig, RaftGroup, RoleState};
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};

use crate::cluster::{AppliedLog, TestCluster, generous_timeouts, replica_of, until};
use crate::replication::batch;

const GROUP: RaftGroupId = RaftGroupId(1000);
/// A run normally begins after three records, but it needs a moment at which no follower lags.
const RECORDS_BEFORE_RUN_MAX: usize = 5000;

type Commit = BoxFuture<'static, Result<AppliedEntry, ProposeError>>;

/// Three nodes with one partition.
struct Partition {
    cluster: TestCluster,
    machines: BTreeMap<NodeId, AppliedLog>,
    leader: NodeId,
    epoch: LeaderEpoch,
    followers: Vec<NodeId>,
}

impl Partition {
    async fn start(config: fn(NodeId) -> RaftConfig) -> Self {
        let cluster = TestCluster::start_with(3, config).await;
        let machines = cluster.open(GROUP, LogKind::Data).await;
        let (leader, epoch) = cluster.leader(GROUP).await;
        let followers = machines.keys().copied().filter(|node| *node != leader);

        Self {
            followers: followers.collect(),
            cluster,
            machines,
            leader,
            epoch,
        }
    }

    fn group(&self) -> RaftGroup {
        self.cluster.group(self.leader, GROUP)
    }

    fn direct_entries(&self) -> u64 {
        self.cluster.nodes[&self.leader]
            .raft
            .metrics()
            .direct_entries
    }

    fn propose(&self) -> Commit {
        let proposal = Proposal::Data(vec![batch(100)]);
        self.group().propose(self.epoch, proposal).boxed()
    }

    /// Commits records until one takes the direct path, and returns it.
    async fn commit_directly(&self) -> AppliedEntry {
        for _ in 0..RECORDS_BEFORE_RUN_MAX {
            let before = self.direct_entries();
            let applied = self.propose().await.unwrap();
            if self.direct_entries() > before {
                return applied;
            }

            // On a busy machine, the slower follower might otherwise never be done before the next record.
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        panic!("no record was committed directly");
    }

    /// Waits until `node` has applied exactly the records below `end`, each once.
    async fn await_records(&self, node: NodeId, end: Offset) {
        let expected: Vec<_> = (0..end.0).map(|offset| format!("1 at {offset}")).collect();
        let has_records = || {
            let mut applied = self.machines[&node].applied();
            applied.retain(|entry| entry.starts_with("1 at "));
            (applied == expected).then_some(())
        };
        until("each record once", has_records).await;

        let role = self.cluster.group(node, GROUP).role();
        assert_ne!(role.state, RoleState::Stopped);
    }

    async fn await_records_everywhere(&self, end: Offset) {
        for &node in self.cluster.nodes.keys() {
            self.await_records(node, end).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_replicas_apply_a_run_once_and_the_leader_shows_their_progress() {
    let partition = Partition::start(generous_timeouts).await;
    partition.commit_directly().await;
    let last = partition.commit_directly().await;

    let members = partition.group().members();
    let has_last = members.iter().filter(|it| it.matching == Some(last.log_id));
    assert!(has_last.count() >= 2, "{members:?}");

    partition.group().read_index().await.unwrap();
    partition
        .await_records_everywhere(last.base_offset + 1)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_turns_direct_commits_off() {
    let partition = Partition::start(|node| RaftConfig {
        direct_commit_entries: 0,
        ..generous_timeouts(node)
    })
    .await;

    for _ in 0..100 {
        partition.propose().await.unwrap();
    }
    let metrics = partition.cluster.nodes[&partition.leader].raft.metrics();
    assert_eq!((metrics.direct_entries, metrics.queued_entries), (0, 100));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_in_flight_keep_their_order_when_the_limit_or_a_command_ends_a_run() {
    let partition = Partition::start(|node| RaftConfig {
        direct_commit_entries: 4,
        ..generous_timeouts(node)
    })
    .await;

    let mut end = Offset::ZERO;
    for in_flight in 1..8 {
        end = partition.commit_directly().await.base_offset + 1;
        let commits: Vec<_> = (0..in_flight).map(|_| partition.propose()).collect();
        let command = partition.cluster.propose(GROUP, "command").await;

        for applied in try_join_all(commits).await.unwrap() {
            assert_eq!(applied.base_offset, end);
            end = end + 1;
        }
        assert_eq!(command.base_offset, end);
    }
    partition.await_records_everywhere(end).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_continue_without_a_follower_which_catches_up_when_it_returns() {
    let mut partition = Partition::start(generous_timeouts).await;
    let follower = partition.followers[0];
    partition.commit_directly().await;

    partition.cluster.kill(follower);
    for _ in 0..50 {
        partition.commit_directly().await;
    }

    partition.cluster.start_node(follower).await;
    partition.cluster.connect();
    let machine = partition
        .cluster
        .open_on(follower, GROUP, LogKind::Data)
        .await;
    partition.machines.insert(follower, machine);

    // The partition never falls idle, so only the follower's return can end the run.
    let missed = partition.propose().await.unwrap().log_id;
    let log = partition.cluster.group(follower, GROUP).log().clone();
    while log.durable_log_id() < Some(missed) {
        partition.propose().await.unwrap();
    }

    let last = partition.commit_directly().await;
    partition
        .await_records_everywhere(last.base_offset + 1)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leaders_own_copy_counts_only_when_it_is_synced() {
    let mut partition = Partition::start(generous_timeouts).await;
    partition.cluster.kill(partition.followers[0]);
    for _ in 0..20 {
        partition.commit_directly().await;
    }

    let disk = &partition.cluster.disks[&partition.leader];
    disk.hang();
    let mut commit = partition.propose();

    let last = partition.group().log().last_log_id();
    let follower = replica_of(GROUP, partition.followers[1]);
    let is_on_follower = || {
        let members = partition.group().members();
        let member = members
            .iter()
            .find(|it| it.replica.replica_id == follower)?;
        (member.matching >= last).then_some(())
    };
    until("the follower's copy", is_on_follower).await;

    // The confirmation takes a round trip, in which a wrong commit would be answered.
    partition.group().read_index().await.unwrap();
    assert!(futures::poll!(&mut commit).is_pending());

    disk.release();
    commit.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_consumers_learns_of_each_commit_during_the_run() {
    let partition = Partition::start(generous_timeouts).await;
    let follower = partition.followers[0];
    for node in [partition.leader, follower] {
        let group = partition.cluster.group(node, GROUP);
        group.expect_readers(follower, Duration::from_secs(600));
    }

    // If the follower had to wait for the end of a run, the record after that wait would go through openraft.
    for _ in 0..5 {
        let applied = partition.commit_directly().await;
        partition
            .await_records(follower, applied.base_offset + 1)
            .await;

        let before = partition.direct_entries();
        partition.propose().await.unwrap();
        if partition.direct_entries() > before {
            return;
        }
    }
    panic!("the follower applied records only after the run had ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_in_the_middle_of_a_run_hands_over_every_record() {
    let mut partition = Partition::start(generous_timeouts).await;
    partition.commit_directly().await;

    let commit = partition.propose();
    let target = partition.followers[0];
    partition.group().transfer_to(target).await.unwrap();
    let last = commit.await.unwrap();

    (partition.leader, partition.epoch) = partition.cluster.leader(GROUP).await;
    assert_eq!(partition.leader, target);
    let next = partition.propose().await.unwrap();
    assert_eq!(next.base_offset, last.base_offset + 1);
    partition
        .await_records_everywhere(next.base_offset + 1)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_ends_the_run_and_the_next_one_counts_the_new_voters() {
    let partition = Partition::start(generous_timeouts).await;
    partition.commit_directly().await;

    let commit = partition.propose();
    let voters = BTreeSet::from([replica_of(GROUP, partition.leader)]);
    let group = partition.group();
    group
        .change_membership(partition.epoch, voters)
        .await
        .unwrap();
    commit.await.unwrap();

    for follower in &partition.followers {
        partition.cluster.disks[follower].hang();
    }
    let last = partition.commit_directly().await;
    partition
        .await_records(partition.leader, last.base_offset + 1)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_gives_up_only_the_uncommitted_end_of_its_run() {
    let partition = Partition::start(|node| RaftConfig {
        fence_after: Duration::from_secs(10),
        ..RaftConfig::new(node)
    })
    .await;
    let last = partition.commit_directly().await;

    for &follower in &partition.followers {
        partition.cluster.cuts.cut_both(partition.leader, follower);
    }
    let stranded = partition.propose();

    let elected = || {
        partition
            .cluster
            .serving(GROUP)
            .filter(|it| it.1 > partition.epoch)
    };
    until("a new leader", elected).await;
    partition.cluster.propose(GROUP, "after the election").await;
    partition.cluster.cuts.heal();

    assert!(matches!(stranded.await, Err(ProposeError::Unknown)));
    partition
        .await_records_everywhere(last.base_offset + 1)
        .await;
}
