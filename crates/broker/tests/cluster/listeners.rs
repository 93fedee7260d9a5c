//! Named listeners: which addresses their clients receive, and which clients they admit.

use floe_access::{AccessEdit, Principal, Secret, UserName, password_edits};
use floe_broker::NodeConfig;
use floe_broker::api::{AuthenticationMethod, ClientListener, ListenerId, NamedListener};
use floe_env::Env;
use floe_model::{GroupName, Level, NodeId};
use floe_rpc::{
    ClientConnection, ClientLogin, ConnectError, LoginClaim, Refusal, Severity, UpgradeCluster,
    connect_client, connect_client_as,
};

use crate::findings::{finding, found};
use crate::harness::{Cluster, PATIENCE, eventually, key_of, read_all, topic_name};
use crate::released::{unpacked, with_small_journal};

/// Three stopped nodes of format 9 with the listener `outside` and a topic. The addresses are in a metadata snapshot.
const FORMAT_9: &[u8] = include_bytes!("format-9.tar.zst");

/// Adds the listener `outside`, whose Kafka address is `out-ID:9094`.
fn with_outside(config: &mut NodeConfig) {
    config.named_listeners.push(NamedListener {
        name: "outside".to_owned(),
        kafka_advertised: Some(format!("out-{}:9094", config.node_id)),
        client_listen: Some("127.0.0.1:0".to_owned()),
        ..NamedListener::default()
    });
}

fn outside_addr(cluster: &Cluster, node: u32) -> String {
    let broker = cluster.broker(node);
    let mut listeners = broker.config().named_listeners.iter();
    let outside = listeners.find(|one| one.name == "outside").unwrap();
    outside.client_advertised.clone().unwrap()
}

async fn anonymous(addr: &str) -> Result<ClientConnection, ConnectError> {
    connect_client(&Env::real().unwrap(), addr, None).await
}

async fn login(addr: &str, claim: LoginClaim) -> Result<ClientConnection, ConnectError> {
    let password = Secret::new("secret");
    let login = ClientLogin { claim, password };
    connect_client_as(&Env::real().unwrap(), addr, None, &login).await
}

/// The native addresses that a client of `addr` receives, ordered by node id.
async fn addresses_seen_at(addr: &str) -> Vec<String> {
    let connection = anonymous(addr).await.unwrap();
    let described = connection.call(
        PATIENCE,
        |api, cx| async move { api.describe_cluster(cx).await },
    );
    let nodes = described.await.unwrap().unwrap().nodes;
    nodes.into_iter().map(|node| node.client_addr).collect()
}

/// Waits until node 1 gives every node's current address to the clients of `outside`.
async fn all_are_advertised(cluster: &Cluster) -> Vec<String> {
    let outside: Vec<_> = (1..=3).map(|node| outside_addr(cluster, node)).collect();
    eventually("the addresses of all nodes", || async {
        addresses_seen_at(&outside[0]).await == outside
    })
    .await;
    outside
}

async fn restart(cluster: &mut Cluster, node: u32, tune: fn(&mut NodeConfig)) {
    cluster.tune(tune);
    cluster.stop_node(NodeId(node)).await;
    cluster.start_node(NodeId(node)).await;
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_receives_the_addresses_of_its_own_listener() {
    let tune = |config: &mut NodeConfig| {
        // Listeners are matched by name, so their positions may differ between nodes.
        if config.node_id == NodeId(2) {
            config.named_listeners.push(NamedListener {
                name: "another".to_owned(),
                kafka_advertised: Some("another:9095".to_owned()),
                ..NamedListener::default()
            });
        }
        with_outside(config);
    };
    let cluster = Cluster::start_with(3, tune).await;
    let outside = all_are_advertised(&cluster).await;
    let inside: Vec<_> = (1..=3)
        .map(|node| cluster.client_addr(NodeId(node)))
        .collect();
    assert_eq!(addresses_seen_at(&inside[0]).await, inside);
    let kafka = cluster
        .broker(1)
        .nodes_on(ListenerId::Named(0), ClientListener::Kafka);
    let kafka: Vec<_> = kafka
        .into_iter()
        .filter_map(|node| node.advertised)
        .collect();
    assert_eq!(kafka, ["out-1:9094", "out-2:9094", "out-3:9094"]);
    for addresses in [&inside, &outside] {
        let connection = anonymous(&addresses[0]).await.unwrap();
        eventually("a coordinator on the same listener", || async {
            let group = GroupName::new("readers").unwrap();
            let asked = connection.call(PATIENCE, |api, cx| async move {
                api.find_coordinator(cx, group).await
            });
            let answer = asked.await.unwrap();
            answer.is_ok_and(|one| one.client_addr == addresses[one.node.0 as usize - 1])
        })
        .await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_drops_a_listener_has_no_address_there_and_is_reported() {
    let mut cluster = Cluster::start_with(3, with_outside).await;
    all_are_advertised(&cluster).await;
    restart(&mut cluster, 3, |_| {}).await;
    let words = ["listeners.outside.", "missing on node 3"];
    found(
        &cluster.broker(1),
        "listener_missing",
        Severity::Warning,
        &words,
    )
    .await;
    let seen = addresses_seen_at(&outside_addr(&cluster, 1)).await;
    assert_eq!(seen[2], "", "the default address is no substitute");
    // The node gets a new port at every start.
    restart(&mut cluster, 3, with_outside).await;
    all_are_advertised(&cluster).await;
    assert_eq!(finding(&cluster.broker(1), "listener_missing"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_ready_below_level_9_and_register_their_listeners_when_it_is_reached() {
    let old = |config: &mut NodeConfig| config.level_newest = Level::TRANSACTIONS;
    let new = |config: &mut NodeConfig| {
        config.is_upgrade_manual = true;
        with_outside(config);
    };
    let mut cluster = Cluster::start_with(3, old).await;
    for node in 1..=3 {
        restart(&mut cluster, node, new).await;
    }
    let (broker, own) = (cluster.broker(1), outside_addr(&cluster, 1));
    assert_eq!(addresses_seen_at(&own).await, [own.as_str(), "", ""]);
    found(
        &broker,
        "listener_missing",
        Severity::Warning,
        &["feature level"],
    )
    .await;
    eventually("the upgrade", || async {
        let request = UpgradeCluster {
            without: Vec::new(),
            is_question: false,
        };
        broker.upgrade_cluster(request).await.is_ok()
    })
    .await;
    all_are_advertised(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_address_of_a_named_listener_is_a_warning() {
    let copied = |config: &mut NodeConfig| {
        with_outside(config);
        config.named_listeners[0].kafka_advertised = Some("out:9094".to_owned());
    };
    let cluster = Cluster::start_with(3, copied).await;
    let broker = cluster.broker(1);
    found(
        &broker,
        "duplicate_address",
        Severity::Warning,
        &["out:9094"],
    )
    .await;
    let advice = finding(&broker, "duplicate_address").unwrap().advice;
    assert!(
        advice.contains("listeners.outside.kafka_advertised"),
        "{advice}"
    );
    cluster.stop().await;
}

async fn alter(cluster: &Cluster, edits: Vec<AccessEdit>) {
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous([127, 0, 0, 1].into())
    };
    let broker = cluster.broker(1);
    broker.alter_access(&owner, edits).await.unwrap();
}

/// Starts one node with the superuser `admin`, and returns the login of that user.
async fn with_admin(tune: fn(&mut NodeConfig)) -> (Cluster, LoginClaim) {
    let cluster = Cluster::start_with(1, tune).await;
    let user = UserName::new("admin").unwrap();
    let mut edits = password_edits(&user, &Secret::new("secret"), [[1; 16], [2; 16]]);
    let is_superuser = true;
    edits.push(AccessEdit::SetSuperuser { user, is_superuser });
    alter(&cluster, edits).await;
    (cluster, LoginClaim::User("admin".to_owned()))
}

fn refusal(outcome: Result<ClientConnection, ConnectError>) -> Refusal {
    match outcome {
        Err(ConnectError::Refused(refusal)) => refusal,
        other => panic!("expected a refusal: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_can_require_authentication_in_an_open_cluster() {
    let strict = |config: &mut NodeConfig| {
        with_outside(config);
        config.named_listeners[0].authentication =
            [AuthenticationMethod::Scram].into_iter().collect();
    };
    let (cluster, admin) = with_admin(strict).await;
    let (inside, outside) = (cluster.client_addr(NodeId(1)), outside_addr(&cluster, 1));
    anonymous(&inside).await.unwrap();
    assert_eq!(refusal(anonymous(&outside).await), Refusal::LoginRequired);
    login(&outside, admin).await.unwrap();
    cluster
        .broker(1)
        .admit_local_administrator(&Secret::new("secret"));
    login(&inside, LoginClaim::LocalAdministrator)
        .await
        .unwrap();
    let refused = refusal(login(&outside, LoginClaim::LocalAdministrator).await);
    assert!(refused.to_string().contains("only the default listener"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_for_anonymous_clients_does_not_open_a_closed_cluster() {
    let lax = |config: &mut NodeConfig| {
        with_outside(config);
        config.named_listeners[0].authentication =
            [AuthenticationMethod::Anonymous].into_iter().collect();
    };
    let (cluster, admin) = with_admin(lax).await;
    let outside = outside_addr(&cluster, 1);
    anonymous(&outside).await.unwrap();
    let refused = refusal(login(&outside, admin).await);
    assert!(refused.to_string().contains("it accepts: anonymous"));
    alter(&cluster, vec![AccessEdit::SetClosed { is_closed: true }]).await;
    assert_eq!(refusal(anonymous(&outside).await), Refusal::LoginRequired);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_format_9_open_whole_with_the_addresses_of_a_node_that_stays_down() {
    let tune = |config: &mut NodeConfig| {
        with_small_journal(config);
        with_outside(config);
    };
    let mut cluster = Cluster::stopped_on(unpacked(FORMAT_9), 3, tune);
    cluster.start_node(NodeId(1)).await;
    cluster.start_node(NodeId(2)).await;
    cluster.ready().await;
    let broker = cluster.broker(1);
    let nodes = broker.nodes_on(ListenerId::Named(0), ClientListener::Kafka);
    assert_eq!(nodes[2].advertised.as_deref(), Some("out-3:9094"));
    let orders = broker.topic_named(&topic_name("orders")).unwrap();
    let records = read_all(&cluster, key_of(&orders, 0)).await;
    let values: Vec<_> = records.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["a", "b"]);
    cluster.stop().await;
}
