use floe_env::{Clock, Connection, Env, Listener, Net, Rng};
use floe_model::{LeaderEpoch, TopicId, TopicName};
use floe_rpc::{NodeInfo, PartitionInfo, TopicInfo, Topics};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::client::Core;
use crate::connection::Dialler;
use crate::layout::Layouts;
use crate::producer::buffers::Buffers;
use crate::producer::{Delivery, Handle, Producer, Resources};
use crate::{Client, Record};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A clock that stands still until it is set.
struct HandClock(Mutex<Duration>);

impl Clock for HandClock {
    fn now(&self) -> Duration {
        *self.0.lock()
    }

    fn wall_ms(&self) -> i64 {
        0
    }
}

/// A network on which nobody ever answers.
struct Silence;

impl Net for Silence {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Connection>> {
        std::future::pending().boxed()
    }

    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::io::Result<Box<dyn Listener>>> {
        std::future::pending().boxed()
    }
}

fn orders() -> TopicName {
    TopicName::new("orders").expect("a valid name")
}

/// A cluster of one node, with a topic whose partitions have these leaders.
fn topics(id: u8, leaders: &[Option<u32>]) -> Topics {
    let partitions = (0..).zip(leaders).map(|(index, leader)| PartitionInfo {
        partition: PartitionIndex(index),
        leader: leader.map(NodeId),
        leader_epoch: LeaderEpoch(1),
        replicas: Vec::new(),
        alive_replicas: Vec::new(),
        log_start_offset: None,
        high_watermark: None,
    });
    Topics {
        metadata_version: id.into(),
        nodes: vec![NodeInfo {
            node: NodeId(1),
            client_addr: "node-1:9192".to_owned(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
            alive: true,
            leaders: 0,
            replicas: 0,
        }],
        topics: vec![TopicInfo {
            name: orders(),
            topic_id: TopicId([id; 16]),
            metadata_version: id.into(),
            configs: BTreeMap::new(),
            partitions: partitions.collect(),
        }],
    }
}

/// Creates a producer whose buffer fits one 100-byte record per partition. The test drives its
/// sender task.
fn producer(leaders: &[Option<u32>]) -> (Producer, Sender, Arc<HandClock>) {
    let clock = Arc::new(HandClock(Mutex::new(Duration::from_secs(1))));
    let env = Env {
        net: Arc::new(Silence),
        clock: Arc::clone(&clock) as Arc<dyn Clock>,
        rng: Rng::from_seed(1),
        ..Env::real().expect("random numbers")
    };
    let dialler = Arc::new(Dialler::new(env.clone(), None));
    let core = Core {
        limits_headers: false,
        time_slice: Default::default(),
        warnings: Default::default(),
        control: Connections::new(Arc::clone(&dialler)),
        side: Connections::new(Arc::clone(&dialler)),
        tables: Default::default(),
        seeds: Vec::new(),
        layouts: Layouts::default(),
        retries: Default::default(),
        dialler,
        preferred: Mutex::new(None),
        second_opinion: Mutex::new(None),
        env,
    };
    core.layouts.merge(&topics(1, leaders));
    let layout = core.layouts.topic(&orders()).expect("known");
    let partition_count = layout.partition_count();
    let compression = floe_record::Compression::None;
    let rng = Rng::from_seed(1);
    let buffer_bytes = 100 * leaders.len();
    let client = Client {
        core: Arc::new(core),
    };
    let resources = Resources::new(&client.producer("orders").buffer_bytes(buffer_bytes));
    let shared = Arc::new(ProducerCore {
        stops_on_failure: false,
        transaction: None,
        client,
        topic: orders(),
        linger: Duration::ZERO,
        compression,
        acks: Acks::Leader,
        delivery_timeout: TIMEOUT,
        buffer_bytes,
        buffers: Mutex::new(Buffers::new(
            partition_count,
            1 << 20,
            TIMEOUT / 8,
            compression,
            rng,
        )),
        resources,
        wake: Notify::new(),
        settled: Notify::new(),
        stop: CancellationToken::new(),
    });
    let sender = Sender::new(Arc::clone(&shared), layout, None);
    let handle = Handle {
        shared,
        sender: Mutex::new(None),
    };
    let handle = Arc::new(handle);
    (Producer { handle }, sender, clock)
}

fn record(partition: u32) -> Record {
    // The record takes 100 bytes, including its encoding overhead.
    Record::new("x".repeat(64)).partition(partition)
}

fn enqueue(producer: &Producer, partition: u32) -> Delivery {
    let accepted = producer.enqueue(record(partition)).now_or_never();
    accepted.expect("there is room").expect("accepted")
}

fn failure(delivery: Delivery) -> Error {
    let outcome = delivery.now_or_never().expect("it has an outcome");
    outcome.expect_err("it failed")
}

#[test]
fn a_record_that_waited_for_buffer_space_fails_a_delivery_timeout_after_the_call() {
    let (producer, mut sender, clock) = producer(&[None]);
    let first = enqueue(&producer, 0);
    let mut waiting = Box::pin(producer.enqueue(record(0)));
    assert!((&mut waiting).now_or_never().is_none());
    sender.work();
    *clock.0.lock() += TIMEOUT;
    sender.work();
    assert!(!failure(first).is_outcome_unknown());
    let second = waiting.now_or_never().expect("there is room");
    sender.work();
    let error = failure(second.expect("accepted"));
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(!error.is_outcome_unknown());
}

#[tokio::test]
async fn only_what_was_sent_has_an_unknown_outcome_when_the_producer_is_dropped() {
    let (producer, mut sender, _) = producer(&[Some(1), None]);
    let (sent, kept) = (enqueue(&producer, 0), enqueue(&producer, 1));
    sender.work();
    drop(producer);
    sender.run().await;
    assert!(failure(sent).is_outcome_unknown());
    let error = failure(kept);
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(!error.is_outcome_unknown());
}

#[tokio::test]
async fn nothing_is_sent_once_the_producer_is_dropped() {
    let (producer, sender, _) = producer(&[Some(1)]);
    let delivery = enqueue(&producer, 0);
    drop(producer);
    sender.run().await;
    let error = failure(delivery);
    assert_eq!(error.kind(), ErrorKind::Closed);
    assert!(!error.is_outcome_unknown());
}

#[test]
fn records_for_partitions_that_a_topic_made_again_lacks_fail_at_once() {
    let (producer, mut sender, _) = producer(&[Some(1), None, Some(1), None]);
    let deliveries = [0, 1, 2, 3].map(|partition| enqueue(&producer, partition));
    sender.work();
    let layouts = &producer.handle.shared.client.core.layouts;
    layouts.merge(&topics(2, &[None, None]));
    let layout = layouts.topic(&orders()).expect("known");
    sender.handle(Event::Layout(Ok(layout)));
    assert_eq!(producer.partition_count(), 2);
    let [first, second, third, fourth] = deliveries;
    for gone in [third, fourth] {
        let error = failure(gone);
        assert_eq!(error.kind(), ErrorKind::NotFound);
        assert!(!error.is_outcome_unknown());
    }
    sender.work();
    assert!(first.now_or_never().is_none() && second.now_or_never().is_none());
}
