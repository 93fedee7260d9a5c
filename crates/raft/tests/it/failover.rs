//! Failover after a leader crashes, stops or is cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_journal::LogKind;
use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_raft::{OnFullDisk, Proposal, ProposeError, RaftConfig, RoleState};
use tokio::time::Instant;

use crate::cluster::{AppliedLog, TestCluster, generous_timeouts, until};

const GROUP: RaftGroupId = RaftGroupId(1000);

fn others(node: NodeId) -> Vec<NodeId> {
    others_of(3, node)
}

fn others_of(count: u32, node: NodeId) -> Vec<NodeId> {
    let all = (1..=count).map(NodeId);
    all.filter(|other| *other != node).collect()
}

/// A leader that gets no CPU for a moment is not fenced.
fn patient(node: NodeId) -> RaftConfig {
    RaftConfig {
        suspect_after: Duration::from_millis(1200),
        fence_after: Duration::from_secs(2),
        ..RaftConfig::new(node)
    }
}

/// A cluster with its state machines and its leader.
type LedCluster = (
    TestCluster,
    BTreeMap<NodeId, AppliedLog>,
    (NodeId, LeaderEpoch),
);

/// Starts a cluster with production's timeouts, whose group has committed "before".
async fn led(count: u32) -> LedCluster {
    led_with(count, RaftConfig::new).await
}

/// Tests that need no detection of a silent node pass generous timeouts, so that a busy machine fences no leader.
async fn led_with(count: u32, config: fn(NodeId) -> RaftConfig) -> LedCluster {
    let cluster = TestCluster::start_with(count, config).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let leader = cluster.leader(GROUP).await;
    (cluster, machines, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_nothing_is_lost() {
    let mut cluster = TestCluster::start_with(3, RaftConfig::new).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    for n in 0..10 {
        cluster.propose(GROUP, &format!("before {n}")).await;
    }
    let (leader, _) = cluster.leader(GROUP).await;
    cluster.kill(leader);
    cluster.propose(GROUP, "after").await;
    for node in others(leader) {
        until("all applied", || machines[&node].has("after").then_some(())).await;
        assert_eq!(machines[&node].len(), 11);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_leader_is_replaced_and_rejoins_as_follower() {
    let (cluster, machines, (leader, epoch)) = led(3).await;
    for other in others(leader) {
        cluster.cuts.cut_both(leader, other);
    }
    let fenced = || {
        let role = cluster.group(leader, GROUP).role();
        (role.state == RoleState::Fenced).then_some(())
    };
    until("the cut off leader to fence itself", fenced).await;
    let next = || cluster.serving(GROUP).filter(|(node, _)| *node != leader);
    let (_, next_epoch) = until("another leader", next).await;
    assert!(next_epoch > epoch);
    cluster.propose(GROUP, "meanwhile").await;
    assert!(!machines[&leader].has("meanwhile"));
    cluster.cuts.heal();
    let caught_up = || machines[&leader].has("meanwhile").then_some(());
    until("the old leader to follow", caught_up).await;
    let role = cluster.group(leader, GROUP).role();
    assert_eq!(role.state, RoleState::Follower);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_cut_link_deposes_nobody() {
    let cluster = TestCluster::start_with(3, patient).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (leader, epoch) = cluster.leader(GROUP).await;
    let other = others(leader)[0];
    cluster.cuts.cut_both(leader, other);
    let suspects = || cluster.nodes[&other].raft.suspects(leader).then_some(());
    until("one node to suspect the leader", suspects).await;
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(1500) {
        cluster.propose(GROUP, "during").await;
        assert_eq!(cluster.leader(GROUP).await, (leader, epoch));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_one_way_cut_leaves_a_leader_that_commits() {
    one_way_cuts_leave_a_leader(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_one_way_cut_of_five_nodes_leaves_a_leader_that_commits() {
    one_way_cuts_leave_a_leader(5).await;
}

async fn one_way_cuts_leave_a_leader(count: u32) {
    let (cluster, ..) = led(count).await;
    for from in (1..=count).map(NodeId) {
        for to in others_of(count, from) {
            cluster.cuts.cut(from, to);
            commits_under_a_cut(&cluster, &format!("{from} to {to}")).await;
            cluster.cuts.heal();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_cut_link_of_five_nodes_leaves_a_leader_that_commits() {
    let (cluster, ..) = led(5).await;
    for a in (1..=5).map(NodeId) {
        for b in (a.0 + 1..=5).map(NodeId) {
            cluster.cuts.cut_both(a, b);
            commits_under_a_cut(&cluster, &format!("{a} and {b}")).await;
            cluster.cuts.heal();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_elects_without_a_live_founder_that_never_opens_it() {
    let cluster = TestCluster::start_with(3, RaftConfig::new).await;
    for node in [2, 3].map(NodeId) {
        cluster.open_on(node, GROUP, LogKind::Data).await;
    }
    cluster.propose(GROUP, "without the first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_nobody_waits_for_leaves_a_group_that_can_be_written() {
    let (mut cluster, _, (leader, _)) = led_with(3, generous_timeouts).await;
    let target = others(leader)[0];
    cluster.kill(target);
    let transfer = cluster.group(leader, GROUP);
    let waited = tokio::time::timeout(Duration::from_millis(20), transfer.transfer_to(target));
    assert!(waited.await.is_err(), "handed over to a node that is dead");
    cluster.propose(GROUP, "after").await;
}

/// Observes the group for long enough that a failure would be detected and an election would
/// follow.
async fn commits_under_a_cut(cluster: &TestCluster, cut: &str) {
    let cut_at = Instant::now();
    while cut_at.elapsed() < Duration::from_millis(700) {
        let begun = Instant::now();
        cluster.propose(GROUP, &format!("cut: {cut}")).await;
        let elapsed = begun.elapsed();
        // Several elections, also on a busy machine.
        assert!(elapsed < Duration::from_secs(10), "{cut}: {elapsed:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_own_journal_hangs_commits_with_the_two_others() {
    let (cluster, _, (leader, _)) = led_with(3, generous_timeouts).await;
    cluster.disks[&leader].hang();
    cluster.propose(GROUP, "during").await;
}

/// The followers still commit for such a leader, so its proposals are not stuck. But its node can no longer
/// follow the metadata or complete a leadership transfer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_keeps_hanging_is_replaced_unless_it_is_the_only_replica() {
    const ALONE: RaftGroupId = RaftGroupId(GROUP.0 + 1);
    let cluster = TestCluster::start_with(3, |node| RaftConfig {
        disk_hangs_after: Duration::from_millis(300),
        ..RaftConfig::new(node)
    })
    .await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let (hanging, led_in) = cluster.leader(GROUP).await;
    let mut spec = cluster.spec(ALONE, hanging, LogKind::Data);
    spec.founders.retain(|voter| voter.node_id == hanging);
    cluster.open_spec(hanging, spec).await;
    let alone = cluster.group(hanging, ALONE);
    let epoch = until("the only replica leads", || alone.role().serving_epoch()).await;

    cluster.disks[&hanging].hang();
    let group = cluster.group(hanging, GROUP);
    let command = Proposal::Control(bytes::Bytes::from_static(b"during"), OnFullDisk::Accept);
    let during = tokio::spawn(group.propose(led_in, command));
    until("another node leads", || {
        let mut successors = others(hanging).into_iter();
        successors.find_map(|node| cluster.group(node, GROUP).role().serving_epoch())
    })
    .await;
    let is_fenced = || group.role().serving_epoch().is_none().then_some(());
    until("the former leader stops serving", is_fenced).await;
    assert_eq!(alone.role().serving_epoch(), Some(epoch));

    cluster.disks[&hanging].release();
    cluster.propose(GROUP, "after").await;
    drop(during.await.unwrap());
}

/// Control connections work and the peers are reached, but nothing commits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_proposals_hang_in_the_journals_withdraws() {
    let (cluster, _, (leader, epoch)) = led_with(3, generous_timeouts).await;
    let stuck = [leader, others(leader)[0]];
    for node in stuck {
        cluster.disks[&node].hang();
    }
    let group = cluster.group(leader, GROUP);
    let command = Proposal::Control(bytes::Bytes::from_static(b"waits"), OnFullDisk::Accept);
    let waiting = tokio::spawn(group.propose(epoch, command));
    let begun = Instant::now();
    let withdrawn = || (group.role().serving_epoch().is_none()).then_some(());
    until("the stuck leader to withdraw", withdrawn).await;
    let elapsed = begun.elapsed();
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
    let refused = Proposal::Control(bytes::Bytes::from_static(b"refused"), OnFullDisk::Accept);
    assert!(group.propose(epoch, refused).await.is_err());
    for node in stuck {
        cluster.disks[&node].release();
    }
    cluster.propose(GROUP, "after").await;
    // The new leader has the entry, whether or not the proposer learned the outcome.
    drop(waiting.await.unwrap());
    let (leader, _) = cluster.leader(GROUP).await;
    let end = cluster.group(leader, GROUP).log().durable_log_id();
    assert!(end.is_some());
}

/// Such a leader accepts no proposal, so no proposal can reveal that it is stuck.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_that_cannot_update_its_only_follower_is_replaced() {
    let mut cluster = TestCluster::start_with(3, patient).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let (healthy, epoch) = cluster.leader(GROUP).await;
    let (hindered, lagging) = (others(healthy)[0], others(healthy)[1]);
    until("all applied", || {
        machines[&lagging].has("before").then_some(())
    })
    .await;
    cluster.stop(lagging).await;
    let large = Proposal::Data(vec![crate::replication::batch(200_000)]);
    cluster
        .group(healthy, GROUP)
        .propose(epoch, large)
        .await
        .unwrap();
    cluster.kill(healthy);
    cluster.cuts.stall_large_writes(hindered);
    cluster.cuts.cut_both(healthy, hindered);

    let group = cluster.group(hindered, GROUP);
    for node in [lagging, healthy] {
        cluster.start_node(node).await;
        cluster.connect();
        cluster.open_on(node, GROUP, LogKind::Data).await;
        let is_elected =
            || (group.role().state == RoleState::Leader { ready: false }).then_some(());
        if node == lagging {
            until("the hindered node to be elected", is_elected).await;
        }
    }
    cluster.propose(GROUP, "after").await;
    assert_ne!(cluster.leader(GROUP).await.0, hindered);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_on_a_saturated_disk_waits_longer_for_its_followers() {
    let cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let (leader, epoch) = cluster.leader(GROUP).await;
    let group = cluster.group(leader, GROUP);
    let large = || Proposal::Data(vec![crate::replication::batch(900_000)]);
    // Each write of the leader takes 150 ms.
    for _ in 0..12 {
        cluster.disks[&leader].hang();
        group.propose(epoch, large()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(150)).await;
        cluster.disks[&leader].release();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let followers = || others(leader).into_iter().map(|node| &cluster.disks[&node]);
    followers().for_each(|disk| disk.hang());
    let waiting = tokio::spawn(group.propose(epoch, large()));
    // Without the saturation, the leader would withdraw in this time.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let serving = group.role().serving_epoch();
    followers().for_each(|disk| disk.release());
    assert_eq!(serving, Some(epoch));
    waiting.await.unwrap().unwrap();
}

/// Openraft's default pre-vote succeeds without asking anyone. An isolated node would keep raising
/// its term and would depose the leader when it returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_follower_of_a_group_with_timers_comes_back_without_deposing_its_leader() {
    const ELECTION: Duration = Duration::from_millis(600);
    let cluster = TestCluster::start_with(3, |node| RaftConfig {
        suspect_after: ELECTION,
        ..patient(node)
    })
    .await;
    let machines = cluster.open(RaftGroupId::METADATA, LogKind::State).await;
    cluster.propose(RaftGroupId::METADATA, "before").await;
    let (leader, _) = cluster.leader(RaftGroupId::METADATA).await;
    let away = others(leader)[0];
    for other in others(away) {
        cluster.cuts.cut_both(away, other);
    }
    // Time for several elections, each due after at most twice the shortest timeout.
    tokio::time::sleep(ELECTION * 8).await;
    cluster.propose(RaftGroupId::METADATA, "meanwhile").await;
    let (leader, epoch) = cluster.leader(RaftGroupId::METADATA).await;
    cluster.cuts.heal();
    let caught_up = || machines[&away].has("meanwhile").then_some(());
    until("the follower to catch up", caught_up).await;
    assert_eq!(cluster.leader(RaftGroupId::METADATA).await, (leader, epoch));
}

/// Openraft drops the responders of what it has not committed when it stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_whose_leader_stops_has_an_unknown_outcome() {
    let (cluster, _, (leader, epoch)) = led_with(3, generous_timeouts).await;
    for other in others(leader) {
        cluster.disks[&other].hang();
    }
    let group = cluster.group(leader, GROUP);
    let before = group.log().last_log_id();
    let command = Proposal::Control(bytes::Bytes::from_static(b"waits"), OnFullDisk::Accept);
    let waiting = tokio::spawn(group.propose(epoch, command));
    let written = || (group.log().durable_log_id() > before).then_some(());
    until("the leader to have it", written).await;
    let raft = cluster.nodes[&leader].raft.clone();
    cluster.nodes[&leader]
        .run(async move { raft.shutdown().await })
        .await;
    let outcome = waiting.await.unwrap();
    assert!(matches!(outcome, Err(ProposeError::Unknown)), "{outcome:?}");
}

/// With openraft's default leases, an idle leader would refuse writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_still_accepts_writes() {
    let cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let leader = cluster.leader(GROUP).await;
    // Longer than the vote timeout (2 s) that openraft would derive a lease from.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    cluster.propose(GROUP, "after").await;
    assert_eq!(cluster.leader(GROUP).await, leader);
}

/// Openraft never repeats a failed election by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_without_a_majority_is_tried_again() {
    let cluster = TestCluster::start_with(3, |node| RaftConfig {
        election_retry: Duration::from_millis(50),
        ..RaftConfig::new(node)
    })
    .await;
    let first = NodeId(1);
    cluster.open_on(first, GROUP, LogKind::Data).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(cluster.serving(GROUP), None);
    cluster.open_on(NodeId(2), GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "with two of three").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_whose_preferred_leader_is_dead_elects_another() {
    let mut cluster = TestCluster::start_with(3, RaftConfig::new).await;
    let first = NodeId(1);
    cluster.kill(first);
    for node in others(first) {
        cluster.open_on(node, GROUP, LogKind::Data).await;
    }
    cluster.propose(GROUP, "without the first founder").await;
    let voters = cluster.group(NodeId(2), GROUP).voters();
    assert_eq!(voters, cluster.founders(GROUP));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_group_in_a_live_node_gets_another_leader() {
    let (cluster, _, (leader, _)) = led(3).await;
    let raft = cluster.nodes[&leader].raft.clone();
    let closed = cluster.nodes[&leader].run(async move { raft.close_group(GROUP).await });
    closed.await;
    let next = || cluster.serving(GROUP).filter(|(node, _)| *node != leader);
    until("another leader", next).await;
    cluster.propose(GROUP, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_on_request_and_at_shutdown() {
    let (cluster, _, (leader, epoch)) = led_with(3, generous_timeouts).await;
    let target = others(leader)[0];
    let begun = Instant::now();
    let next_epoch = loop {
        assert!(begun.elapsed() < Duration::from_secs(20), "never moved");
        let (from, _) = cluster.leader(GROUP).await;
        // If the target does not take over in time, any voter may be elected.
        let to = if from == target { leader } else { target };
        let moved = cluster.group(from, GROUP).transfer_to(to).await.is_ok();
        let (now, next_epoch) = cluster.leader(GROUP).await;
        if moved && now == target {
            break next_epoch;
        }
    };
    assert!(next_epoch > epoch);
    cluster.nodes[&target]
        .raft
        .transfer_all(Duration::from_secs(2))
        .await;
    let gone = || cluster.serving(GROUP).filter(|(node, _)| *node != target);
    until("leadership to go elsewhere", gone).await;
    cluster.propose(GROUP, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_follower_of_an_idle_group_takes_over_when_it_is_asked() {
    // The test checks that nothing is sent, so there is no event to wait for.
    let idle = || tokio::time::sleep(Duration::from_millis(700));
    let (mut cluster, ..) = led(3).await;
    // On a busy machine any single transfer may take too long.
    for _ in 0..3 {
        let (leader, _) = cluster.leader(GROUP).await;
        let target = others(leader)[0];
        idle().await;
        cluster.stop(target).await;
        cluster.start_node(target).await;
        cluster.connect();
        idle().await;
        cluster.open_on(target, GROUP, LogKind::Data).await;
        idle().await;
        let group = cluster.group(leader, GROUP);
        if group.transfer_to(target).await.is_ok() {
            return;
        }
    }
    panic!("the follower never took over");
}

/// Openraft refuses writes while it transfers, for ever if the follower never answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_to_a_dead_follower_leaves_a_group_that_accepts_writes() {
    let (cluster, _, (leader, _)) = led(3).await;
    let target = others(leader)[0];
    cluster.cuts.cut_both(leader, target);
    cluster.cuts.cut_both(target, others(leader)[1]);
    let refused = cluster.group(leader, GROUP).transfer_to(target).await;
    assert!(refused.is_err());
    cluster.propose(GROUP, "after").await;
}

/// A caller that gets no answer repeats its request while the first transfer is still running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_that_are_asked_for_again_and_again_leave_a_group_that_accepts_writes() {
    let (cluster, _, (leader, _)) = led(3).await;
    let target = others(leader)[0];
    cluster.cuts.cut_both(leader, target);
    cluster.cuts.cut_both(target, others(leader)[1]);
    let mut transfers = tokio::task::JoinSet::new();
    for _ in 0..40 {
        for node in [leader, others(leader)[1]] {
            let group = cluster.group(node, GROUP);
            transfers.spawn(async move { group.transfer_to(target).await });
        }
        tokio::time::sleep(Duration::from_millis(75)).await;
    }
    while let Some(outcome) = transfers.join_next().await {
        assert!(outcome.unwrap().is_err());
    }
    cluster.propose(GROUP, "after").await;
}

/// The vote that ends a failed transfer must not name the target, which would consider itself a
/// candidate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_that_missed_a_transfer_to_itself_follows_again() {
    let (cluster, machines, (former, _)) = led(3).await;
    for other in others(former) {
        cluster.cuts.cut_both(former, other);
    }
    let next = || cluster.serving(GROUP).filter(|(node, _)| *node != former);
    let (leader, _) = until("another leader", next).await;
    let refused = cluster.group(leader, GROUP).transfer_to(former).await;
    assert!(refused.is_err());
    let voters = cluster.founders(GROUP);
    let candidate = cluster.group(leader, GROUP).ballot().candidate;
    assert!(
        !voters
            .iter()
            .any(|voter| voter.replica_id == candidate && voter.node_id == former)
    );
    cluster.cuts.heal();
    cluster.propose(GROUP, "after").await;
    let follows = || machines[&former].has("after").then_some(());
    until("the former leader to follow", follows).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_while_writes_go_on() {
    let (cluster, machines, (leader, epoch)) = led_with(3, generous_timeouts).await;
    let group = cluster.group(leader, GROUP);
    let writes = tokio::spawn(async move {
        let mut acked = 0;
        loop {
            let command =
                Proposal::Control(bytes::Bytes::from_static(b"write"), OnFullDisk::Accept);
            match group.propose(epoch, command).await {
                Ok(_) => acked += 1,
                Err(_) if group.role().epoch > epoch => return acked,
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    });
    let target = others(leader)[0];
    // Who leads in the end does not matter.
    drop(cluster.group(leader, GROUP).transfer_to(target).await);
    let acked = writes.await.unwrap();
    cluster.propose(GROUP, "after").await;
    let applied_all = || machines[&target].has("after").then_some(());
    until("the target to apply all", applied_all).await;
    let applied = machines[&target].applied();
    let written = applied.iter().filter(|command| *command == "write").count();
    assert!(written >= acked, "{written} of {acked}");
}
