//! The crates and their one-way arrows, as ARCHITECTURE.md draws them.
//!
//! An arrow that is missing here means that a line of code is in the wrong crate, or that the
//! design changes: then this table, ARCHITECTURE.md and an ADR change with it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use cargo_metadata::{DependencyKind, MetadataCommand};

/// Each crate with everything of ours it may depend on.
const ARROWS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("access", &["model"]),
    ("env", &["model"]),
    ("tls", &["env", "model"]),
    ("token", &["access", "tls", "web", "env"]),
    ("record", &["model"]),
    ("journal", &["env", "record", "model"]),
    ("remote", &["record", "model"]),
    ("s3", &["tls", "env"]),
    ("key-index", &["env", "model"]),
    ("rpc", &["env", "record", "access", "model"]),
    ("raft", &["rpc", "journal", "record", "model", "env"]),
    ("metadata", &["access", "model"]),
    ("group", &["model"]),
    ("transaction", &["model"]),
    ("queue", &["model"]),
    (
        "broker",
        &[
            "raft",
            "rpc",
            "journal",
            "key-index",
            "remote",
            "record",
            "metadata",
            "group",
            "transaction",
            "queue",
            "kafka-client",
            "access",
            "env",
            "model",
        ],
    ),
    ("kafka-codec", &["record", "access", "model"]),
    (
        "kafka-client",
        &["kafka-codec", "record", "access", "env", "model"],
    ),
    (
        "kafka",
        &["broker", "kafka-codec", "record", "access", "env", "model"],
    ),
    (
        "client",
        &["rpc", "record", "access", "env", "model", "tls"],
    ),
    ("admin", &["client", "metadata", "model"]),
    ("web", &["env"]),
    (
        "apps",
        &["client", "token", "web", "access", "env", "model"],
    ),
    ("schema-formats", &["model"]),
    ("lake", &["client", "s3", "tls", "web", "env", "model"]),
    ("http-auth", &["broker", "web", "access", "env"]),
    (
        "registry",
        &[
            "broker",
            "client",
            "http-auth",
            "web",
            "tls",
            "access",
            "env",
            "model",
        ],
    ),
    (
        "console",
        &[
            "admin",
            "apps",
            "broker",
            "client",
            "registry",
            "http-auth",
            "web",
            "access",
            "model",
            "env",
        ],
    ),
    ("demo", &["apps", "client", "web", "env"]),
    ("jepsen", &["client", "kafka-codec", "env", "model"]),
    ("jepsen-real", &["jepsen", "client", "env", "model"]),
    (
        "sim",
        &[
            "broker",
            "kafka",
            "kafka-codec",
            "client",
            "jepsen",
            "raft",
            "rpc",
            "metadata",
            "remote",
            "schema-formats",
            "journal",
            "record",
            "env",
            "model",
        ],
    ),
    ("process", &["env"]),
    (
        "server",
        &[
            "broker",
            "kafka",
            "console",
            "registry",
            "schema-formats",
            "raft",
            "journal",
            "access",
            "tls",
            "token",
            "s3",
            "process",
            "env",
            "model",
        ],
    ),
    (
        "cli",
        &[
            "server", "process", "apps", "broker", "admin", "client", "demo", "jepsen", "metadata",
            "journal", "record", "access", "env", "model", "tls", "token", "remote", "registry",
            "lake", "s3",
        ],
    ),
    (
        "test-cluster",
        &["broker", "rpc", "record", "env", "model", "testkit"],
    ),
    ("testkit", &["access", "record", "env", "model"]),
];

/// Crates that a unit test of theirs would see twice through the testkit.
const TESTKIT_ONLY_FROM_TESTS_FOLDER: &[&str] = &["model", "env", "record"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
fn every_arrow_between_crates_is_drawn() {
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .exec()
        .unwrap();
    let allowed: BTreeMap<&str, &[&str]> = ARROWS.iter().copied().collect();
    let mut seen = BTreeSet::new();
    for package in &metadata.packages {
        let Some(name) = package.name.strip_prefix("floe-") else {
            continue;
        };
        if name == "tests" {
            continue;
        }
        let arrows = allowed
            .get(name)
            .unwrap_or_else(|| panic!("crate '{name}' is not drawn"));
        seen.insert(name);
        for dependency in &package.dependencies {
            let Some(to) = dependency.name.strip_prefix("floe-") else {
                continue;
            };
            if dependency.kind == DependencyKind::Normal {
                assert!(
                    arrows.contains(&to),
                    "{name} -> {to} is not an arrow of the design"
                );
            }
        }
    }
    assert_eq!(seen.len(), ARROWS.len(), "a drawn crate is missing");
}

#[test]
fn every_crate_is_described() {
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .exec()
        .unwrap();
    let architecture = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let (_, crate_table) = architecture.split_once("\n## Crates\n").unwrap();

    for package in &metadata.packages {
        let name = package.name.trim_start_matches("floe-");
        let description = package.description.as_deref().unwrap_or_default();
        assert!(!description.is_empty(), "{name} has no description");

        if package.manifest_path.starts_with(root().join("crates")) {
            let is_listed = crate_table.contains(&format!("| `{name}`"));
            assert!(is_listed, "ARCHITECTURE.md does not list {name}");
        }
    }
}

#[test]
fn crates_below_the_testkit_use_it_only_from_their_tests_folder() {
    for name in TESTKIT_ONLY_FROM_TESTS_FOLDER {
        let mut folders = vec![root().join("crates").join(name).join("src")];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    let text = std::fs::read_to_string(&path).unwrap();
                    assert!(
                        !text.contains("floe_testkit"),
                        "{} uses the testkit",
                        path.display()
                    );
                }
            }
        }
    }
}

/// Two libraries for cryptography in one build disagree about which is the default, and then both refuse.
#[test]
fn one_library_does_all_cryptography() {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--workspace", "--prefix", "none", "--format", "{p}"])
        .current_dir(root())
        .output()
        .unwrap();
    let text = String::from_utf8(tree.stdout).unwrap();
    let has = |name: &str| {
        text.lines()
            .any(|line| line.split(' ').next() == Some(name))
    };
    assert!(has("aws-lc-rs"), "{:?}", String::from_utf8(tree.stderr));
    assert!(!has("ring") && !has("openssl-sys"));
}

/// Third-party crates that only one crate may name, so that they can be replaced.
#[test]
fn replaceable_libraries_have_one_home() {
    let homes: &[(&str, &[&str])] = &[
        ("openraft", &["raft"]),
        ("openraft-rt-tokio", &["raft"]),
        ("hyper", &["web", "s3"]),
        ("apache-avro", &["client", "schema-formats"]),
        ("jsonschema", &["schema-formats"]),
        ("prost-reflect", &["schema-formats"]),
        ("protox", &["schema-formats"]),
        ("object_store", &["s3"]),
        ("parquet", &["lake"]),
        ("jsonwebtoken", &["token"]),
        ("rustls", &["tls"]),
        ("rustls-webpki", &["tls"]),
        ("tokio-rustls", &["tls"]),
        ("rcgen", &["tls"]),
        ("clap", &["cli", "server", "sim"]),
        ("rand", &["env", "raft", "demo", "jepsen"]),
    ];
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .exec()
        .unwrap();
    for package in &metadata.packages {
        let name = package.name.strip_prefix("floe-").unwrap_or(&package.name);
        for dependency in &package.dependencies {
            if dependency.kind != DependencyKind::Normal {
                continue;
            }
            if let Some((_, home)) = homes
                .iter()
                .find(|(library, _)| *library == dependency.name)
            {
                assert!(home.contains(&name), "{name} names {}", dependency.name);
            }
        }
    }
}
