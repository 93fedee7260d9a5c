//! A produce request takes little more than one round trip between distant nodes. The nodes run in simulated time.

mod demand;
pub(crate) mod net;
mod reassignments;

use std::sync::Arc;
use std::time::Duration;

use floe_broker::Broker;
use floe_env::{Env, Rng, SimClock, SimVfs, Spawn};
use floe_model::{NodeId, Offset};
use floe_rpc::PartitionKey;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::net::DelayedNet;
use crate::harness::{Cluster, batch, create_topic, key_of, produce};

/// Each step of a simulated disk takes a whole millisecond, so this is about ten times a durable write.
const ROUND_TRIP: Duration = Duration::from_millis(40);
const ROUND_TRIPS_MAX: f64 = 1.3;
const REQUEST_INTERVAL: Duration = Duration::from_millis(3);
const REQUESTS: usize = 240;

#[derive(Clone)]
struct LedPartition {
    key: PartitionKey,
    leader: Broker,
}

impl LedPartition {
    /// Returns the number of round trips that one request takes.
    async fn produce(self) -> f64 {
        let sent_at = Instant::now();
        produce(&self.leader, self.key, batch(&["a"], None))
            .await
            .unwrap();
        sent_at.elapsed().div_duration_f64(ROUND_TRIP)
    }
}

async fn start(round_trip: Duration) -> (Cluster, DelayedNet) {
    let net = DelayedNet::default();
    net.set_round_trip(round_trip);

    let clock = Arc::new(SimClock::new(1_800_000_000_000));
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, |_| {});
    for id in 1..=3 {
        let rng = Rng::from_seed(u64::from(id));
        let disk = SimVfs::new(rng.fork(), 1 << 40);
        let env = Env {
            net: Arc::new(net.clone()),
            vfs: Arc::new(disk.clone()),
            clock: clock.clone(),
            spawn: Spawn::sim(rng.fork(), Duration::from_micros(400)).with_disk(disk),
            rng,
        };
        cluster.start_node_in(cluster.config(NodeId(id)), env).await;
    }

    cluster.ready().await;
    (cluster, net)
}

async fn create_partitions(cluster: &Cluster, count: u32) -> Vec<LedPartition> {
    let topic = create_topic(&cluster.broker(1), "orders", count).await;
    let mut partitions = Vec::new();
    for index in 0..count {
        let key = key_of(&topic, index);
        let (_, leader) = cluster.leader(key).await;
        partitions.push(LedPartition { key, leader });
    }
    partitions
}

/// Produces to the partitions in turn at a fixed rate, and returns the median latency in round trips.
async fn median_round_trips(partitions: &[LedPartition]) -> f64 {
    let mut requests = JoinSet::new();
    for partition in partitions.iter().cycle().take(REQUESTS) {
        requests.spawn(partition.clone().produce());
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }

    let mut round_trips = requests.join_all().await;
    round_trips.sort_by(f64::total_cmp);
    round_trips[REQUESTS / 2]
}

#[tokio::test(start_paused = true)]
async fn steady_producers_wait_neither_for_the_previous_entry_nor_for_the_previous_call() {
    let (cluster, _) = start(ROUND_TRIP).await;
    let partitions = create_partitions(&cluster, 12).await;

    for count in [12, 1] {
        let median = median_round_trips(&partitions[..count]).await;
        assert!(
            (1.0..=ROUND_TRIPS_MAX).contains(&median),
            "{count} partitions: {median}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_last_of_five_requests_in_flight_leaves_in_order_without_waiting_for_a_reply() {
    let (cluster, _) = start(ROUND_TRIP).await;
    let LedPartition { key, leader } = &create_partitions(&cluster, 1).await[0];
    let identity = leader.init_producer().await.unwrap();

    for round in 0..5 {
        let requests = (0..5_u8).map(async |place| {
            tokio::time::sleep(Duration::from_millis(place.into())).await;
            let sequence = round * 5 + i32::from(place);
            let sent_at = Instant::now();
            let offset = produce(leader, *key, batch(&["a"], Some((identity, sequence)))).await;
            assert_eq!(offset.unwrap(), Offset(sequence.into()));
            sent_at.elapsed().div_duration_f64(ROUND_TRIP)
        });
        let round_trips = futures::future::join_all(requests).await;

        // The leader has no measurements in the first round.
        let expected = if round == 0 {
            1.8..3.0
        } else {
            1.0..ROUND_TRIPS_MAX
        };
        assert!(
            expected.contains(&round_trips[4]),
            "round {round}: {round_trips:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_node_that_sends_no_regular_beats_notices_a_longer_route() {
    let (cluster, net) = start(Duration::from_millis(2)).await;
    let mut partitions = create_partitions(&cluster, 3).await;
    partitions.retain(|partition| partition.leader.node_id() == NodeId(3));

    net.set_round_trip(ROUND_TRIP);
    let unaware = median_round_trips(&partitions).await;
    assert!(unaware > 1.5, "{unaware}");

    let noticed = async { while median_round_trips(&partitions).await > ROUND_TRIPS_MAX {} };
    tokio::time::timeout(1000 * ROUND_TRIP, noticed)
        .await
        .unwrap();
    cluster.stop().await;
}
