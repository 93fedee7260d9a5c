//! Groups over several nodes: founding, electing, committing.

use std::time::Duration;

use floe_journal::{LogKind, StoreStatus};
use floe_model::{LeaderEpoch, LogIndex, NodeId, Offset, RaftGroupId};
use floe_raft::{OnFullDisk, Proposal, ProposeError, RaftConfig, RaftGroup};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};

use crate::cluster::{TestCluster, generous_timeouts, until};

const GROUP: RaftGroupId = RaftGroupId(1000);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_leads_its_group_and_commits() {
    let cluster = TestCluster::start(1).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    let applied = cluster.propose(GROUP, "first").await;
    assert_eq!(&applied.outcome[..], b"1");
    let (node, _) = cluster.leader(GROUP).await;
    assert_eq!(machines[&node].applied(), ["first"]);
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_elect_one_leader_and_apply_the_same() {
    let cluster = TestCluster::start(3).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    for n in 0..20 {
        cluster.propose(GROUP, &format!("c{n}")).await;
    }
    let all: Vec<_> = (0..20).map(|n| format!("c{n}")).collect();
    for machine in machines.values() {
        until("all applied", || (machine.len() == 20).then_some(())).await;
        assert_eq!(machine.applied(), all);
    }
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_timers_elects_itself() {
    let cluster = TestCluster::start(3).await;
    cluster.open(RaftGroupId::METADATA, LogKind::State).await;
    cluster.propose(RaftGroupId::METADATA, "command").await;
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_of_another_epoch_is_refused_at_once() {
    let cluster = TestCluster::start(1).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (node, epoch) = cluster.leader(GROUP).await;
    let stale = LeaderEpoch(epoch.0 - 1);
    let command = Proposal::Control(bytes::Bytes::from_static(b"late"), OnFullDisk::Accept);
    let refused = cluster.group(node, GROUP).propose(stale, command).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })));
    cluster.shutdown();
}

/// A proposal that waits for openraft's full queue must not be overtaken by a later one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_taken_behind_a_proposal_that_found_the_queue_full() {
    const MORE_THAN_THE_QUEUE_HOLDS: usize = 1500;
    let cluster = TestCluster::start(1).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    let (node, epoch) = cluster.leader(GROUP).await;
    let group = cluster.group(node, GROUP);
    let name = |n: usize| format!("c{n}");
    // On the only thread of the node, so that nothing is taken out of the queue meanwhile.
    let proposing = async move {
        let propose = |n| {
            let command = Proposal::Control(name(n).into_bytes().into(), OnFullDisk::Accept);
            group.propose(epoch, command)
        };
        let proposed: Vec<_> = (0..MORE_THAN_THE_QUEUE_HOLDS).map(propose).collect();
        futures::future::join_all(proposed).await
    };
    let outcomes = cluster.nodes[&node].run(proposing).await;
    let taken = outcomes
        .iter()
        .take_while(|outcome| outcome.is_ok())
        .count();
    assert!((1..MORE_THAN_THE_QUEUE_HOLDS).contains(&taken), "{taken}");
    let refused = &outcomes[taken..];
    let is_busy = |outcome: &Result<_, _>| matches!(outcome, Err(ProposeError::Busy));
    assert!(refused.iter().all(is_busy));
    let expected: Vec<_> = (0..taken).map(name).collect();
    assert_eq!(machines[&node].applied(), expected);
    cluster.propose(GROUP, "next").await;
    cluster.shutdown();
}

/// Any majority of the founders can start the group, even if the others never replicated anything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_founder_knows_the_founding_members_by_itself() {
    let cluster = TestCluster::start(3).await;
    // Open the replicas one after the other, so that the first one starts alone.
    for node in [NodeId(3), NodeId(2)] {
        cluster.open_on(node, GROUP, LogKind::Data).await;
        let (group, founders) = (cluster.group(node, GROUP), cluster.founders(GROUP));
        let known = || (group.voters() == founders).then_some(());
        until("the founding members to be known", known).await;
    }
}

/// A follower behind the trimmed start of the leader's log receives a snapshot, and then the
/// entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_trimmed_log_gets_the_state_at_its_start_and_the_rest() {
    let cluster = TestCluster::start(3).await;
    let (founders, late) = ([NodeId(1), NodeId(2)], NodeId(3));
    for node in founders {
        cluster.open_on(node, GROUP, LogKind::Data).await;
    }
    let (leader, epoch) = cluster.leader(GROUP).await;
    let group = cluster.group(leader, GROUP);
    fill(&group, epoch).await;
    for node in founders {
        trim(&cluster.group(node, GROUP)).await;
    }
    let machine = cluster.open_on(late, GROUP, LogKind::Data).await;
    let end = group.log().high_watermark();
    let log = cluster.group(late, GROUP).log().clone();
    let caught_up = || (log.high_watermark() == end).then_some(());
    until("the late follower to have it all", caught_up).await;
    assert!(log.log_start().is_some() && log.first_offset() > Offset::ZERO);
    assert_eq!(machine.len(), 60);
    cluster.propose(GROUP, "after").await;
    until("what comes after", || machine.has("after").then_some(())).await;
}

/// Openraft does not purge entries that it may be sending, which includes all that a failed node
/// lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_that_are_down_do_not_keep_a_log_from_being_trimmed() {
    let mut cluster = TestCluster::start(5).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "first").await;
    for machine in machines.values() {
        until("all to have it", || machine.has("first").then_some(())).await;
    }
    let (leader, epoch) = cluster.leader(GROUP).await;
    let down: Vec<_> = machines
        .keys()
        .copied()
        .filter(|&id| id != leader)
        .collect();
    let down = &down[..2];
    for &node in down {
        cluster.kill(node);
    }
    let group = cluster.group(leader, GROUP);
    fill(&group, epoch).await;
    // Trim every replica that may become leader when the others return.
    for &node in machines.keys().filter(|node| !down.contains(node)) {
        trim(&cluster.group(node, GROUP)).await;
    }

    for &node in down {
        cluster.start_node(node).await;
    }
    cluster.connect();
    let end = group.log().high_watermark();
    for &node in down {
        cluster.open_on(node, GROUP, LogKind::Data).await;
        let log = cluster.group(node, GROUP).log().clone();
        let caught_up = || (log.high_watermark() >= end).then_some(());
        until("a follower that was down to have it all", caught_up).await;
        assert!(log.first_offset() > Offset::ZERO);
    }
    cluster.shutdown();
}

/// The log of a `State` group, such as an offsets partition, must also be purged while a node is
/// down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_down_does_not_keep_a_state_group_from_being_purged() {
    fn small(id: NodeId) -> RaftConfig {
        RaftConfig {
            state_entries: 20,
            ..generous_timeouts(id)
        }
    }
    let mut cluster = TestCluster::start_with(3, small).await;
    let machines = cluster.open(GROUP, LogKind::State).await;
    cluster.propose(GROUP, "first").await;
    for machine in machines.values() {
        until("all to have it", || machine.has("first").then_some(())).await;
    }
    let (leader, _) = cluster.leader(GROUP).await;
    let down = machines.keys().copied().find(|&id| id != leader).unwrap();
    cluster.kill(down);
    for n in 0..200 {
        cluster.propose(GROUP, &format!("c{n}")).await;
    }
    let log = cluster.group(leader, GROUP).log().clone();
    let purged = || log.log_start().filter(|start| start.index >= LogIndex(100));
    until("the log to be purged", purged).await;
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_large_entries_shorten_the_log_of_a_state_group() {
    fn small(id: NodeId) -> RaftConfig {
        RaftConfig {
            state_bytes: 4 << 10,
            ..generous_timeouts(id)
        }
    }
    let mut cluster = TestCluster::start_with(3, small).await;
    let machines = cluster.open(GROUP, LogKind::State).await;
    let (leader, _) = cluster.leader(GROUP).await;
    let down = machines.keys().copied().find(|&id| id != leader).unwrap();
    cluster.kill(down);
    let log = cluster.group(leader, GROUP).log().clone();
    let large = "x".repeat(1 << 10);
    // The state of this machine grows with the log, so each snapshot is twice as large as the one before.
    for _ in 0..300 {
        cluster.propose(GROUP, &large).await;
    }
    let purged = || log.log_start().filter(|start| start.index >= LogIndex(10));
    until("the log to be purged", purged).await;
    cluster.shutdown();
}

/// The follower holds the entries in memory, so openraft has no need to install the leader's snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_does_not_acknowledge_a_snapshot() {
    let cluster = TestCluster::start(3).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "first").await;
    for machine in machines.values() {
        until("all to have it", || machine.has("first").then_some(())).await;
    }
    let (leader, epoch) = cluster.leader(GROUP).await;
    let hung = machines.keys().copied().find(|&id| id != leader).unwrap();
    let group = cluster.group(leader, GROUP);
    let log = cluster.group(hung, GROUP).log().clone();
    let acknowledged = || {
        let mut members = group.members().into_iter();
        members.find(|one| one.replica.node_id == hung)?.matching
    };
    cluster.disks[&hung].hang();
    fill(&group, epoch).await;
    let end = group.log().last_log_id();
    let received = || (log.last_log_id() == end).then_some(());
    until("the follower to hold all entries in memory", received).await;
    trim(&group).await;

    // The leader sends its snapshot within half a second. A refusal cannot be observed from here.
    for _ in 0..30 {
        assert!(acknowledged() <= log.durable_log_id());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.disks[&hung].release();
    let caught_up = || (acknowledged() >= end).then_some(());
    until("the follower to acknowledge all entries", caught_up).await;
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_disk_installs_a_snapshot() {
    const LOCAL: RaftGroupId = RaftGroupId(1001);
    let mut cluster = TestCluster::start(3).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "first").await;
    for machine in machines.values() {
        until("all to have it", || machine.has("first").then_some(())).await;
    }
    let (leader, epoch) = cluster.leader(GROUP).await;
    let full = machines.keys().copied().find(|&id| id != leader).unwrap();
    cluster.stop(full).await;
    let group = cluster.group(leader, GROUP);
    fill(&group, epoch).await;
    for &node in cluster.nodes.keys() {
        trim(&cluster.group(node, GROUP)).await;
    }

    cluster.disk_reserve_bytes = 1 << 60;
    cluster.start_node(full).await;
    cluster.connect();
    // A store checks its free space only when it has something to write.
    let mut spec = cluster.spec(LOCAL, full, LogKind::Data);
    spec.founders.retain(|voter| voter.node_id == full);
    cluster.open_spec(full, spec).await;
    cluster.propose(LOCAL, "local").await;
    let status = cluster.nodes[&full].journal.status();
    let is_full = || matches!(*status.borrow(), StoreStatus::Full { disk: true, .. });
    until("a full disk", || is_full().then_some(())).await;

    cluster.open_on(full, GROUP, LogKind::Data).await;
    let log = cluster.group(full, GROUP).log().clone();
    let end = group.log().high_watermark();
    until("the follower to catch up", || {
        (log.high_watermark() >= end).then_some(())
    })
    .await;
    assert!(log.first_offset() > Offset::ZERO);
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_with_a_damaged_snapshot_stays_closed_for_the_healer() {
    let mut cluster = TestCluster::start(1).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (node, epoch) = cluster.leader(GROUP).await;
    let group = cluster.group(node, GROUP);
    fill(&group, epoch).await;
    trim(&group).await;
    fill(&group, epoch).await;
    let start = group.log().log_start().unwrap().index.next();
    drop(group);
    cluster.nodes[&node]
        .journal
        .seal(floe_model::Level::BUDGETS_AND_REPAIR)
        .await
        .unwrap();
    cluster.stop(node).await;
    let name = format!("p/{:016x}/{:020}.state", GROUP.0, start.0);
    std::fs::write(cluster.dirs[&node].path().join(name), b"garbage").unwrap();

    cluster.start_node(node).await;
    let (raft, spec) = (
        cluster.nodes[&node].raft.clone(),
        cluster.spec(GROUP, node, LogKind::Data),
    );
    let machine = Box::new(crate::cluster::AppliedLog::default());
    let opened = cluster.nodes[&node].run(async move { raft.open_group(spec, machine).await });
    let refused = opened.await.map(|_| ());
    assert!(
        matches!(refused, Err(floe_raft::OpenRaftGroupError::Healing { .. })),
        "{refused:?}"
    );
    assert!(
        cluster.nodes[&node]
            .journal
            .group(GROUP)
            .unwrap()
            .awaits_healing()
    );
    cluster.shutdown();
}

/// Appends some segments.
async fn fill(group: &RaftGroup, epoch: LeaderEpoch) {
    for _ in 0..60 {
        let proposal = Proposal::Data(vec![batch(4096)]);
        group.propose(epoch, proposal).await.unwrap();
    }
}

/// Drops all segments but the last, once they are synced.
async fn trim(group: &RaftGroup) {
    let rolled = || (group.log().segments().len() > 2).then_some(());
    until("segments to roll", rolled).await;
    let starts = group.log().segments();
    let before = starts[starts.len() - 1].base_offset;
    let trimmed = async {
        while !group.trim(before).await.unwrap() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let trimmed = tokio::time::timeout(Duration::from_secs(20), trimmed).await;
    trimmed.expect("segments are synced in time");
    until("the log to be trimmed", || group.log().log_start()).await;
}

pub(crate) fn batch(value_bytes: usize) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: 1,
        key: None,
        value: Some(vec![7; value_bytes].into()),
        headers: Vec::new(),
    });
    StampedBatch::split(builder.build()).unwrap()
}
