//! Authenticated native connections across several nodes.

use floe_access::{AccessEdit, Principal, Secret, UserName, password_edits};
use floe_env::Env;
use floe_model::{NodeId, Offset};
use floe_rpc::{ClientConnection, ClientLogin, ConnectError, LoginClaim, connect_client_as};

use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, fetch_request, key_of};

pub(crate) async fn alter(cluster: &Cluster, edits: Vec<AccessEdit>) {
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous([127, 0, 0, 1].into())
    };
    eventually("the change to be committed", || async {
        let broker = cluster.broker(1);
        broker.alter_access(&owner, edits.clone()).await.is_ok()
    })
    .await;
}

pub(crate) fn app() -> UserName {
    UserName::new("app").unwrap()
}

pub(crate) fn password(password: &str) -> Vec<AccessEdit> {
    password_edits(&app(), &Secret::new(password), [[1; 16], [2; 16]])
}

async fn connect(
    cluster: &Cluster,
    node: NodeId,
    claim: LoginClaim,
    password: Secret,
) -> Result<ClientConnection, ConnectError> {
    let (env, login) = (Env::real().unwrap(), ClientLogin { claim, password });
    connect_client_as(&env, &cluster.client_addr(node), None, &login).await
}

pub(crate) async fn connect_as_app(cluster: &Cluster, node: NodeId) -> ClientConnection {
    eventually("the node to know the user", || async {
        cluster.broker(node.0).access().user(&app()).is_some()
    })
    .await;
    let claim = LoginClaim::User("app".to_owned());
    let connected = connect(cluster, node, claim, Secret::new("first"));
    connected.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_learns_of_deletion_and_recreation_at_once_closes_idle_connections() {
    let cluster = Cluster::start(3).await;
    alter(&cluster, password("first")).await;
    let idle = connect_as_app(&cluster, NodeId(3)).await;
    cluster.cut_off(NodeId(3));
    alter(&cluster, vec![AccessEdit::RemoveUser { user: app() }]).await;
    alter(&cluster, password("second")).await;
    assert!(!idle.is_closed(), "the node cannot know yet");
    cluster.heal();
    tokio::time::timeout(PATIENCE, idle.closed()).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_fetch_fails_when_its_user_is_deleted_or_the_cluster_is_closed_to_it() {
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "t", 1).await, 0);
    let close = AccessEdit::SetClosed { is_closed: true };
    let admin = UserName::new("admin").unwrap();
    let mut closing = password_edits(&admin, &Secret::new("x"), [[1; 16], [2; 16]]);
    let (user, is_superuser) = (admin, true);
    closing.extend([AccessEdit::SetSuperuser { user, is_superuser }, close]);
    let deletion = vec![AccessEdit::RemoveUser { user: app() }];
    for (end, change, reason) in [(0, deletion, "deleted"), (1, closing, "Read on topic")] {
        alter(&cluster, password("first")).await;
        let connection = connect_as_app(&cluster, NodeId(1)).await;
        let request = fetch_request(key, Offset(end), 60_000);
        let fetching = connection.call(
            PATIENCE,
            |api, cx| async move { api.fetch(cx, request).await },
        );
        let changing = async {
            // Requests start in order, so the fetch is waiting when this one is answered.
            let describe =
                connection.call(
                    PATIENCE,
                    |api, cx| async move { api.describe_cluster(cx).await },
                );
            describe.await.unwrap().unwrap();
            alter(&cluster, change).await;
            cluster.produce(key, &batch(&["secret"], None)).await;
        };
        let (fetched, ()) = tokio::join!(biased; fetching, changing);
        let failure = fetched.unwrap().unwrap().remove(0).outcome.unwrap_err();
        assert!(failure.denial().unwrap().contains(reason), "{failure}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_console_of_a_member_can_act_for_a_user_at_another_node() {
    let cluster = Cluster::start(3).await;
    let secret = cluster.broker(1).console_secret().clone();
    let as_console = async |node, secret: &Secret| {
        let (node, user) = (NodeId(node), "app".to_owned());
        let claim = LoginClaim::Console { node, user };
        let connected = connect(&cluster, NodeId(2), claim, secret.clone());
        connected.await.is_ok()
    };
    eventually("node 2 to receive the record", || as_console(1, &secret)).await;
    assert!(!as_console(1, &Secret::new("a guess")).await);
    assert!(!as_console(3, &secret).await && !as_console(9, &secret).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_ones_own_password_below_its_feature_level_names_the_upgrade() {
    let cluster =
        Cluster::start_with(1, |config| config.level_newest = floe_model::Level::ACCESS).await;
    alter(&cluster, password("first")).await;
    let connection = connect_as_app(&cluster, NodeId(1)).await;
    let request = floe_rpc::AccessEdits {
        edits: password("second"),
    };
    let changed = connection.call(PATIENCE, |api, cx| async move {
        api.alter_access(cx, request).await
    });
    let refusal = changed.await.unwrap().unwrap_err().to_string();
    assert!(
        refusal.contains("level 5") && refusal.contains("floe cluster upgrade"),
        "{refusal}"
    );
    cluster.stop().await;
}
