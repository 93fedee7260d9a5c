//! Runs the same checks on every implementation that this system has.

use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::process::parent_id;
use std::process::{Command, Stdio};

use rustix::process::Rlimit;

use super::portable::Portable;
use super::*;
use crate::process::Parentage;
use crate::{Net as _, RealNet};

const ALL: &[&dyn Platform] = &[
    &Portable,
    #[cfg(target_os = "linux")]
    &linux::Linux,
];
/// Set when a test runs itself in another process.
const CHILD_VARIABLE: &str = "FLOE_TEST_CHILD";

/// A shell script in which `"$@"` runs the given test of this file again, with the portable implementation.
fn in_shell(script: &str, test: &str) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script, "sh"])
        .arg(std::env::current_exe().unwrap());
    shell.args([
        "--nocapture",
        "--exact",
        &format!("platform::tests::{test}"),
    ]);
    shell
        .env(CHILD_VARIABLE, "1")
        .env(PLATFORM_VARIABLE, "portable");
    shell
}

fn is_child() -> bool {
    std::env::var_os(CHILD_VARIABLE).is_some()
}

#[test]
fn the_portable_platform_never_opens_a_file_whose_writes_need_no_sync() {
    let dir = tempfile::tempdir().unwrap();
    let mode = OpenMode {
        direct_sync: true,
        ..OpenMode::CREATE
    };

    let error = Portable
        .open_direct(&dir.path().join("file"), mode)
        .unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn the_portable_limit_on_open_files_is_finite_and_never_lower_than_before() {
    let lifted = |current, maximum| Portable.open_files_max(Rlimit { current, maximum });

    assert_eq!(lifted(Some(256), None), Some(10_240));
    assert_eq!(lifted(None, None), Some(10_240));
    assert_eq!(lifted(Some(256), Some(400)), Some(400));
    assert_eq!(lifted(Some(50_000), None), Some(50_000));
}

#[tokio::test]
async fn a_reserved_port_refuses_until_somebody_listens_there_and_after() {
    for platform in ALL {
        let port = platform.reserve_port(([127, 0, 0, 1], 0).into()).unwrap();
        let addr = port.addr().to_string();
        // A child that another test is starting holds a closed listener for a moment.
        let until_refused = async || {
            let is_refusal = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            let refusal = async { while !RealNet.connect(&addr).await.is_err_and(is_refusal) {} };
            tokio::time::timeout(Duration::from_secs(30), refusal)
                .await
                .unwrap();
        };

        let exclusive = tokio::net::TcpSocket::new_v4().unwrap();
        assert!(exclusive.bind(port.addr()).is_err());

        for _ in 0..2 {
            until_refused().await;
            let _listener = RealNet.listen(&addr).await.unwrap();
            assert!(RealNet.connect(&addr).await.is_ok());
        }
        until_refused().await;
    }
}

/// Linux allows this bind, as macOS does beside a wildcard listener.
#[tokio::test]
async fn the_portable_platform_leaves_a_port_to_the_server_that_has_it() {
    if !is_child() {
        let test = "the_portable_platform_leaves_a_port_to_the_server_that_has_it";
        assert!(in_shell(r#""$@""#, test).status().unwrap().success());
        return;
    }

    let port = ReservedPort::any().unwrap();
    let addr = port.addr().to_string();
    let Ok(other) = std::net::TcpListener::bind(("::1", port.addr().port())) else {
        eprintln!("SKIPPED the test of a served port: this machine has no IPv6 loopback address");
        return;
    };

    let error = RealNet.listen(&addr).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);

    drop(other);
    RealNet.listen(&addr).await.unwrap();
}

#[test]
fn usage_includes_touched_memory_and_grows_with_work() {
    let ballast = std::hint::black_box(vec![1_u8; 32 << 20]);

    for platform in ALL {
        let measure = || platform.processes().usage(std::process::id()).unwrap();
        let usage = measure();
        assert!(usage.private_bytes >= ballast.len() as u64, "{usage:?}");
        assert!(usage.resident_bytes >= usage.private_bytes, "{usage:?}");
        assert!((0..100_000).any(|_| measure().cpu_time > usage.cpu_time));
    }
}

#[test]
fn a_child_is_listed_until_it_is_gone() {
    for processes in ALL.iter().map(|platform| platform.processes()) {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let entry = Parentage {
            id: child.id(),
            parent_id: std::process::id(),
        };
        assert!(processes.list().contains(&entry));

        child.wait().unwrap();
        assert!(!processes.list().contains(&entry));
        assert!(processes.usage(entry.id).is_none());
    }
}

#[test]
fn an_ignored_hangup_is_detected() {
    let answers: Vec<_> = ALL
        .iter()
        .map(|platform| platform.processes().is_hangup_ignored())
        .collect();
    assert!(answers.iter().all(|answer| *answer == answers[0]));
    if is_child() {
        return println!("is ignored: {}", answers[0]);
    }

    let mut nohup = in_shell("trap '' HUP; exec \"$@\"", "an_ignored_hangup_is_detected");
    let output = String::from_utf8(nohup.output().unwrap().stdout).unwrap();
    assert!(output.contains("is ignored: true"), "{output}");
}

#[test]
fn a_portable_process_ends_with_its_parent() {
    if is_child() {
        assert!(is_portable_platform());
        assert!(crate::end_with_parent(u32::MAX).is_err());
        crate::end_with_parent(parent_id()).unwrap();
        println!("attached");
        std::thread::sleep(Duration::from_secs(30));
        return println!("survived");
    }

    let mut shell = in_shell("\"$@\" & wait", "a_portable_process_ends_with_its_parent");
    let mut parent = shell.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(parent.stdout.take().unwrap());
    assert!(
        output
            .by_ref()
            .lines()
            .any(|line| line.unwrap().ends_with("attached"))
    );

    parent.kill().unwrap();
    parent.wait().unwrap();
    assert_eq!(io::read_to_string(output).unwrap(), "");
}
