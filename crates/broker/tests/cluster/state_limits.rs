//! The budgets of replicated state: growth is refused, and everything else goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_access::{
    AccessEdit, Acl, AclHost, NamePattern, Permission, Principal, ResourceKind, UserName,
};
use floe_broker::api::{
    Claimant, CommittedOffset, ConfigEdit, Error, Intent, StateKind, TopicPlan,
    TransactionalProducer,
};
use floe_broker::{Broker, NodeConfig};
use floe_metadata::{offsets_partition_of, transaction_partition_of};
use floe_model::{
    ErrorCode, GroupName, NodeId, Offset, PartitionIndex, TransactionOutcome, TransactionalId,
};
use floe_rpc::{SetReplication, TopicInfo};
use futures::future::join_all;

use crate::consumer_groups::{Partitions, beat, beaten_in};
use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, key_of, topic_name};
use crate::members::{claim, commit, commit_to, group, join, joined, leave, somewhere, synced};

const CARRY_OUT: Intent = Intent::CarryOut { limit: PATIENCE };

fn refused_kind<T: std::fmt::Debug>(outcome: Result<T, Error>) -> StateKind {
    match outcome {
        Err(Error::OverBudget(refusal)) => refusal.kind,
        other => panic!("not refused by a budget: {other:?}"),
    }
}

/// Groups that share their coordinator with [`group`].
fn neighbors() -> impl Iterator<Item = GroupName> {
    let names = (0..).map(|n| GroupName::new(format!("noisy-{n}")).unwrap());
    names.filter(|name| offsets_partition_of(name) == offsets_partition_of(&group()))
}

async fn join_with(cluster: &Cluster, group: &GroupName, bytes: usize) -> Result<(), Error> {
    let mut request = join(None, "a", None);
    request.protocols[0].metadata.resize(bytes, 0);
    let ask = |broker: Broker| {
        let request = request.clone();
        async move { broker.join_classic_group(group.clone(), request).await }
    };
    somewhere(cluster, ask).await.map(drop)
}

fn plan(name: &str, partitions: u32) -> TopicPlan {
    TopicPlan {
        name: topic_name(name),
        partitions: Some(partitions),
        replication: None,
        nodes: None,
        configs: BTreeMap::new(),
    }
}

fn groups_of(config: &mut NodeConfig, share_bytes: u64) {
    config.state_limits.groups_bytes = 8 * share_bytes;
    config.classic_groups.initial_rebalance_delay_ms = 0;
}

/// The member of [`group`] leaves, and another one joins, gets its assignment and commits.
async fn replace_member(cluster: &Cluster, topic: &TopicInfo, former: &str, next: &str) {
    leave(cluster, former).await;
    let generation = joined(cluster, &join(None, next, None)).await.generation;
    let member = claim(next, generation);
    synced(cluster, member.clone(), &[(next, 1)]).await.unwrap();
    commit(cluster, topic, Claimant::Member(member), 1)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_groups_fill_the_budget_and_nothing_else_stops() {
    let mut cluster = Cluster::start_with(1, |config| groups_of(config, 256 << 10)).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    joined(&cluster, &join(None, "a", None)).await;
    let mut names = neighbors();
    let large: Vec<_> = names.by_ref().take(20).collect();
    let outcomes = join_all(large.iter().map(|name| join_with(&cluster, name, 10 << 10))).await;
    let (accepted, refused): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(Result::is_ok);
    assert_eq!(accepted.len(), 5);
    assert!(
        refused
            .into_iter()
            .all(|one| refused_kind(one) == StateKind::Groups)
    );
    // Groups without members take the rest.
    let mut standalone = Vec::new();
    let refused = loop {
        let name = names.next().unwrap();
        let outcome = commit_to(&cluster, &name, (&topic, 0), Claimant::Standalone, 1).await;
        if outcome.is_err() {
            assert_eq!(refused_kind(outcome), StateKind::Groups);
            break name;
        }
        standalone.push(name);
        assert!(standalone.len() < 20);
    };
    let modern = beaten_in(&cluster, &refused, beat("a", 0, Partitions::new())).await;
    assert_eq!(refused_kind(modern), StateKind::Groups);
    let broker = cluster.broker(1);
    assert_eq!(
        broker.listed_groups().await.unwrap().len(),
        6 + standalone.len()
    );
    let metrics = broker.metrics_text();
    assert!(
        metrics.contains("floe_budget_limit{kind=\"groups_bytes\"} 262144"),
        "{metrics}"
    );
    assert!(
        metrics.contains("floe_budget_used{kind=\"groups_bytes\"} 26"),
        "{metrics}"
    );
    replace_member(&cluster, &topic, "a", "member-with-a-longer-id").await;
    create_topic(&broker, "other", 1).await;
    broker.delete_topic(topic_name("other")).await.unwrap();
    broker.delete_group(standalone[0].clone()).await.unwrap();
    eventually("the deleted group has made room", || async {
        let committed = commit_to(&cluster, &refused, (&topic, 0), Claimant::Standalone, 1);
        committed.await.is_ok()
    })
    .await;

    // The same state is now far beyond the budget, as after an upgrade.
    drop(broker);
    cluster.stop_node(NodeId(1)).await;
    cluster.tune(|config| groups_of(config, 64 << 10));
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let refused = join_with(&cluster, &names.next().unwrap(), 100).await;
    assert_eq!(refused_kind(refused), StateKind::Groups);
    replace_member(&cluster, &topic, "member-with-a-longer-id", "b").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_budget_of_offsets_accepts_commits_that_replace_offsets() {
    let cluster = Cluster::start_with(1, |config| {
        config.state_limits.offsets_bytes = 8 * (16 << 10)
    })
    .await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    let offset_of = |partition, bytes| {
        let committed = CommittedOffset {
            offset: Offset(0),
            leader_epoch: None,
            metadata: "m".repeat(bytes),
        };
        vec![(key_of(&topic, partition), committed)]
    };
    let store = async |name: &GroupName, partition, bytes| {
        let ask = |broker: Broker| {
            let (name, offsets) = (name.clone(), offset_of(partition, bytes));
            async move {
                broker
                    .store_offsets(name, Claimant::Standalone, offsets)
                    .await
            }
        };
        somewhere(&cluster, ask).await
    };
    let (ours, other) = (group(), neighbors().next().unwrap());
    store(&ours, 0, 4000).await.unwrap();
    assert_eq!(
        refused_kind(store(&other, 0, 2000).await),
        StateKind::Offsets
    );
    store(&ours, 1, 2400).await.unwrap();
    assert_eq!(
        refused_kind(store(&ours, 2, 2000).await),
        StateKind::Offsets
    );
    assert_eq!(refused_kind(store(&other, 0, 0).await), StateKind::Offsets);
    store(&ours, 0, 4000).await.unwrap();
    store(&ours, 2, 0).await.unwrap();

    let producer = init(&cluster, &TransactionalId::new("t").unwrap())
        .await
        .unwrap();
    let stage = |broker: Broker| {
        let (producer, offsets) = (producer.clone(), offset_of(2, 0));
        async move {
            broker
                .stage_offsets(producer, true, group(), None, offsets)
                .await
        }
    };
    somewhere(&cluster, stage).await.unwrap();

    broker.delete_group(ours).await.unwrap();
    store(&other, 0, 2000).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn a_cancelled_commit_keeps_its_share_of_the_budget_until_it_is_applied() {
    const PARTITIONS: u32 = 6;
    let cluster = Cluster::start_with(1, |config| {
        config.state_limits.offsets_bytes = 8 * (16 << 10)
    })
    .await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", PARTITIONS).await;
    let store = |partition, bytes| {
        let committed = CommittedOffset {
            offset: Offset(0),
            leader_epoch: None,
            metadata: "m".repeat(bytes),
        };
        let offsets = vec![(key_of(&topic, partition), committed)];
        Box::pin(broker.store_offsets(group(), Claimant::Standalone, offsets))
    };
    eventually("the coordinator", async || store(0, 0).await.is_ok()).await;

    // The first poll asks the coordinator, which answers in order. The second poll proposes the commit.
    let mut commits = Vec::from_iter((1..PARTITIONS).map(|partition| store(partition, 4000)));
    for commit in &mut commits {
        assert!(futures::poll!(commit).is_pending());
    }
    store(0, 0).await.unwrap();
    for mut commit in commits {
        drop(futures::poll!(&mut commit));
    }

    // This commit is applied after the cancelled ones, of which the budget fits one.
    store(0, 0).await.unwrap();
    let stored = broker.stable_offsets(&group(), None).await.unwrap();
    assert_eq!(stored.committed.len(), 2);
    cluster.stop().await;
}

async fn init(cluster: &Cluster, id: &TransactionalId) -> Result<TransactionalProducer, Error> {
    let ask =
        |broker: Broker| async move { broker.init_transactions(id.clone(), 60_000, None).await };
    Ok(TransactionalProducer {
        transactional_id: id.clone(),
        identity: somewhere(cluster, ask).await?,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_transactional_ids_run_transactions_in_a_full_budget() {
    let cluster = Cluster::start_with(1, |config| {
        config.state_limits.transactions_bytes = 8 * 2000
    })
    .await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 2).await;
    let ids = (100..).map(|n| TransactionalId::new(format!("t{n}")).unwrap());
    let ids: Vec<_> = ids
        .filter(|id| transaction_partition_of(id) == 0)
        .take(20)
        .collect();
    let outcomes = join_all(ids.iter().map(|id| init(&cluster, id))).await;
    let (mut accepted, refused): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(Result::is_ok);
    assert_eq!(accepted.len(), 5);
    assert!(
        refused
            .into_iter()
            .all(|one| refused_kind(one) == StateKind::Transactions)
    );
    let known = accepted.remove(0).unwrap().transactional_id;
    let producer = init(&cluster, &known).await.unwrap();
    let partitions = vec![key_of(&topic, 0), key_of(&topic, 1)];
    broker
        .add_partitions_to_transaction(producer.clone(), partitions)
        .await
        .unwrap();
    broker
        .end_transaction(producer, TransactionOutcome::Commit, false)
        .await
        .unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_that_are_created_through_all_nodes_at_once_stay_within_the_limit() {
    let cluster = Cluster::start_with(3, |config| config.state_limits.replicas = 5).await;
    let brokers = cluster.brokers();
    let creations = brokers.iter().cycle().take(9).enumerate();
    let creations =
        creations.map(|(n, broker)| broker.make_topic(plan(&format!("t{n}"), 2), CARRY_OUT));
    let (created, refused): (Vec<_>, Vec<_>) = join_all(creations)
        .await
        .into_iter()
        .partition(Result::is_ok);
    assert_eq!(created.len(), 2);
    for refusal in refused.into_iter().map(Result::unwrap_err) {
        assert_eq!(refusal.code(), ErrorCode::InvalidRequest);
        assert!(
            refusal.to_string().contains("limits.replicas_per_node"),
            "{refusal}"
        );
    }
    let dry_run = brokers[0].make_topic(plan("next", 2), Intent::Check).await;
    assert_eq!(refused_kind(dry_run), StateKind::Replicas);
    let topic_id = created[0].as_ref().unwrap().topic_id;
    brokers[1].delete_topic_with_id(topic_id).await.unwrap();
    create_topic(&brokers[2], "next", 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_creation_counts_against_the_limit_after_its_caller_has_given_up() {
    let cluster = Cluster::start_with(1, |config| config.state_limits.replicas = 3).await;
    let broker = cluster.broker(1);
    let write_delay = Duration::from_millis(200);
    cluster.slow_disks(write_delay);

    let abandoned = broker.make_topic(plan("first", 2), CARRY_OUT);
    drop(tokio::time::timeout(write_delay / 4, abandoned).await);
    let second = broker.make_topic(plan("second", 2), CARRY_OUT).await;

    // On a busy machine, the first request may end before it is proposed.
    match broker.topic_named(&topic_name("first")) {
        Some(_) => assert_eq!(refused_kind(second), StateKind::Replicas),
        None => drop(second.unwrap()),
    }

    cluster.slow_disks(Duration::ZERO);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_and_users_have_budgets_of_their_own() {
    let cluster = Cluster::start_with(1, |config| {
        (
            config.state_limits.topics_bytes,
            config.state_limits.access_bytes,
        ) = (4 << 10, 3 << 10);
    })
    .await;
    let (broker, name) = (cluster.broker(1), topic_name("orders"));
    create_topic(&broker, "orders", 1).await;
    let throttle = |replicas: usize| {
        let key = "leader.replication.throttled.replicas".to_owned();
        let list: Vec<_> = (0..replicas).map(|n| format!("{n}:1")).collect();
        let edits = BTreeMap::from([(key, ConfigEdit::Set(list.join(",")))]);
        broker.edit_topic_config(&name, false, edits, CARRY_OUT)
    };
    assert_eq!(refused_kind(throttle(1000).await), StateKind::Topics);
    throttle(2).await.unwrap();
    let administrator = Principal {
        is_local_administrator: true,
        ..Principal::user(UserName::new("admin").unwrap(), [127, 0, 0, 1].into())
    };
    let set = |name: &str, is_superuser| {
        let user = UserName::new(name).unwrap();
        broker.alter_access(
            &administrator,
            vec![AccessEdit::SetSuperuser { user, is_superuser }],
        )
    };
    set("a", true).await.unwrap();
    set("b", true).await.unwrap();
    assert_eq!(refused_kind(set("c", true).await), StateKind::Access);
    set("b", false).await.unwrap();
    set("c", true).await.unwrap();
    let add = |permission| {
        let acl = Acl {
            kind: ResourceKind::Topic,
            name: NamePattern::Any,
            user: None,
            permission,
            operation: None,
            host: AclHost::Any,
        };
        let edit = AccessEdit::AddRule(acl.into_rule().unwrap());
        broker.alter_access(&administrator, vec![edit])
    };
    assert_eq!(
        refused_kind(add(Permission::Allow).await),
        StateKind::Access
    );
    add(Permission::Deny).await.unwrap();
    let metrics = broker.metrics_text();
    for (kind, count) in [("users", 2), ("acls", 1), ("quota_entities", 0)] {
        let line = format!("floe_budget_used{{kind=\"{kind}\"}} {count}\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_can_be_shortened_in_a_full_budget() {
    let cluster = Cluster::start_with(1, |config| config.state_limits.topics_bytes = 1500).await;
    let (broker, name) = (cluster.broker(1), topic_name("orders"));
    create_topic(&broker, "orders", 1).await;
    let shorter = ConfigEdit::Set("60000".to_owned());
    let edits = BTreeMap::from([("retention.ms".to_owned(), shorter)]);
    let edited = broker.edit_topic_config(&name, false, edits, CARRY_OUT);
    edited.await.unwrap();
    let refused = broker.make_topic(plan("next", 1), CARRY_OUT).await;
    assert_eq!(refused_kind(refused), StateKind::Topics);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_higher_replication_factor_obeys_the_limit_and_reassignments_have_a_reserve() {
    let cluster = Cluster::start_with(3, |config| config.state_limits.replicas = 4).await;
    let (broker, name) = (cluster.broker(1), topic_name("orders"));
    let single = TopicPlan {
        replication: Some(1),
        ..plan("orders", 6)
    };
    broker.make_topic(single, CARRY_OUT).await.unwrap();
    let resize = |replication| {
        let topic = name.clone();
        broker.set_replication(SetReplication { topic, replication })
    };
    let refusal = resize(3).await.unwrap_err();
    assert!(
        refusal
            .to_string()
            .contains("6 partition replicas, but the limit is 4"),
        "{refusal}"
    );
    assert_eq!(resize(1).await, Ok(0), "no partition has changed");
    let mut refusals = Vec::new();
    for index in (0..6).map(PartitionIndex) {
        let moved = broker.move_replicas(&name, index, Some(vec![NodeId(1)]), PATIENCE);
        refusals.extend(moved.await.err().map(|refusal| refusal.to_string()));
    }
    assert_eq!(refusals.len(), 1, "{refusals:?}");
    assert!(refusals[0].contains("6 partition replicas"), "{refusals:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_segments_stop_at_the_budget_and_records_are_still_accepted() {
    let mut cluster = Cluster::start_with(1, |config| config.state_limits.segments = 4).await;
    let broker = cluster.broker(1);
    let (name, key) = (
        topic_name("short"),
        key_of(&create_topic(&broker, "short", 1).await, 0),
    );
    let edits = BTreeMap::from([("segment.ms".to_owned(), ConfigEdit::Set("1".to_owned()))]);
    broker
        .edit_topic_config(&name, false, edits, CARRY_OUT)
        .await
        .unwrap();
    eventually("the full budget is reported", || async {
        cluster.produce(key, &batch(&["x"], None)).await;
        let findings = broker.findings().findings;
        findings
            .iter()
            .any(|one| one.what.contains("budget for segments (4)"))
    })
    .await;
    let metrics = broker.metrics_text();
    let mut lines = metrics.lines();
    let used = lines.find_map(|line| line.strip_prefix("floe_budget_used{kind=\"segments\"} "));
    let used: usize = used.unwrap().parse().unwrap();
    for _ in 0..100 {
        cluster.produce(key, &batch(&["x"], None)).await;
    }
    let group = broker.status().partitions[0].raft_group;
    drop(broker);
    cluster.stop_node(NodeId(1)).await;
    // The count may have missed a roll in progress and the active segment.
    let files = cluster.segments(NodeId(1), group).len();
    assert!((3..=used + 2).contains(&files), "{files} after {used}");
    cluster.stop().await;
}
