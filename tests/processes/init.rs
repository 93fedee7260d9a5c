//! `floe cluster init`: who may run it, what it prints, and the feature level of the new cluster.

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::binary;
use crate::founders::{Founders, IDS};
use crate::process::{Node, refused};
use crate::tls::{ca, cert, settings};

#[test]
fn only_a_seed_certificate_or_the_local_administrator_creates_a_closed_cluster() {
    let certs = TempDir::new().unwrap();
    cert(certs.path(), &["ca"]);
    cert(certs.path(), &["client", "alice"]);
    let mut set = settings(&cert(certs.path(), &["node"]));
    let seed = set.iter().find_map(|one| one.strip_prefix("tls.cert="));
    let seed = seed.unwrap().to_owned();
    let (trusted, alice) = (ca(certs.path()), certs.path().join("client-alice.pem"));
    set.extend(["access.closed=true", "cluster.bootstrap=manual"].map(String::from));

    for is_local in [false, true] {
        let home = TempDir::new().unwrap();
        let node = Node::start_set(home.path(), &set);
        let init = |arguments: &[&str]| node.floe(&[&["cluster", "init"], arguments].concat(), b"");
        let data = home.path().join("data");
        let allowed = match is_local {
            true => vec!["--local", data.to_str().unwrap()],
            false => vec!["--ca", &trusted, "--cert", &seed],
        };
        if !is_local {
            refused(
                &init(&["--ca", &trusted, "--timeout", "3s"]),
                4,
                &["--local DIR"],
            );
            let as_alice = init(&["--ca", &trusted, "--cert", alice.to_str().unwrap()]);
            refused(&as_alice, 1, &["seed node's certificate", "--local DIR"]);
        }
        refused(&init(&allowed), 0, &["created the cluster"]);
        refused(&init(&allowed), 1, &["already belongs to a cluster"]);
        refused(
            &init(&[&allowed[..], &["--if-not-exists"]].concat()),
            0,
            &["already belongs"],
        );
        let anonymous = node.floe(&["topic", "list", "--ca", &trusted], b"");
        refused(&anonymous, 1, &["requires authentication"]);
    }
}

#[test]
fn the_json_output_says_whether_a_cluster_was_created() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &["cluster.bootstrap=manual".to_owned()]);
    let init = || -> Value {
        let output = node.floe(&["cluster", "init", "--if-not-exists", "-o", "json"], b"");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let first = init();
    assert!(
        first["created"] == true && first["cluster_id"].is_string(),
        "{first}"
    );
    assert_eq!(init(), json!({ "created": false, "cluster_id": null }));
}

#[test]
fn a_cluster_that_is_killed_directly_after_init_has_the_newest_feature_level() {
    let founders = Founders::new();
    let start_all = || IDS.map(|id| founders.start(id, &binary(), &["cluster.bootstrap=manual"]));

    let nodes = start_all();
    let created = nodes[0].floe(&["cluster", "init"], b"");
    // Dropping a node sends it SIGKILL.
    drop(nodes);
    refused(&created, 0, &["created the cluster"]);

    let nodes = start_all();
    eventually_blocking("ready founders", || founders.are_ready());

    for node in &nodes {
        let output = node.floe(&["cluster", "upgrade", "--dry-run", "-o", "json"], b"");
        refused(&output, 0, &[]);

        let levels: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(
            levels["level"].as_u64().unwrap(),
            levels["newest"],
            "{levels}"
        );
    }
}
