//! Generates the tables of `docs/metrics.md` from the metrics that running nodes serve.
//!
//! To update the page, run `FLOE_WRITE_PAGE=1 cargo test --workspace --test cluster metrics_page`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use floe_access::{
    AccessEdit, Operation, Principal, QuotaEntity, QuotaKey, QuotaName, QuotaRate, Resource,
    Secret, UserName, password_edits,
};
use floe_model::{Acks, GroupName, NodeId, Offset};
use floe_rpc::{CommitOffsets, CommittedOffset};

use crate::harness::{Cluster, PATIENCE, create_topic, eventually, key_of, no_epoch};

/// The tables of the page, with the name prefixes that they contain. The first match counts.
const SECTIONS: [(&str, &[&str]); 9] = [
    (
        "Cluster health",
        &[
            "floe_finding",
            "floe_partitions_",
            "floe_metadata_",
            "floe_replicas_",
            "floe_clock_",
        ],
    ),
    (
        "Partitions and replication",
        &["floe_partition_", "floe_raft_", "floe_queue_"],
    ),
    ("Consumer groups", &["floe_group_"]),
    ("Transactions", &["floe_transaction"]),
    ("Storage", &["floe_storage_"]),
    ("Tiered storage and backups", &["floe_remote_"]),
    (
        "Access control",
        &[
            "floe_access_",
            "floe_kafka_login_",
            "floe_oauth_",
            "floe_tls_",
        ],
    ),
    (
        "Process",
        &[
            "process_",
            "floe_build_",
            "floe_uptime_",
            "floe_level",
            "floe_logging_",
            "floe_memory_",
            "floe_metrics_",
        ],
    ),
    ("Clients and requests", &[""]),
];

#[derive(Default)]
struct Metric {
    kind: String,
    help: String,
    labels: BTreeSet<String>,
}

/// A metric with labels is served only once it has a series, so this causes one for each of them.
async fn use_every_metric(cluster: &Cluster) {
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let committed = CommittedOffset {
        key,
        offset: Offset(0),
        leader_epoch: no_epoch(),
    };
    let commit = CommitOffsets {
        group: GroupName::new("billing").unwrap(),
        member_id: String::new(),
        number: 0,
        offsets: vec![(committed, None)],
    };
    crate::groups::commit(cluster, commit).await.unwrap();
    broker.gateway_metrics().request("Metadata", 1);
    crate::harness::trust_expired_ca(&broker);

    let anonymous = Principal::anonymous([127, 0, 0, 1].into());
    let owner = Principal {
        is_local_administrator: true,
        ..anonymous.clone()
    };
    let alter = async |edits: Vec<AccessEdit>| {
        eventually("the change to be committed", || async {
            broker.alter_access(&owner, edits.clone()).await.is_ok()
        })
        .await;
        // A denial is counted whether or not ACLs are enforced.
        drop(
            broker
                .authorize(&anonymous, Operation::Alter, Resource::Cluster)
                .await,
        );
    };
    let user = UserName::new("admin").unwrap();
    let mut edits = password_edits(&user, &Secret::new("x"), [[1; 16], [2; 16]]);
    edits.push(AccessEdit::SetSuperuser {
        user,
        is_superuser: true,
    });
    edits.push(AccessEdit::SetQuota {
        entity: QuotaEntity::Client {
            user: Some(QuotaName::Default),
            client_id: None,
        },
        key: QuotaKey::ProducerByteRate,
        rate: QuotaRate::new(1.0),
    });
    alter(edits).await;
    assert!(
        !broker
            .charge(QuotaKey::ProducerByteRate, UserName::ANONYMOUS, "", 1e9)
            .is_zero()
    );
    let request = floe_rpc::Produce {
        acks: Acks::Quorum,
        timeout_ms: 1,
        parts: Vec::new(),
    };
    let connection = cluster.connect(NodeId(1)).await;
    let above_quota = connection.call(
        PATIENCE,
        |api, cx| async move { api.produce(cx, request).await },
    );
    above_quota.await.unwrap().unwrap_err();
    alter(vec![AccessEdit::SetClosed { is_closed: true }]).await;
}

/// Adds the metrics in one node's OpenMetrics text to `metrics`.
fn parse(text: &str, metrics: &mut BTreeMap<String, Metric>) {
    let mut name = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let help;
            (name, help) = rest.split_once(' ').unwrap();
            metrics.entry(name.to_owned()).or_default().help = help.to_owned();
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            metrics.get_mut(name).unwrap().kind = rest.split_once(' ').unwrap().1.to_owned();
        } else if let Some((_, labels)) = line.split_once('{') {
            let labels = labels
                .split(',')
                .map(|pair| pair.split_once('=').unwrap().0);
            let labels = labels
                .filter(|&label| label != "le")
                .map(|label| format!("`{label}`"));
            metrics.get_mut(name).unwrap().labels.extend(labels);
        }
    }
}

/// The names that the source files under `path` register, without their prefix and unit.
fn registered_names(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| registered_names(&entry.unwrap().path()))
            .collect();
    }
    let source = std::fs::read_to_string(path)
        .unwrap()
        .replace(".register_with_unit(", ".register(");
    let calls = source.split(".register(").skip(1);
    let names = calls.filter_map(|call| call.trim_start().strip_prefix('"')?.split('"').next());
    names.map(str::to_owned).collect()
}

fn tables(mut metrics: BTreeMap<String, Metric>) -> String {
    let mut lines = Vec::new();
    for (title, prefixes) in SECTIONS {
        lines.push(format!(
            "\n## {title}\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|"
        ));
        metrics.retain(|name, Metric { kind, help, labels }| {
            if !prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                return true;
            }
            let suffix = if kind == "counter" { "_total" } else { "" };
            let labels = labels.iter().cloned().collect::<Vec<_>>().join(", ");
            lines.push(format!("| `{name}{suffix}` | {kind} | {labels} | {help} |"));
            false
        });
    }
    lines.join("\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_reference_lists_every_metric() {
    let cluster = Cluster::start_with(3, crate::tiered::tiered).await;
    use_every_metric(&cluster).await;
    let mut metrics = BTreeMap::new();
    for broker in cluster.brokers() {
        parse(&broker.metrics_text(), &mut metrics);
    }
    cluster.stop().await;

    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    for name in registered_names(&crate_dir.join("src")) {
        let forms =
            ["", "_seconds", "_bytes", "_records", "_entries"].map(|unit| format!("{name}{unit}"));
        let is_served = |served: &String| {
            forms
                .iter()
                .any(|form| form == served.trim_start_matches("floe_"))
        };
        assert!(
            metrics.keys().any(is_served),
            "use_every_metric must cause a series of {name}"
        );
    }
    let page = crate_dir.join("../../docs/metrics.md");
    let written = std::fs::read_to_string(&page).unwrap();
    let mark = "<!-- generated: metrics -->\n";
    let (introduction, _) = written.split_once(mark).unwrap();
    let fresh = format!("{introduction}{mark}{}\n", tables(metrics));
    if std::env::var_os("FLOE_WRITE_PAGE").is_some() {
        std::fs::write(page, &fresh).unwrap();
        return;
    }
    assert!(
        written == fresh,
        "docs/metrics.md is stale; run this test with FLOE_WRITE_PAGE=1"
    );
}
