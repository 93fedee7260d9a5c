//! Runs the programs of `examples/`, which `cargo test` builds anyway, against the cluster that `scripts/test` starts.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use tokio::process::Command;

#[tokio::test]
async fn every_example_prints_what_its_header_shows() {
    let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else {
        return floe_testkit::skip("FLOE_EXAMPLE_SERVER names no cluster");
    };

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let sources: Vec<_> = folder
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(sources.len() >= 5, "{sources:?}");

    join_all(sources.iter().map(|source| check(source, &server))).await;
}

async fn check(source: &Path, server: &str) {
    let text = std::fs::read_to_string(source).unwrap();
    let (_, rest) = text.split_once("//! ```text\n").unwrap();
    let (shown, _) = rest.split_once("//! ```").unwrap();

    let this_test = std::env::current_exe().unwrap();
    let build = this_test.ancestors().nth(2).unwrap();
    let program = build.join("examples").join(source.file_stem().unwrap());

    let mut command = Command::new(&program);
    let running = command
        .env("FLOE_SERVER", server)
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(Duration::from_secs(120), running).await {
        Ok(Ok(output)) if output.status.success() => {
            assert_eq!(
                String::from_utf8_lossy(&output.stdout),
                shown.replace("//! ", "")
            );
        }
        failure => panic!("{}: {failure:?}", program.display()),
    }
}
