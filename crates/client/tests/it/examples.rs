//! Runs the programs of `examples/`, which `cargo test` builds anyway, against the cluster that `scripts/test` starts.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt as _, BufReader};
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

    // The depth of a test's binary below the profile's folder depends on the version of Cargo.
    let this_test = std::env::current_exe().unwrap();
    let path = Path::new("examples").join(source.file_stem().unwrap());
    let mut candidates = this_test.ancestors().map(|folder| folder.join(&path));
    let program = candidates.find(|program| program.is_file()).unwrap();

    let shown = shown.replace("//! ", "");
    let running = run(&program, server, &shown);
    let printed = tokio::time::timeout(Duration::from_secs(120), running).await;
    assert_eq!(printed, Ok(shown), "{}", program.display());
}

/// Returns the output of a program. Where `shown` has the line `^C`, the program receives SIGTERM.
async fn run(program: &Path, server: &str, shown: &str) -> String {
    let mut command = Command::new(program);
    command.env("FLOE_SERVER", server).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());

    let before_signal = shown.split_once("^C\n").map(|(before, _)| before);
    let mut printed = String::new();
    while stdout.read_line(&mut printed).await.unwrap() > 0 {
        if before_signal == Some(&printed) {
            let kill = format!("kill -s TERM {}", child.id().unwrap());
            Command::new("sh")
                .args(["-c", &kill])
                .status()
                .await
                .unwrap();
            printed += "^C\n";
        }
    }

    let status = child.wait().await.unwrap();
    assert!(status.success(), "{}: {status}", program.display());
    printed
}
