//! What a fetch on a session reads, and the sessions of native clients.

use std::sync::atomic::{AtomicUsize, Ordering};

use floe_broker::api::{
    Admission, Fetch, FetchOptions, FetchPart, FetchProtocol, FetchSession, Isolation, Source,
};
use floe_model::{NodeId, Offset};
use floe_rpc::{self as wire, ClientConnection, PartitionKey, SessionFetch, SessionRecords};

use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, fetch_request, key_of, topic_name,
};

async fn start(partitions: u32) -> (Cluster, Vec<PartitionKey>) {
    let cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", partitions).await;
    let keys = (0..partitions).map(|index| key_of(&topic, index)).collect();
    (cluster, keys)
}

fn request(keys: &[PartitionKey], offset: i64, wait_ms_max: u32) -> wire::Fetch {
    let parts = keys
        .iter()
        .flat_map(|&key| fetch_request(key, Offset(offset), 0).parts);
    wire::Fetch {
        wait_ms_max,
        min_bytes: 1,
        bytes_max: 1 << 20,
        parts: parts.collect(),
    }
}

/// Counts the partitions that a fetch looks at.
#[derive(Default)]
pub(crate) struct Counting(pub(crate) AtomicUsize);

impl FetchProtocol for Counting {
    type Wanted = FetchPart;
    type Fault = ();

    async fn admit(&self, parts: Vec<FetchPart>) -> Vec<Admission<()>> {
        self.0.fetch_add(parts.len(), Ordering::Relaxed);
        parts.into_iter().map(Admission::Granted).collect()
    }
}

#[tokio::test]
async fn a_full_request_reads_only_the_partitions_that_have_changed() {
    let (cluster, keys) = start(20).await;
    let broker = cluster.broker(1);
    let options = FetchOptions {
        wait_ms_max: 0,
        min_bytes: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        source: Source::Leader,
    };

    let mut session = FetchSession::default();
    let mut count_reads = async || {
        let counting = Counting::default();
        session.replace(Fetch::from(request(&keys, 0, 0)).parts);
        let reads = broker
            .fetch_in_session(&counting, &mut session, options)
            .await;

        let mut answered = Vec::new();
        session.respond(reads, |_, read| answered.push(read.unwrap().key));
        assert_eq!(answered, keys);
        counting.0.into_inner()
    };

    assert_eq!(count_reads().await, 20);
    // A new cluster still changes its layout, after which a fetch reads everything.
    eventually("no read", async || count_reads().await == 0).await;
    cluster.produce(keys[7], &batch(&["a"], None)).await;
    eventually("one read", async || count_reads().await == 1).await;
    cluster.stop().await;
}

fn continued(changes: wire::Fetch) -> SessionFetch {
    SessionFetch {
        session_id: 1,
        is_new: false,
        changes,
        forgotten: Vec::new(),
    }
}

async fn send(connection: &ClientConnection, request: SessionFetch) -> SessionRecords {
    let call = connection.call(PATIENCE, |api, context| async move {
        api.fetch_in_session(context, request).await
    });
    call.await.unwrap().unwrap()
}

async fn open(cluster: &Cluster, keys: &[PartitionKey]) -> ClientConnection {
    let connection = cluster.connect(NodeId(1)).await;
    let opening = SessionFetch {
        is_new: true,
        ..continued(request(keys, 0, 0))
    };
    assert_eq!(listed(&send(&connection, opening).await), keys);
    connection
}

fn listed(records: &SessionRecords) -> Vec<PartitionKey> {
    assert!(records.is_kept);
    records.parts.iter().map(|part| part.key).collect()
}

#[tokio::test]
async fn a_native_session_lists_only_changes() {
    let (cluster, keys) = start(4).await;
    let connection = open(&cluster, &keys).await;
    let poll = |wait_ms| send(&connection, continued(request(&[], 0, wait_ms)));
    assert_eq!(listed(&poll(0).await), []);

    let record = batch(&["a"], None);
    let (woken, _) = tokio::join!(poll(60_000), cluster.produce(keys[2], &record));
    assert_eq!(listed(&woken), [keys[2]]);
    assert_eq!(woken.parts[0].outcome.as_ref().unwrap().len(), 1);

    let moved = SessionFetch {
        forgotten: vec![keys[0]],
        ..continued(request(&[keys[2]], 1, 0))
    };
    assert_eq!(listed(&send(&connection, moved).await), [keys[2]]);
    cluster.produce(keys[0], &record).await;
    cluster.produce(keys[1], &record).await;
    assert_eq!(listed(&poll(0).await), [keys[1]]);

    let broker = cluster.broker(1);
    let waiting = send(&connection, continued(request(&[keys[1]], 1, 60_000)));
    let (ended, deleted) = tokio::join!(waiting, broker.delete_topic(topic_name("orders")));
    deleted.unwrap();
    assert!(ended.parts.iter().any(|part| part.outcome.is_err()));
    cluster.stop().await;
}

#[tokio::test]
async fn a_native_session_belongs_to_its_connection() {
    let (cluster, keys) = start(2).await;
    let is_released = || {
        let line = "floe_budget_used{kind=\"connection_fetch_sessions_bytes\"} 0\n";
        cluster.broker(1).metrics_text().contains(line)
    };
    let connection = open(&cluster, &keys).await;
    assert!(!is_released());

    let other = cluster.connect(NodeId(1)).await;
    let unknown = send(&other, continued(request(&[], 0, 0))).await;
    assert_eq!(unknown, SessionRecords::default());

    drop(connection);
    eventually("the session's end", || async { is_released() }).await;
    cluster.stop().await;
}
