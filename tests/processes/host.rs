//! What a host does to a node: a stalled log collector, commands run with `sudo`, and little or much memory.

use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use floe_env::ReservedPort;
use floe_testkit::eventually_blocking;
use tempfile::TempDir;

use crate::cluster::binary;
use crate::launcher;
use crate::lost_journal::alone_without_journal;
use crate::process::{Node, SMALL, configure, floe, refused, stdout};
use crate::signal;

const NOBODY: u32 = 65534;

/// A node whose stderr is a socket, as under systemd, that was full before the node started.
struct BlockedNode {
    process: Child,
    collector: UnixStream,
    port: ReservedPort,
    _home: TempDir,
}

impl BlockedNode {
    fn start() -> Self {
        let (collector, mut stderr) = UnixStream::pair().unwrap();
        stderr.set_nonblocking(true).unwrap();
        while stderr.write(b"\n").is_ok() {}
        stderr.set_nonblocking(false).unwrap();

        let home = TempDir::new().unwrap();
        let port = ReservedPort::any().unwrap();
        let process = launcher::floe()
            .args(["serve", "--config"])
            .arg(configure(home.path(), &home.path().join("data"), SMALL, ""))
            .arg(format!("--set=listeners.client={}", port.addr()))
            .stderr(OwnedFd::from(stderr))
            .spawn()
            .unwrap();

        let node = Self {
            process,
            collector,
            port,
            _home: home,
        };
        eventually_blocking("the topic exists", || {
            node.succeeds(&["topic", "create", "t", "--if-not-exists"], b"")
        });
        node
    }

    fn succeeds(&self, arguments: &[&str], input: &[u8]) -> bool {
        floe(&self.port.addr().to_string(), arguments, input)
            .status
            .success()
    }
}

impl Drop for BlockedNode {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn a_node_starts_serves_and_stops_while_its_stderr_is_blocked() {
    let mut node = BlockedNode::start();
    assert!(node.succeeds(&["produce", "t"], b"one\n"));

    signal::send("TERM", &node.process.id().to_string());
    eventually_blocking("the node exits", || {
        node.process.try_wait().unwrap().is_some()
    });
    assert!(node.process.wait().unwrap().success());
}

#[test]
fn audit_records_arrive_once_stderr_is_read_again() {
    let node = BlockedNode::start();
    node.collector
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();

    let mut lines = BufReader::new(&node.collector).lines();
    assert!(lines.any(|line| line.unwrap().contains(r#""action":"create_topic""#)));
}

/// Returns `false` unless the test runs as root.
fn give_to_nobody(dir: &Path) -> bool {
    let owner = format!("{NOBODY}:{NOBODY}");
    let changed = launcher::command("chown")
        .args(["-R", &owner])
        .arg(dir)
        .output();
    changed.unwrap().status.success()
}

#[test]
fn offline_commands_of_root_keep_the_owner_of_the_files() {
    let (_home, data, _) = alone_without_journal();
    fs::remove_file(data.join("node.lock")).unwrap();
    if !give_to_nobody(&data) {
        return floe_testkit::skip("this needs root");
    }
    // The root of a Kubernetes volume does not belong to the node's user.
    chown(&data, Some(0), None).unwrap();

    let dir = data.to_str().unwrap();
    for command in ["repair", "survive", "accept-restore"] {
        let output = floe("", &["log", command, dir, "--accept-loss"], b"");
        assert!(output.status.success(), "{output:?}");

        let of_root = [
            dir,
            "-mindepth",
            "1",
            "(",
            "-uid",
            "0",
            "-o",
            "-gid",
            "0",
            ")",
        ];
        let found = launcher::command("find").args(of_root).output().unwrap();
        assert_eq!(stdout(&found), "", "{command}");
    }
    assert_eq!(data.metadata().unwrap().uid(), 0);
}

#[test]
fn a_start_on_files_of_another_user_suggests_chown() {
    let home = TempDir::new().unwrap();
    let data = home.path().join("data");
    drop(Node::start(home.path(), &data, SMALL, ""));
    if chown(&data, Some(NOBODY), None).is_err() {
        return floe_testkit::skip("this needs root");
    }
    fs::set_permissions(home.path(), Permissions::from_mode(0o755)).unwrap();

    // That user may have no access to the folder of the binary, so it is passed as an open file.
    let output = launcher::command("timeout")
        .args(["60", "/dev/stdin", "serve", "--config", "node.toml"])
        .stdin(fs::File::open(binary()).unwrap())
        .current_dir(home.path())
        .uid(NOBODY)
        .gid(NOBODY)
        .output();

    let advice = format!("chown -R {NOBODY}:{NOBODY} {}", data.display());
    refused(&output.unwrap(), 1, &["not writable", &advice]);
}

#[test]
fn only_a_node_with_little_memory_tunes_its_allocator_and_it_keeps_its_name() {
    let names = [("256 MiB", true), ("2 GiB", false)].map(|(bound, is_tuned)| {
        let home = TempDir::new().unwrap();
        let node = Node::start_set(home.path(), &[format!("limits.memory={bound}")]);

        assert_eq!(
            node.proc_file("environ").contains("MIMALLOC_PURGE_DELAY="),
            is_tuned
        );
        node.proc_file("comm")
    });

    assert_eq!(names[0], names[1]);
}

#[test]
fn the_check_prints_the_sizes_that_follow_the_memory_bound() {
    let rows = |bound: &str| {
        let memory = format!("limits.memory={bound}");
        let produce = "limits.produce_memory=64 MiB";
        let output = floe(
            "",
            &["serve", "--check", "--set", &memory, "--set", produce],
            b"",
        );
        refused(&output, 0, &["the configuration is valid"]);

        let said = String::from_utf8_lossy(&output.stderr);
        said.split_whitespace().collect::<Vec<_>>().join(" ")
    };

    for (bound, row) in [
        (
            "16 GiB",
            "limits.tail_memory 2016 MiB derived from limits.memory",
        ),
        ("16 GiB", "limits.produce_memory 64 MiB command line"),
        ("16 GiB", "fetch sessions 8000"),
        ("512 MiB", "storage.journal_size 1 GiB default"),
        ("512 MiB", "log cleaners 1"),
    ] {
        let rows = rows(bound);
        assert!(rows.contains(row), "{rows}");
    }
}
