//! Lost controllers, disks and clusters, a full registry, and time.

use floe_broker::{Restore, list_backups};
use floe_journal::repair::open_stopped;
use floe_test_cluster::copy_dir;

use super::*;

pub(crate) async fn register_eventually(api: &Api, subject: &str, body: &Value) -> u64 {
    let mut id = Err(0);
    eventually("a registration", async || {
        id = api.register(subject, body).await;
        id.is_ok()
    })
    .await;
    id.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_serves_every_id_a_year_later_and_even_without_a_controller() {
    let mut cluster = cluster(3).await;
    let first = Api::of(&cluster, 1).await;
    assert_eq!(register_eventually(&first, "s", &record("A", &[])).await, 1);
    first.server.shutdown().await;
    for node in cluster.ids() {
        cluster.stop_node(node).await;
    }
    cluster.wipe(NodeId(3));
    for node in [1, 2, 3] {
        cluster
            .start_node_with_clock(NodeId(node), 365 * 86_400_000)
            .await;
    }
    let api = Api::of(&cluster, 3).await;
    eventually("the schema", async || {
        api.ask("GET /schemas/ids/1").await.is_ok()
    })
    .await;
    cluster.kill_node(NodeId(1)).await;
    cluster.kill_node(NodeId(2)).await;
    eventually("the loss of the controller", async || {
        api.ask("GET /schemas/ids/2").await == Err(50004)
    })
    .await;
    assert_eq!(
        api.ask("GET /schemas/ids/1").await.unwrap()["schema"],
        record("A", &[])["schema"]
    );
    api.server.shutdown().await;
    cluster.kill_node(NodeId(3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_does_not_allocate_an_id_that_it_has_missed() {
    let mut cluster = cluster(3).await;
    let [first, last] = [Api::of(&cluster, 1).await, Api::of(&cluster, 3).await];
    assert_eq!(
        register_eventually(&last, "kept", &record("A", &[])).await,
        1
    );
    last.server.shutdown().await;
    cluster.stop_node(NodeId(3)).await;
    assert_eq!(
        register_eventually(&first, "lost", &record("B", &[])).await,
        2
    );
    first.server.shutdown().await;
    cluster.kill_node(NodeId(1)).await;
    cluster.kill_node(NodeId(2)).await;
    Box::pin(floe_broker::survive(
        &cluster.data_dir(NodeId(3)),
        &first.env,
        false,
    ))
    .await
    .unwrap();
    cluster.start_node(NodeId(3)).await;
    let api = Api::of(&cluster, 3).await;
    assert!(register_eventually(&api, "new", &record("C", &[])).await > 100_000_000);
    assert_eq!(api.ask("GET /schemas/ids/2").await, Err(40403));
    assert_eq!(api.ask("GET /subjects").await, Ok(json!(["kept", "new"])));
    api.server.shutdown().await;
    cluster.kill_node(NodeId(3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_restore_skips_the_ids_that_the_disk_has_forgotten() {
    let mut cluster = cluster(3).await;
    let (restored, api) = (NodeId(3), Api::of(&cluster, 1).await);
    register_eventually(&api, "kept", &record("A", &[])).await;
    cluster.stop_node(NodeId(2)).await;
    cluster.stop_node(restored).await;
    let dir = cluster.data_dir(restored);
    let snapshot = dir.with_file_name("snapshot");
    copy_dir(&dir, &snapshot);
    cluster.start_node(restored).await;
    let lost = register_eventually(&api, "lost", &record("B", &[])).await;
    api.server.shutdown().await;
    cluster.kill_node(NodeId(1)).await;
    cluster.kill_node(restored).await;
    cluster.wipe(restored);
    copy_dir(&snapshot, &dir);
    let journal = open_stopped(&dir, &api.env).await.unwrap();
    floe_broker::accept_restore(&journal).await.unwrap();
    journal.shutdown().await.unwrap();

    cluster.start_node(NodeId(2)).await;
    cluster.start_node(restored).await;
    let api = Api::of(&cluster, 2).await;
    assert!(register_eventually(&api, "new", &record("C", &[])).await > lost);
    assert_eq!(api.ask("GET /subjects").await, Ok(json!(["kept", "new"])));
    api.server.shutdown().await;
    cluster.kill_node(NodeId(2)).await;
    cluster.kill_node(restored).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_is_restored_twice_allocates_different_ids() {
    let mut cluster = cluster(1).await;
    let (node, api) = (NodeId(1), Api::of(&cluster, 1).await);
    register_eventually(&api, "kept", &record("A", &[])).await;
    api.server.shutdown().await;
    cluster.stop_node(node).await;
    let dir = cluster.data_dir(node);
    let snapshot = dir.with_file_name("snapshot");
    copy_dir(&dir, &snapshot);
    let mut ids = Vec::new();
    for name in ["B", "C"] {
        cluster.wipe(node);
        copy_dir(&snapshot, &dir);
        let journal = open_stopped(&dir, &api.env).await.unwrap();
        floe_broker::accept_restore(&journal).await.unwrap();
        journal.shutdown().await.unwrap();
        cluster.start_node(node).await;
        let api = Api::of(&cluster, 1).await;
        let first = register_eventually(&api, "new", &record(name, &[])).await;
        assert_eq!(api.register("next", &record("D", &[])).await, Ok(first + 1));
        ids.push(first);
        api.server.shutdown().await;
        cluster.stop_node(node).await;
    }
    assert_ne!(ids[0], ids[1]);
}

fn bucket_beside(data_dir: &std::path::Path) -> FolderBucket {
    let folder = data_dir.with_file_name("bucket");
    std::fs::create_dir_all(&folder).unwrap();
    FolderBucket::new(folder, &Env::real().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemas_outlast_a_repair_and_a_restore_which_skips_later_ids() {
    let mut cluster = cluster(1).await;
    let (node, api) = (NodeId(1), Api::of(&cluster, 1).await);
    assert_eq!(api.register("kept", &record("A", &[])).await, Ok(1));
    api.server.shutdown().await;
    cluster.stop_node(node).await;
    let (dir, env) = (cluster.data_dir(node), api.env);
    Box::pin(floe_broker::repair(&dir, &env)).await.unwrap();
    cluster.tune(|config| {
        with_parsers(config);
        config.remote.bucket = Some(Arc::new(bucket_beside(&config.data_dir)));
        config.remote.backup_interval = std::time::Duration::from_millis(200);
    });
    cluster.start_node(node).await;
    let (bucket, mut backup) = (bucket_beside(&dir), None);
    eventually("a backup", async || {
        backup = list_backups(&bucket).await.unwrap().pop();
        backup.is_some()
    })
    .await;
    let api = Api::of(&cluster, 1).await;
    let lost = register_eventually(&api, "lost", &record("B", &[])).await;
    api.server.shutdown().await;
    cluster.kill_node(node).await;
    cluster.wipe(node);
    let mut journal = cluster.config(node).journal;
    journal.dir = dir;
    let restore = Restore::load(&bucket, backup.unwrap()).await.unwrap();
    Box::pin(restore.write(journal, node, &env)).await.unwrap();
    cluster.start_node(node).await;
    let api = Api::of(&cluster, 1).await;
    assert!(register_eventually(&api, "new", &record("C", &[])).await > lost);
    assert_eq!(
        api.ask(&format!("GET /schemas/ids/{lost}")).await,
        Err(40403)
    );
    assert_eq!(api.ask("GET /subjects").await, Ok(json!(["kept", "new"])));
    api.server.shutdown().await;
    cluster.stop().await;
}

/// Parsers that cannot be started.
#[derive(Debug)]
struct Failing;

impl SchemaParsers for Failing {
    fn run(&self, _: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        Box::pin(async { Err(JobError::Unavailable("no process".to_owned())) })
    }

    fn fault(&self) -> Option<String> {
        Some("no process".to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_reports_a_filling_registry_and_parsers_that_do_not_start() {
    let mut cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let padded = |number| json!({ "schema": format!(r#"{{"type":"fixed","name":"F","size":{number}}}{}"#, " ".repeat(500 << 10)) });
    for number in 1..=27 {
        api.register(&number.to_string(), &padded(number))
            .await
            .unwrap();
    }
    assert_eq!(api.ask("GET /schemas").await, Err(42209));
    api.server.shutdown().await;
    cluster.stop_node(NodeId(1)).await;
    cluster.tune(|config| config.schema_parsers = Some(Arc::new(Failing)));
    cluster.start_node(NodeId(1)).await;
    let api = Api::of(&cluster, 1).await;
    assert_eq!(register_eventually(&api, "1", &padded(1)).await, 1);
    assert_eq!(api.register("new", &padded(0)).await, Err(50001));
    let found = format!("{:?}", cluster.broker(1).findings());
    assert!(
        found.contains("schema_parser_unavailable")
            && found.contains("the schemas in the registry"),
        "{found}"
    );
    api.server.shutdown().await;
    cluster.stop().await;
}
