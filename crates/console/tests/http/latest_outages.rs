//! Gets, lists, watches and event streams while one partition of their table is unavailable.

use floe_broker::api::PartitionKey;
use floe_client::{Change, PartitionIndex, Watch};

use super::latest_corners::{View, pair};
use super::records::hear;
use super::*;

/// Starts three nodes with the table `t` of three unreplicated partitions, and also returns the host of partition 2.
pub(super) async fn unreplicated_table() -> (Cluster, Client, NodeId) {
    let cluster = Cluster::start(3).await;
    let seeds: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.client_addr(id))
        .collect();
    let client = Client::builder().connect(&seeds.join(",")).await.unwrap();
    let topic = client
        .admin()
        .create_topic("t")
        .partitions(3)
        .replication(1);
    topic
        .config("key.index.enable", "true")
        .send()
        .await
        .unwrap();
    let topic_id = client.admin().describe_topic("t").await.unwrap().topic_id;
    let partition = PartitionIndex(2);
    let host = cluster
        .leader(PartitionKey {
            topic_id,
            partition,
        })
        .await
        .0;
    (cluster, client, host)
}

pub(super) async fn start_console(cluster: &Cluster) -> (Env, Console) {
    let (env, node) = (Env::real().unwrap(), cluster.ids()[0]);
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let options = ConsoleOptions {
        external_registry: None,
        client_addr: cluster.client_addr(node),
        records: true,
        changes: false,
        hosts: Vec::new(),
    };
    let console = Console::start(listener, cluster.broker(node.0), options, &env);
    (env, console)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_get_of_a_deleted_key_names_an_unavailable_partition() {
    let (mut cluster, client, host) = unreplicated_table().await;
    let key = (0..1000)
        .map(|n| n.to_string())
        .find(|key| floe_client::partition_for_key(key.as_bytes(), 3) == 0)
        .unwrap();
    let producer = client.producer("t").build().await.unwrap();
    for record in [
        Record::new("v").key(key.clone()),
        Record::tombstone(key.clone()),
    ] {
        producer.send(record.partition(0)).await.unwrap();
    }
    cluster.kill_node(host).await;
    let (env, console) = start_console(&cluster).await;
    let addr = console.local_addr();
    let request = format!(
        "GET /api/v1/topics/t/latest?key={key} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n"
    );
    floe_test_cluster::eventually("a 404 that names the partition", async || {
        let mut stream = connect(&env, addr).await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let (status, body) = answer(&mut stream).await;
        let body: Value = serde_json::from_str(&body).unwrap();
        status.contains("404")
            && body["code"] == "no_value"
            && body["unavailable_partitions"] == serde_json::json!([2])
    })
    .await;
    console.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_names_an_unavailable_partition_or_fails_if_the_key_may_be_there() {
    let (mut cluster, client, host) = unreplicated_table().await;
    let mut keys = (0..1000)
        .map(|n| n.to_string())
        .filter(|key| floe_client::partition_for_key(key.as_bytes(), 3) == 0);
    let [usual, scattered, absent] = [(); 3].map(|()| keys.next().unwrap());
    let producer = client.producer("t").build().await.unwrap();
    for (key, partition) in [(&usual, 0), (&scattered, 0)] {
        let record = Record::new("v").key(key.clone()).partition(partition);
        producer.send(record).await.unwrap();
    }
    let table = client.table("t").await.unwrap();
    let complete = table.get_checked([&usual]).await.unwrap();
    assert!(complete.records[0].is_some() && complete.unavailable_partitions.is_empty());

    let partition = PartitionIndex(2);
    cluster.kill_node(host).await;
    let hasty = table.clone().timeout(Duration::from_secs(3));
    let (checked, plain, absent) = tokio::join!(
        table.get_checked([&usual]),
        table.get(&usual),
        hasty.get(&absent)
    );
    assert_eq!(checked.unwrap().unavailable_partitions, [partition]);
    assert_eq!(plain.unwrap(), complete.records[0]);
    assert!(absent.unwrap_err().is_retriable());

    let record = Record::new("v").key(scattered.clone()).partition(1);
    producer.send(record).await.unwrap();
    // Only its sample can show the second partitioner to a new table.
    let fresh = client.table("t").await.unwrap();
    let fresh = fresh.timeout(Duration::from_secs(6));
    let mut unlimited = fresh.list().prefix(&usual).start();
    let (plain, listed, scattered) =
        tokio::join!(fresh.get(&usual), unlimited.next(), hasty.get(&scattered));
    for outcome in [plain, listed.transpose(), scattered] {
        assert!(outcome.unwrap_err().is_retriable());
    }

    let mut listing = hasty
        .list()
        .limit(1)
        .include_moved_keys()
        .prefix(&usual)
        .start();
    assert_eq!(listing.next().await.unwrap().ok(), complete.records[0]);
    assert_eq!(listing.unavailable_partitions(), [partition]);

    let mut watch = hasty.watch().keys([&usual]).start();
    let (mut has_record, mut has_error) = (false, false);
    floe_test_cluster::eventually("the watch reports the key and the outage", async || {
        match watch.next().await.unwrap() {
            Ok(change) => has_record |= matches!(change, Change::Record(_)),
            Err(error) => has_error |= error.is_retriable(),
        }
        has_record && has_error
    })
    .await;
    cluster.stop().await;
}

/// Follows all watches through outages until each has exactly these keys and values.
async fn converge(watches: &mut [(Watch, View)], expected: &[(&'static str, &'static str)]) {
    let expected: &View = &expected
        .iter()
        .map(|&(key, value)| (key.into(), value.into()))
        .collect();
    let all = watches.iter_mut().map(|(watch, view)| async move {
        while view != expected {
            match watch.next().await.unwrap() {
                Ok(Change::Record(message)) => view.extend([pair(message)]),
                Ok(Change::Deleted(key)) => drop(view.remove(&key)),
                Ok(_) => view.clear(),
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
    });
    // On a busy machine a lookup can time out, and is repeated only after the next long poll.
    let outcome = tokio::time::timeout(3 * LIMIT, futures::future::join_all(all)).await;
    assert!(outcome.is_ok(), "{watches:?} instead of {expected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_continue_without_a_partition_and_are_corrected_when_it_returns() {
    let (mut cluster, client, host) = unreplicated_table().await;
    let producer = client.producer("t").build().await.unwrap();
    let put = async |record: Record, partition| {
        producer.send(record.partition(partition)).await.unwrap();
    };
    put(Record::new("winner").key("a"), 2).await;
    put(Record::tombstone("b"), 2).await;
    put(Record::new("old").key("c"), 0).await;
    let table = client.table("t").await.unwrap();
    let earlier_ms = table.get("a").await.unwrap().unwrap().timestamp_ms - 1000;
    let builders = || [table.watch(), table.watch().keys(["a", "b", "c"])];
    let start = || builders().map(|one| (one.start(), View::new()));
    let mut watches = Vec::from(start());
    converge(&mut watches, &[("a", "winner"), ("c", "old")]).await;

    cluster.kill_node(host).await;
    watches.extend(start());
    for key in ["a", "b"] {
        put(Record::new("loser").key(key).timestamp_ms(earlier_ms), 0).await;
    }
    put(Record::new("new").key("c"), 1).await;
    converge(
        &mut watches,
        &[("a", "loser"), ("b", "loser"), ("c", "new")],
    )
    .await;
    for (at, builder) in builders().into_iter().chain(builders()).enumerate() {
        let (cursor, view) = (watches[at].0.cursor().clone(), watches[at].1.clone());
        watches.push((builder.resume(cursor).start(), view));
    }

    cluster.start_node(host).await;
    converge(&mut watches, &[("a", "winner"), ("c", "new")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_watch_corrects_what_it_reports_after_an_error() {
    let (mut cluster, client, host) = unreplicated_table().await;
    let producer = client.producer("t").build().await.unwrap();
    producer
        .send(Record::new("winner").key("a").partition(2))
        .await
        .unwrap();
    let table = client.table("t").await.unwrap();
    let earlier_ms = table.get("a").await.unwrap().unwrap().timestamp_ms - 1000;
    let mut watches = [(table.watch().keys(["a"]).start(), View::new())];
    converge(&mut watches, &[("a", "winner")]).await;

    cluster.kill_node(host).await;
    let (hasty, watch) = (table.timeout(Duration::from_secs(3)), &mut watches[0].0);
    *watch = hasty
        .watch()
        .keys(["a"])
        .resume(watch.cursor().clone())
        .start();
    assert!(watch.next().await.unwrap().unwrap_err().is_retriable());
    let loser = Record::new("loser").key("a").timestamp_ms(earlier_ms);
    producer.send(loser.partition(0)).await.unwrap();
    converge(&mut watches, &[("a", "loser")]).await;
    assert!(
        watches[0]
            .0
            .unavailable_partitions()
            .contains(&PartitionIndex(2))
    );

    cluster.start_node(host).await;
    converge(&mut watches, &[("a", "winner")]).await;
    cluster.stop().await;
}

/// The next change, after any retriable errors.
async fn next_change(watch: &mut Watch) -> Change {
    let next = async {
        loop {
            match watch.next().await.unwrap() {
                Ok(change) => return change,
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
    };
    tokio::time::timeout(3 * LIMIT, next).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_restarts_after_an_outage_with_more_keys_than_it_can_remember() {
    // Together the keys exceed 16 MiB.
    const KEYS: usize = 520;
    let key = |number: usize| format!("{number:03}{}", "x".repeat(32 << 10));
    let (mut cluster, client, host) = unreplicated_table().await;
    let producer = client.producer("t").build().await.unwrap();
    for number in 0..KEYS {
        drop(
            producer
                .enqueue(Record::new("old").key(key(number)).partition(0))
                .await
                .unwrap(),
        );
    }
    producer.flush().await.unwrap();
    // The watch has no memory left for this key, and no first pass returns a tombstone.
    producer
        .send(Record::tombstone(key(KEYS - 1)).partition(2))
        .await
        .unwrap();
    let table = client.table("t").await.unwrap();

    cluster.kill_node(host).await;
    let mut watch = table.watch().start();
    for _ in 0..KEYS {
        assert!(matches!(next_change(&mut watch).await, Change::Record(_)));
    }
    cluster.start_node(host).await;
    assert!(matches!(next_change(&mut watch).await, Change::Restart));
    producer
        .send(Record::new("last").key("z").partition(0))
        .await
        .unwrap();
    let mut view = View::new();
    while !view.contains_key(b"z".as_slice()) || view.contains_key(key(KEYS - 1).as_bytes()) {
        match next_change(&mut watch).await {
            Change::Record(message) => view.extend([pair(message)]),
            Change::Deleted(key) => drop(view.remove(&key)),
            _ => view.clear(),
        }
    }
    assert_eq!(view.len(), KEYS);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn event_streams_name_an_unavailable_partition_until_it_returns() {
    let (mut cluster, client, host) = unreplicated_table().await;
    let producer = client.producer("t").build().await.unwrap();
    for (value, partition) in [("loser", 0), ("winner", 2)] {
        producer
            .send(Record::new(value).key("a").partition(partition))
            .await
            .unwrap();
    }
    cluster.kill_node(host).await;
    let (env, console) = start_console(&cluster).await;
    let addr = console.local_addr();
    let listen = async |query: &str| {
        let mut stream = connect(&env, addr).await;
        let request = format!(
            "GET /api/v1/topics/t/latest?{query} HTTP/1.1\r\nHost: {addr}\r\nAccept: text/event-stream\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let heard = hear(&mut stream, "loser").await;
        assert!(
            heard.contains("event: unavailable") && heard.contains("2]}"),
            "{heard}"
        );
        stream
    };
    let streams = futures::future::join_all([listen("key=a"), listen("prefix=a")]).await;

    cluster.start_node(host).await;
    for mut stream in streams {
        if !hear(&mut stream, r#"{"partitions":[]}"#)
            .await
            .contains("winner")
        {
            hear(&mut stream, "winner").await;
        }
    }
    console.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_beside_a_producer_waits_for_slow_disks() {
    let cluster = Cluster::start(3).await;
    let seed = cluster.client_addr(cluster.ids()[0]);
    let client = Client::builder().connect(&seed).await.unwrap();
    let topic = client.admin().create_topic("t").partitions(1);
    topic
        .config("key.index.enable", "true")
        .send()
        .await
        .unwrap();
    let producer = client.producer("t").build().await.unwrap();
    producer.send(Record::new("v").key("k")).await.unwrap();
    let table = client.table("t").await.unwrap();
    for node in cluster.ids() {
        cluster.slow_disk(node, std::time::Duration::from_millis(2100));
    }
    let mut pace = tokio::time::interval(std::time::Duration::from_millis(200));
    let mut produce = async |count: u32| {
        for _ in 0..count {
            pace.tick().await;
            drop(
                producer
                    .enqueue(Record::new("w").key("other"))
                    .await
                    .unwrap(),
            );
        }
    };
    produce(3).await;
    tokio::select! {
        found = table.get("k") => assert!(found.unwrap().is_some()),
        () = produce(u32::MAX) => panic!("the producer has ended"),
    }
    cluster.heal();
    cluster.stop().await;
}
