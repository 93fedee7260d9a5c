//! Kafka clients that ask for much and take nothing cost a node a bounded memory, and nobody its
//! records.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::process::{floe, stdout};

const RECORDS: usize = 30;
const RECORD_BYTES: usize = 500_000;
/// Each would hold most of the records.
const IDLERS: usize = 64;
/// A node at work and the records on their way to clients; half of what the idlers ask for.
const MEMORY_BYTES_MAX: u64 = 400 << 20;
const LIMIT: Duration = Duration::from_secs(60);

/// A Kafka Fetch of version 4 for all of partition 0, without waiting.
fn fetch(topic: &str) -> Vec<u8> {
    let all = i32::MAX.to_be_bytes();
    let name_bytes = u16::try_from(topic.len()).unwrap().to_be_bytes();
    let request = [
        // Fetch, version 4, correlation id, no client id.
        &[0, 1, 0, 4, 0, 0, 0, 9, 0xff, 0xff][..],
        // Replica -1, no wait, one byte at least, all at most, uncommitted.
        &[0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1],
        &all,
        &[0],
        // One topic with one partition: 0 from offset 0.
        &[0, 0, 0, 1],
        &name_bytes,
        topic.as_bytes(),
        &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &all,
    ]
    .concat();
    let size = u32::try_from(request.len()).unwrap().to_be_bytes();
    [&size[..], &request].concat()
}

/// The most memory that a process ever had resident.
fn peak_memory_bytes(pid: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.unwrap().trim().trim_end_matches(" kB");
    kib.parse::<u64>().unwrap() << 10
}

#[test]
fn clients_that_never_read_use_bounded_memory_and_do_not_block_other_consumers() {
    let cluster = Cluster::up(1);
    let made = cluster.floe(&["topic", "create", "t"]);
    assert!(made.status.success(), "{made:?}");
    let line = format!("{}\n", "x".repeat(RECORD_BYTES));
    let records = line.repeat(RECORDS);
    let produced = floe(&cluster.servers(), &["produce", "t"], records.as_bytes());
    assert!(produced.status.success(), "{produced:?}");
    // What is not in memory any more is read for each client anew.
    cluster.stop(1);
    cluster.start(1);

    let request = fetch("t").repeat(8);
    let connect = |_| {
        let mut idler = TcpStream::connect(cluster.kafka_addr(1)).unwrap();
        idler.set_read_timeout(Some(LIMIT)).unwrap();
        idler.write_all(&request).unwrap();
        idler
    };
    let mut idlers: Vec<_> = (0..IDLERS).map(connect).collect();
    for idler in &mut idlers {
        idler.read_exact(&mut [0; 4]).expect("an answer begins");
    }
    let read = cluster.floe(&["consume", "t", "--until-end"]);
    assert!(read.status.success(), "{read:?}");
    assert_eq!(stdout(&read).lines().count(), RECORDS);
    let peak_bytes = peak_memory_bytes(&cluster.pid(1));
    assert!(peak_bytes < MEMORY_BYTES_MAX, "{} MiB", peak_bytes >> 20);
}
