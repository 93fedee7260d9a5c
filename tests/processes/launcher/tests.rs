//! Tests that the launcher hides the developer's environment, and that no test bypasses it.

use std::fs;

use floe_env::ReservedPort;
use tempfile::TempDir;

use crate::closing::files;
use crate::cluster::{Cluster, binary, root};
use crate::launcher;
use crate::process::{refused, stdout};

const IS_CHILD: &str = "FLOE_TEST_AS_DEVELOPER";

#[test]
fn the_variables_and_profiles_of_the_developer_reach_no_process() {
    // A test cannot change its own environment, so it starts itself again.
    if std::env::var_os(IS_CHILD).is_some() {
        return check_isolation();
    }

    let home = TempDir::new().unwrap();
    let config = home.path().join(".config");
    let unused = ReservedPort::any().unwrap();
    let profile = format!("[production]\nserver = '{}'\n", unused.addr());
    fs::create_dir_all(config.join("floe")).unwrap();
    fs::write(config.join("floe/profiles.toml"), profile).unwrap();

    let output = launcher::command(std::env::current_exe().unwrap())
        .arg("the_variables_and_profiles_of_the_developer_reach_no_process")
        .env(IS_CHILD, "1")
        .env("FLOE_BIN", binary())
        .env("HOME", home.path())
        .env("XDG_CONFIG_HOME", &config)
        .env("FLOE_PROFILE", "production")
        .env("FLOE_USER", "ann")
        .env("FLOE_LOG", "nonsense")
        .env("FLOE_NODE__ID", "0")
        .env("HTTPS_PROXY", format!("http://{}", unused.addr()))
        .output()
        .unwrap();
    assert!(stdout(&output).contains("ok. 1 passed"), "{output:?}");
}

fn check_isolation() {
    let cluster = Cluster::up(1);
    refused(&cluster.floe(&["topic", "create", "t"]), 0, &[]);
    refused(&cluster.floe(&["serve", "--check"]), 0, &[]);

    let profiles = stdout(&cluster.floe(&["profile", "list"]));
    assert!(!profiles.contains("production"), "{profiles}");

    let variables = stdout(&launcher::command("env").output().unwrap());
    assert!(!variables.contains("HTTPS_PROXY="), "{variables}");
}

#[test]
fn only_the_launcher_creates_commands() {
    // The fixture is an example in the manual, so it clears its environment itself.
    let exempt = ["launcher/isolation.rs", "rust_fixture.rs"];

    for (path, bytes) in files(&root().join("tests/processes")) {
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        if !is_source || exempt.iter().any(|name| path.ends_with(name)) {
            continue;
        }

        // Split so that this file does not find itself.
        let is_direct = String::from_utf8_lossy(&bytes).contains(concat!("Command", "::new("));
        assert!(!is_direct, "{path:?} must use launcher::command");
    }
}
