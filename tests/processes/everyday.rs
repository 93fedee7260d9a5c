//! What people type every day: records with keys, headers and tombstones, the newest ones, a group that is
//! watched.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Output, Stdio};

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{refused, stdout};
use crate::signal;

#[track_caller]
fn produce(cluster: &Cluster, arguments: &[&str], input: &[u8]) -> Output {
    let mut process = launcher::floe()
        .args(["produce", "t"])
        .args(arguments)
        .env("FLOE_SERVER", cluster.servers())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Some need no input and leave before it is written.
    drop(process.stdin.take().unwrap().write_all(input));
    process.wait_with_output().unwrap()
}

/// What `floe consume` prints of topic `t`, with `~` for null.
#[track_caller]
fn read(cluster: &Cluster, arguments: &[&str]) -> String {
    let form = ["--format", "%p %k=%v %h\\n", "--null", "~"];
    let output = cluster.floe(&[&["consume", "t"], &form[..], arguments].concat());
    refused(&output, 0, &[]);
    stdout(&output)
}

#[test]
fn json_output_is_restored_exactly_by_json_input() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "3"]);
    // A value of 300 KB whose line is six times as long.
    let large = "\\u0000".repeat(300_000);
    let backup = [
        r#""timestamp_ms":5,"key":null,"value":"","headers":[]"#,
        r#""timestamp_ms":-1,"key":"","value":null,"headers":[{"key":"h","value":null},{"key":"h","value":""}]"#,
        r#""timestamp_ms":3,"key":null,"key_hex":"ff","value":null,"value_hex":"00fe","headers":[{"key":"�","key_hex":"80","value":null,"value_hex":"81"}]"#,
        &format!(r#""timestamp_ms":1,"key":"a\nb","value":"{large}","headers":[]"#),
    ];
    let line = |(offset, fields)| {
        format!("{{\"topic\":\"t\",\"partition\":2,\"offset\":{offset},{fields}}}\n")
    };
    let backup: String = backup.iter().enumerate().map(line).collect();
    let json = ["--input", "json"];
    refused(&produce(&cluster, &json, backup.as_bytes()), 0, &[]);
    let restored = cluster.floe(&["consume", "t", "--until-end", "-o", "json"]);
    assert!(stdout(&restored) == backup, "the records differ");

    let bad = produce(&cluster, &json, b"{\"value\":\"v\"}\n{\"value\":\n");
    refused(
        &bad,
        2,
        &["line 2 is not a record", "the line before it was written"],
    );
    let missing = produce(&cluster, &json, br#"{"value":"v","partition":3}"#);
    assert!(!missing.status.success());
    assert!(String::from_utf8_lossy(&missing.stderr).contains("line 1"));
}

#[test]
fn a_restore_stops_at_a_refused_record_and_names_its_line() {
    let cluster = Cluster::up(1);
    let settings = [
        "--set",
        "max.message.bytes=2000",
        "--set",
        "cleanup.policy=compact",
    ];
    cluster.floe(
        &[
            &["topic", "create", "t", "--partitions", "2"],
            &settings[..],
        ]
        .concat(),
    );
    let restore = |partition: u32, refused_fields: &str| {
        let line = |number| match number {
            500 => format!("{{\"partition\":{partition},{refused_fields}}}\n"),
            _ => format!("{{\"partition\":{partition},\"key\":\"k\",\"value\":\"{number}\"}}\n"),
        };
        let backup: String = (1..=1000).map(line).collect();
        let output = produce(&cluster, &["--input", "json"], backup.as_bytes());
        let only = partition.to_string();
        let written = stdout(&cluster.floe(&["consume", "t", "--until-end", "--partition", &only]));
        let count = written.lines().count();
        let prefix: String = (1..=count).map(|number| format!("{number}\n")).collect();
        assert!(count < 500 && written == prefix, "{written}");
        let stopped = format!("stopped at line {};", count + 1);
        refused(&output, 5, &["line 500: ", &stopped]);
    };
    restore(0, &format!(r#""key":"k","value":"{}""#, "x".repeat(3000)));
    restore(1, r#""value":"without a key""#);
}

#[test]
fn records_have_the_key_headers_partition_and_value_that_were_asked_for() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "3"]);
    let sent = |arguments: &[&str], input: &[u8]| {
        refused(&produce(&cluster, arguments, input), 0, &[]);
    };
    let all = ["--partition", "2", "--key", "k"];
    let headers = ["--header", "from=till", "--header", "n=1"];
    // As Windows saves text, and then byte for byte.
    sent(
        &[&all[..], &headers].concat(),
        b"\xef\xbb\xbfone\r\ntwo\r\n",
    );
    sent(&[&all[..], &["--separator", "\\n"]].concat(), b"three\r\n");
    sent(&[&all[..], &["--separator", ""]].concat(), b"four\nlines\n");
    sent(&[&all[..], &["--tombstone"]].concat(), b"");
    sent(&["--partition", "1", "--tombstone"], b"a\nb\n");
    assert_eq!(
        read(&cluster, &["--until-end", "--partition", "2"]),
        "2 k=one from=till,n=1\n2 k=two from=till,n=1\n2 k=three\r \n2 k=four\nlines\n \n2 k=~ \n"
    );
    let others = ["--until-end", "--partition", "0,1"];
    assert_eq!(read(&cluster, &others), "1 a=~ \n1 b=~ \n");

    let missing = ["topic 't' has partitions 0 to 2", "topic describe t"];
    refused(
        &produce(&cluster, &["--partition", "3"], b"x\n"),
        3,
        &missing,
    );
    let beyond = cluster.floe(&["consume", "t", "--partition", "0,3"]);
    refused(&beyond, 3, &missing);
    let utf_16 = produce(&cluster, &[], b"\xff\xfea\0\n\0");
    refused(&utf_16, 2, &["UTF-16", "iconv", "nothing was written"]);
}

#[test]
fn the_newest_records_are_found_also_by_key_and_by_what_they_say() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "4"]);
    let lines: String = (0..200).map(|i| format!("k{}:v{i}\n", i % 10)).collect();
    refused(
        &produce(&cluster, &["--key-separator", ":"], lines.as_bytes()),
        0,
        &[],
    );
    let values = |arguments: &[&str]| {
        let output = cluster.floe(&[&["consume", "t"], arguments].concat());
        refused(&output, 0, &[]);
        stdout(&output)
    };
    let last = values(&["--last", "30"]);
    assert_eq!(last.lines().count(), 30);
    // One after the other, each later than the one before.
    for value in ["late1", "late2", "late3"] {
        refused(
            &produce(&cluster, &["--key", value], value.as_bytes()),
            0,
            &[],
        );
    }
    assert_eq!(values(&["--last", "2"]), "late2\nlate3\n");
    assert_eq!(values(&["--last", "2", "--key", "k7"]), "v187\nv197\n");
    assert_eq!(
        values(&["--last", "9", "--grep", "(?i)^V19[0-1]$"]),
        "v190\nv191\n"
    );
    assert_eq!(
        values(&["--until-end", "--key", "k7", "--grep", "^v.7$"])
            .lines()
            .count(),
        9
    );
    assert_eq!(values(&["-n", "1", "--grep", "late"]).lines().count(), 1);
    // What does not match is read all the same: the group does not see it again.
    assert_eq!(
        values(&["--group", "g", "--until-end", "--key", "late1"]),
        "late1\n"
    );
    assert_eq!(values(&["--group", "g", "--until-end"]), "");
}

#[test]
fn a_watched_group_shows_how_its_lag_changes_until_ctrl_c() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    refused(&produce(&cluster, &[], b"a\n"), 0, &[]);
    refused(
        &cluster.floe(&["consume", "t", "--group", "g", "--until-end"]),
        0,
        &[],
    );
    let mut watch = launcher::floe()
        .args(["group", "describe", "g", "--watch"])
        .env("FLOE_SERVER", cluster.servers())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut until = |text: &str| {
        let mut lines = lines.by_ref().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(text)), "no {text:?}");
    };
    until("lag          0");
    refused(&produce(&cluster, &[], b"b\nc\n"), 0, &[]);
    until("by +2");
    until("lag          2");
    until("by +0");
    signal::send("INT", &watch.id().to_string());
    assert_eq!(watch.wait().unwrap().code(), Some(0));
}
