//! Followers that serve consumers under a read lease (KIP-392).

use std::time::{Duration, Instant};

use floe_broker::Broker;
use floe_broker::api::{
    Error, Fetch, Isolation, PartitionRead, Produce, ProducePart, ProduceTransaction,
    TransactionalProducer,
};
use floe_journal::LogKind;
use floe_model::{Acks, Level, NodeId, Offset, Sequence, TransactionOutcome, TransactionalId};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
use floe_rpc::PartitionKey;

use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, fetch, fetch_request, key_of, produce_with,
    send_produce,
};

/// A partition with one record, on three nodes.
struct Replicas {
    cluster: Cluster,
    key: PartitionKey,
    leader: Broker,
    follower: Broker,
}

impl Replicas {
    async fn on(cluster: Cluster) -> Self {
        let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
        cluster.produce(key, &batch(&["first"], None)).await;
        let (id, leader) = cluster.leader(key).await;
        let follower = cluster.broker(id.0 % 3 + 1);
        Self {
            cluster,
            key,
            leader,
            follower,
        }
    }

    /// Returns once the follower has served the record.
    async fn start() -> Self {
        let replicas = Self::on(Cluster::start(3).await).await;
        replicas.until_served(0).await;
        replicas
    }

    async fn read(&self, offset: i64, isolation: Isolation, wait_ms_max: u32) -> PartitionRead {
        let request = Fetch {
            isolation,
            ..Fetch::from(fetch_request(self.key, Offset(offset), wait_ms_max))
        };
        let replies = self.follower.fetch_from_replicas(request).await;
        replies.unwrap().remove(0)
    }

    /// Reads once the follower has a lease. It has none for a while after a renewal that took more than a second.
    async fn leased_read(
        &self,
        offset: i64,
        isolation: Isolation,
        wait_ms_max: u32,
    ) -> PartitionRead {
        let served = async {
            loop {
                let read = self.read(offset, isolation, wait_ms_max).await;
                if !matches!(read.outcome, Err(Error::NotLeader(_))) {
                    return read;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, served)
            .await
            .expect("a lease")
    }

    /// The offset after the records that the follower returns.
    async fn read_end(&self, offset: i64, wait_ms_max: u32) -> Result<i64, Error> {
        let read = self.read(offset, Isolation::ReadUncommitted, wait_ms_max);
        let batches = read.await.outcome?;
        Ok(batches.last().map_or(offset, |last| last.next_offset().0))
    }

    async fn until_served(&self, offset: i64) {
        eventually("a record from the follower", || async {
            self.read_end(offset, 100)
                .await
                .is_ok_and(|end| end > offset)
        })
        .await;
    }

    async fn until_referred_to_leader(&self) {
        eventually("a referral to the leader", || async {
            matches!(self.read_end(0, 0).await, Err(Error::NotLeader(_)))
        })
        .await;
    }

    fn preferred(&self) -> Option<NodeId> {
        let nearby = [self.follower.node_id()];
        self.leader
            .preferred_read_replica(self.key, Offset(0), &nearby)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_readers_serves_each_record_without_the_commit_delay() {
    let it = Replicas::start().await;
    eventually("a redirect", || async { it.preferred().is_some() }).await;
    let mut delays = Vec::new();
    for offset in 1..=21 {
        it.cluster.produce(it.key, &batch(&["next"], None)).await;
        let committed_at = Instant::now();
        let read = it.leased_read(offset, Isolation::ReadUncommitted, 20_000);
        let batches = read.await.outcome.unwrap();
        assert_eq!(batches.last().unwrap().next_offset(), Offset(offset + 1));
        delays.push(committed_at.elapsed());
    }
    // A delayed commit position would leave at the next multiple of 200 ms, or later.
    delays.sort_unstable();
    assert!(delays[10] < Duration::from_millis(100), "{delays:?}");
    let plain = fetch(&it.follower, it.key, Offset(0), 0).await;
    assert!(matches!(plain, Err(Error::NotLeader(_))), "{plain:?}");
    assert!(it.follower.metrics_text().contains("floe_read_leases 1\n"));
    it.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_does_not_serve_a_record_that_it_stores_but_is_not_committed() {
    let it = Replicas::start().await;
    // The follower receives the entry, but no other disk has it yet.
    for id in it.cluster.ids() {
        if id != it.follower.node_id() {
            it.cluster.slow_disk(id, Duration::from_millis(1_500));
        }
    }
    let unacknowledged = batch(&["second"], None);
    let sent = produce_with(&it.leader, it.key, unacknowledged, Acks::None);
    sent.await.unwrap();
    eventually("the entry in the follower's log", || async {
        let mut replicas = it.follower.replicas().into_iter();
        replicas.any(|replica| {
            let log = replica.log();
            log.kind() == LogKind::Data && log.next_offset() == Offset(2)
        })
    })
    .await;
    let served_end = it.read_end(0, 0).await.unwrap();
    let committed_end = it.leader.log_ends(it.key).unwrap().high_watermark;
    assert_eq!((served_end, committed_end), (1, Offset(1)));
    it.cluster.heal();
    it.until_served(1).await;
    it.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_follower_ends_a_long_poll_and_serves_again_after_it_is_back() {
    let it = Replicas::start().await;
    it.cluster.cut_off(it.follower.node_id());
    let begun = Instant::now();
    let ended = it.read_end(1, 25_000).await;
    assert!(matches!(ended, Err(Error::NotLeader(_))), "{ended:?}");
    assert!(begun.elapsed() < Duration::from_secs(20));
    eventually("no redirect", || async { it.preferred().is_none() }).await;
    it.cluster.produce(it.key, &batch(&["second"], None)).await;
    it.cluster.heal();
    it.until_served(1).await;
    it.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_follower_refers_consumers_to_the_leader() {
    let it = Replicas::start().await;
    let slow = it.follower.node_id();
    it.cluster.slow_disk(slow, Duration::from_secs(5));
    it.cluster.produce(it.key, &batch(&["second"], None)).await;
    it.until_referred_to_leader().await;
    assert_eq!(it.preferred(), None);
    it.cluster.heal();
    it.until_served(1).await;
    it.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_serves_under_a_new_leader() {
    let mut it = Replicas::start().await;
    it.cluster.kill_node(it.leader.node_id()).await;
    it.cluster.produce(it.key, &batch(&["second"], None)).await;
    it.until_served(1).await;
    it.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_an_earlier_release_get_no_redirects_and_no_lease_requests() {
    let cluster = Cluster::start_with(3, |config| config.level_newest = Level::TRANSACTIONS);
    let it = Replicas::on(cluster.await).await;
    it.until_referred_to_leader().await;
    assert_eq!(it.preferred(), None);
    it.cluster.stop().await;
}

/// Starts a transaction that has one record in the partition.
async fn open_transaction(it: &Replicas) -> (Broker, TransactionalProducer) {
    let transactional_id = TransactionalId::new("payments").unwrap();
    let found = std::sync::Mutex::new(None);
    eventually("a producer id", || async {
        for broker in it.cluster.brokers() {
            let init = broker.init_transactions(transactional_id.clone(), 600_000, None);
            let Ok(identity) = init.await else { continue };
            *found.lock().unwrap() = Some((broker.clone(), identity));
            return true;
        }
        false
    })
    .await;
    let (coordinator, identity) = found.into_inner().unwrap().unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer(identity.producer_id, identity.producer_epoch, Sequence(0));
    builder.transactional();
    builder.push(&Record {
        timestamp_ms: 1_000,
        key: None,
        value: Some("aborted".into()),
        headers: Vec::new(),
    });
    let request = Produce {
        acks: Acks::Quorum,
        timeout_ms: 10_000,
        parts: vec![ProducePart {
            key: it.key,
            batches: vec![builder.build()],
        }],
        transaction: Some(ProduceTransaction {
            transactional_id: transactional_id.clone(),
            adds_partitions: true,
        }),
    };
    eventually("the transactional record", || async {
        let replies = send_produce(&it.leader, request.clone()).await;
        replies.is_ok_and(|replies| replies[0].outcome.is_ok())
    })
    .await;
    let producer = TransactionalProducer {
        transactional_id,
        identity,
    };
    (coordinator, producer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_respects_the_last_stable_offset_and_lists_aborted_transactions() {
    let it = Replicas::start().await;
    let (coordinator, producer) = open_transaction(&it).await;
    it.until_served(1).await;
    let held = it.leased_read(0, Isolation::ReadCommitted, 0).await;
    let ends = (held.last_stable_offset, held.high_watermark);
    assert_eq!(ends, (Offset(1), Offset(2)));
    let read_end = held.outcome.unwrap().last().map(StampedBatch::next_offset);
    assert_eq!(read_end, Some(Offset(1)));

    let (woken, ended) = tokio::join!(
        it.leased_read(1, Isolation::ReadCommitted, 20_000),
        coordinator.end_transaction(producer, TransactionOutcome::Abort, true),
    );
    ended.unwrap();
    let aborted: Vec<_> = woken.aborted.iter().map(|one| one.first_offset).collect();
    assert_eq!(aborted, [Offset(1)]);
    it.cluster.stop().await;
}
