//! Exit codes and the split of stdout and stderr, as far as they show without a cluster.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::isolation;

/// Nobody listens there.
const NOBODY: &str = "127.0.0.1:1";

fn floe(args: &[&str]) -> Command {
    let mut command = isolation::command(env!("CARGO_BIN_EXE_floe"));
    command.args(args);
    command
}

fn run(args: &[&str]) -> (i32, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = floe(args).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

#[test]
fn what_is_printed_can_be_typed() {
    let program = env!("CARGO_BIN_EXE_floe");
    let (_, _, said) = run(&["topic", "ls", "--server", NOBODY]);
    assert!(
        said.contains(&format!("  {program} cluster status")),
        "{said}"
    );
    // Where the shell finds it, its name will do.
    let dir = std::path::Path::new(program).parent().unwrap();
    let output = floe(&["topic", "ls", "--server", NOBODY])
        .env("PATH", dir)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("  floe cluster status"), "{said}");
}

#[test]
fn a_taken_port_is_answered_with_the_option_that_moves_them_all() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let (code, _, said) = run(&["dev", "--nodes", "1", "--base-port", &port]);
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("in use"), "{said}");
    assert!(said.contains("floe dev --base-port"), "{said}");
}

#[test]
fn the_version_is_told_to_people_and_programs() {
    let (code, text, _) = run(&["version"]);
    assert_eq!((code, &text), (0, &run(&["--version"]).1));
    let (_, json, _) = run(&["version", "-o", "json"]);
    let found: serde_json::Value = serde_json::from_str(&json).unwrap();
    let version = found["version"].as_str().unwrap();
    assert!(text.starts_with(&format!("floe {version} (")), "{text}");
}

#[test]
fn an_unknown_platform_is_wrong_usage() {
    for (value, code) in [("mac", 2), ("portable", 0), ("", 0)] {
        let output = floe(&["version"]).env("FLOE_PLATFORM", value).output();
        assert_eq!(output.unwrap().status.code(), Some(code), "{value}");
    }
}

#[test]
fn wrong_usage_is_2_and_says_why_on_stderr() {
    let cases: &[&[&str]] = &[
        &[],
        &["frobnicate"],
        &["topic"],
        &["topic", "create"],
        &["topic", "create", "a b"],
        &["topic", "create", "t", "--set", "novalue"],
        &["topic", "alter", "t"],
        &[
            "topic",
            "alter",
            "t",
            "--set",
            "retention.ms=1",
            "--unset",
            "retention.ms",
        ],
        &["dev", "--log", "nonsense"],
        &["dev", "--log", "trace"],
        &["produce", "t", "--key-separator", ""],
        &["produce", "t", "--compression", "rar"],
        &["consume", "t", "--format", "%z"],
        &["consume", "t", "--offset", "yesterday"],
        &["consume", "t", "--offset", "@soon"],
        &["serve", "--check", "--set", "node.id=0"],
        &["serve", "--check", "--set", "nope.x=1"],
        &["serve", "--check", "--set", "log.level=inf"],
        &["serve", "--check", "--set", "listeners.http=127.0.0.1:9192"],
        &["serve", "--check", "--set", "raft.beat_interval=2s"],
        &["serve", "--check", "--set", "cluster.seeds=1@a:1,2@b:1"],
        &["serve", "--check", "--set", "listeners.client=0.0.0.0:9192"],
        &["serve", "--check", "--set", "listeners.http_advertised=a:0"],
        &["serve", "--check", "--data-dir", "~/floe-that-is-nowhere"],
        &["bench", "failover"],
        &["demo", "--seconds", "5", "--kill-leader-at", "5"],
        &["log", "repair", "/nonexistent/floe-data"],
        &["topic", "list", "--server", "nonsense"],
    ];
    for args in cases {
        let (code, stdout, stderr) = run(args);
        assert_eq!(code, 2, "{args:?}: {stderr}");
        assert!(
            stdout.is_empty() && !stderr.is_empty(),
            "{args:?}: {stdout}"
        );
    }
}

#[test]
fn a_time_without_its_sign_is_recognised() {
    for args in [
        &["consume", "t", "--offset", "-10m"][..],
        &["group", "seek", "g", "--topic", "t", "--to", "-10m"],
    ] {
        let (code, _, stderr) = run(args);
        assert_eq!(code, 2, "{stderr}");
        assert!(stderr.contains("'@-10m'"), "{stderr}");
    }
}

#[test]
fn an_unreachable_cluster_is_4_within_the_timeout_and_says_what_to_type() {
    let cases: &[&[&str]] = &[
        &["topic", "list"],
        &["cluster", "status", "-o", "json"],
        &["group", "describe", "g"],
        &["produce", "t"],
        &["consume", "t", "-n", "1"],
    ];
    for args in cases {
        let began = Instant::now();
        let args = [args, &["--server", NOBODY, "--timeout", "1s"][..]].concat();
        let (code, stdout, stderr) = run(&args);
        assert_eq!(code, 4, "{args:?}: {stderr}");
        assert!(stdout.is_empty(), "{args:?}: {stdout}");
        let next = "floe cluster status --server";
        assert!(stderr.contains(NOBODY) && stderr.contains(next), "{stderr}");
        assert!(!stderr.contains("floe dev"), "it has a cluster: {stderr}");
        assert!(began.elapsed() < Duration::from_secs(10), "{args:?}");
    }
}

#[test]
fn a_configuration_file_is_refused_with_file_line_and_nearest_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    let config = path.to_str().unwrap();
    std::fs::write(&path, "[storage]\ndata_dri = \"x\"\n").unwrap();
    let (code, _, stderr) = run(&["serve", "--check", "--config", config]);
    assert_eq!(code, 2);
    assert!(
        stderr.contains("node.toml:2") && stderr.contains("storage.data_dir"),
        "{stderr}"
    );
    // Cut in the middle of a value, as by a full disk.
    std::fs::write(&path, "[node]\nid = 1\n[storage]\ndata_dir = \"/var/li").unwrap();
    let (code, _, stderr) = run(&["serve", "--check", "--config", config]);
    assert_eq!(code, 2);
    assert!(stderr.contains("node.toml:4"), "{stderr}");
    std::fs::write(&path, "[node]\nid = 7\n[storage]\ndata_dir = \"x\"\n").unwrap();
    assert_eq!(run(&["serve", "--check", "--config", config]).0, 0);
    let (code, stdout, _) = run(&["config", "show", "--config", config, "-o", "json"]);
    assert_eq!(code, 0);
    let rows: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    let id = rows
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["key"] == "node.id")
        .unwrap();
    assert_eq!(id["value"], "7");
    assert!(
        id["source"].as_str().unwrap().ends_with("node.toml:2"),
        "{id}"
    );
    std::fs::remove_file(&path).unwrap();
    assert_eq!(run(&["serve", "--check", "--config", config]).0, 3);
}

#[test]
fn config_show_prints_the_sizes_of_the_check_and_also_a_configuration_that_is_refused() {
    let row_of = |text: &str, key: &str| {
        let line = text.lines().find(|line| line.trim_start().starts_with(key));
        Vec::from_iter(line.unwrap().split_whitespace()).join(" ")
    };

    let (_, _, checked) = run(&["serve", "--check", "--set", "limits.memory=512MiB"]);
    let (_, shown, _) = run(&["config", "show", "--set", "limits.memory=512MiB"]);
    for key in ["limits.replicas_per_node", "limits.produce_memory"] {
        let row = row_of(&shown, key);
        assert_eq!(row, row_of(&checked, key));
        assert!(row.ends_with("derived from limits.memory"), "{row}");
    }

    let (code, shown, said) = run(&["config", "show", "--set", "limits.memory=1MiB"]);
    assert_eq!(code, 0);
    assert!(said.contains("no sizes are derived"), "{said}");
    assert!(row_of(&shown, "limits.produce_memory").ends_with("default"));
}

#[test]
fn a_configuration_that_lost_its_end_is_refused_before_a_cluster_is_founded() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    let config = path.to_str().unwrap();
    for (text, place) in [
        ("[node]\nid = 1\n", "node.toml:2"),
        ("[node]\nid = 2\n", "node.toml:2"),
        ("[node]\nid = 2\n\n[cluster]\n", "node.toml:4"),
        ("[node]\nid = 1\n\n[cluster]\n", "node.toml:4"),
    ] {
        std::fs::write(&path, text).unwrap();
        let (code, _, stderr) = run(&["serve", "--check", "--config", config]);
        assert_eq!(code, 2, "{text:?}");
        let is_explained = stderr.contains(place) && stderr.contains("truncated");
        assert!(is_explained, "{text:?}: {stderr}");
    }
}

#[test]
fn a_misspelt_environment_variable_is_warned_of_with_the_right_one() {
    for args in [&["serve", "--check"][..], &["config", "show"]] {
        let mut command = floe(args);
        let output = command.env("FLOE_STORAGE_DATA_DIR", "/data").output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(0));
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(
            said.contains("FLOE_STORAGE_DATA_DIR has no effect"),
            "{said}"
        );
        assert!(said.contains("FLOE_STORAGE__DATA_DIR"), "{said}");
    }
}

#[test]
fn seeds_that_no_node_starts_with_are_refused_with_their_place() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    for (seeds, word) in [
        ("1@a:1\", \"1@b:1", "node 1 twice"),
        ("1@a:1\", \"2@a:1", "nodes 1 and 2"),
    ] {
        let text = format!("[storage]\ndata_dir = \"x\"\n[cluster]\nseeds = [\"{seeds}\"]\n");
        std::fs::write(&path, text).unwrap();
        let args = ["serve", "--check", "--config", path.to_str().unwrap()];
        let (code, _, stderr) = run(&args);
        assert_eq!(code, 2, "{stderr}");
        assert!(
            stderr.contains(word) && stderr.contains("node.toml:4"),
            "{stderr}"
        );
    }
}

#[test]
fn a_suggested_command_means_the_cluster_that_was_asked() {
    let change = ["topic", "alter", "t"];
    let suggestion = "floe topic alter t --set retention.ms=7d";
    let said = |server: &[&str], variable: Option<&str>| {
        let mut command = floe(&[&change, server].concat());
        if let Some(variable) = variable {
            command.env("FLOE_SERVER", variable);
        }
        String::from_utf8(command.output().unwrap().stderr).unwrap()
    };
    let ends_with = |text: String, end: &str| {
        assert!(
            text.trim_end().ends_with(&format!("{suggestion}{end}")),
            "{text}"
        );
    };
    ends_with(said(&[], None), "");
    ends_with(said(&["--server", "db1:1"], None), " --server db1:1");
    ends_with(said(&[], Some("db1:1")), " --server db1:1");
    let default = ["--server", "localhost:9192"];
    ends_with(said(&default, Some("db1:1")), " --server localhost:9192");
}

#[test]
fn what_is_refused_before_a_cluster_is_asked_has_a_next_command() {
    let cases: &[(&[&str], &str)] = &[
        (
            &["topic", "alter", "t", "--unset", "retention.mss"],
            "did you mean 'retention.ms'?",
        ),
        (
            &["topic", "alter", "t", "--unset", "foo"],
            "floe topic create --help",
        ),
        (&["topic", "list", "--server", "foo"], "--server HOST:PORT"),
        (
            &["demo", "--seconds", "5", "--kill-leader-at", "9"],
            "--kill-leader-at 2.5",
        ),
    ];
    for (args, next) in cases {
        let (code, _, stderr) = run(args);
        assert_eq!(code, 2, "{stderr}");
        assert!(stderr.contains(next), "{stderr}");
    }
}

/// Takes a port of each node of `floe dev`, those for HTTP. The base port comes with them.
fn take_ports() -> (u16, [TcpListener; 3]) {
    loop {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let others = [10, 20].map(|step| TcpListener::bind(("127.0.0.1", port + step)));
        if let [Ok(second), Ok(third)] = others {
            return (port - 2, [first, second, third]);
        }
    }
}

#[test]
fn a_port_in_use_is_all_that_floe_dev_complains_of() {
    let (port, _taken) = take_ports();
    let (code, _, stderr) = run(&["dev", "--base-port", &port.to_string()]);
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.starts_with("error: cannot listen on"), "{stderr}");
}

#[test]
fn version_names_the_release_the_commit_and_the_formats() {
    let (code, stdout, _) = run(&["--version"]);
    assert_eq!(code, 0);
    for word in [
        env!("CARGO_PKG_VERSION"),
        "commit",
        "disk format",
        "wire format",
    ] {
        assert!(stdout.contains(word), "{stdout}");
    }
}

#[test]
fn a_reader_that_goes_away_is_a_success() {
    let mut child = floe(&["completions", "bash"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let mut stderr = String::new();
    child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut stderr)
        .unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{stderr}");
    assert!(stderr.is_empty(), "{stderr}");
}

#[test]
fn an_error_that_nobody_reads_keeps_its_exit_code() {
    let mut command = floe(&["log", "verify", "/nonexistent/floe-data"]);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stderr.take());
    assert_eq!(child.wait().unwrap().code(), Some(3));
}

#[test]
fn floe_dev_is_sent_to_another_directory_of_its_own() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let dir = file.path().join("data");

    let (code, _, stderr) = run(&["dev", "--free-ports", "--dir", dir.to_str().unwrap()]);
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.contains("floe dev --dir DIR"), "{stderr}");
}

#[test]
fn a_data_directory_that_does_not_exist_is_3() {
    for (command, more) in [
        ("dump", None),
        ("verify", None),
        ("repair", Some("--accept-loss")),
    ] {
        let args = [&["log", command, "/nonexistent/floe-data"], more.as_slice()].concat();
        let (code, stdout, stderr) = run(&args);
        assert_eq!(code, 3, "{stderr}");
        assert!(stdout.is_empty(), "{stdout}");
    }
}
