//! The text of the findings about a node's disk and damaged replicas.

use floe_model::NodeId;
use floe_rpc::DiskSpeed;

use super::{Message, Names, choose};

pub(super) fn data_in_memory(node: NodeId) -> Message {
    Message::new(
        format!(
            "node {node}'s data directory is on tmpfs or ramfs, so a reboot erases its replicas"
        ),
        "set storage.data_dir to a directory on a disk",
    )
}

pub(super) fn store_failed(node: NodeId) -> Message {
    Message::new(
        format!("node {node} could not write to its disk and has stopped serving"),
        "repair the disk, then restart the node; its log names the affected file",
    )
}

pub(super) fn disk_hangs(node: NodeId, is_full: bool) -> Message {
    if is_full {
        return Message::new(
            format!("node {node}'s disk is full, and its journal has stopped completing writes"),
            "free disk space; the node then resumes automatically",
        );
    }
    Message::new(
        format!("node {node}'s disk has stopped completing writes"),
        "check the disk and the kernel log; the node resumes automatically when the write completes",
    )
}

pub(super) fn small_writes(node: NodeId) -> Message {
    Message::new(
        format!(
            "node {node}'s disk limits its throughput, because most batches are small and are therefore written twice"
        ),
        "set compression.type on the producers, send larger batches by raising batch.size and linger.ms, or use a faster volume",
    )
}

pub(super) fn disk_slow(node: NodeId, speed: &DiskSpeed) -> Message {
    let now = match speed.write_latency {
        _ if speed.is_behind => "; it cannot keep up with the incoming records".to_owned(),
        Some(latency) => format!("; a write now takes {} ms", latency.as_millis()),
        None => String::new(),
    };
    Message::new(
        format!("node {node}'s disk has been much slower than those of other nodes{now}"),
        "check the disk, its throughput limits and what else uses it; the node avoids leading until its disk has \
         recovered",
    )
}

pub(super) fn disk_full(node: NodeId, leads: bool) -> Message {
    Message::new(
        format!("node {node}'s disk is full{}", refusing(leads)),
        "free disk space or reduce retention; the node then resumes automatically",
    )
    .command("floe topic alter TOPIC --set retention.ms=MS")
}

pub(super) fn out_of_inodes(node: NodeId, refuses: bool) -> Message {
    let consequence = match refuses {
        true => refusing(true),
        false => ", so the node cannot create files",
    };
    Message::new(
        format!("node {node}'s disk has free space but no free inodes{consequence}"),
        "delete files or unused topics, or enlarge the file system; `df -i` shows the inodes, and a larger segment.bytes needs fewer",
    )
}

pub(super) fn disk_filling(node: NodeId, used_percent: u64, free_bytes: u64) -> Message {
    let free = match free_bytes >> 30 {
        0 => format!("{} MiB", free_bytes >> 20),
        gib => format!("{gib} GiB"),
    };
    Message::new(
        format!("node {node}'s disk is {used_percent}% full, with {free} free"),
        "reduce retention, add disk space, or move replicas to nodes with more free space",
    )
    .command("floe cluster balance")
}

pub(super) fn journal_full(node: NodeId, leads: bool) -> Message {
    let refusing = refusing(leads);
    Message::new(
        format!("node {node}'s journal is full, although its disk has free space{refusing}"),
        "the node receives data faster than its disk can write it and recovers automatically; if this recurs, \
         raise storage.journal_size",
    )
}

pub(super) fn replicas_damaged(node: NodeId, replicas: usize) -> Message {
    let noun = choose(replicas, "replica", "replicas");
    Message::new(
        format!("node {node} has {replicas} damaged {noun}"),
        "damaged replicas are rebuilt from other nodes automatically; if this recurs, check the disk",
    )
    .command("floe cluster partitions --unhealthy")
}

pub(super) fn records_lost(node: NodeId, groups: &Names) -> Message {
    Message::new(
        format!(
            "node {node}'s replica of {groups} is damaged, and too few intact replicas remain to rebuild it"
        ),
        "start the nodes with the other replicas; if there are none, stop this node and salvage the readable records:  \
         floe log repair DIR --accept-loss",
    )
}

pub(super) fn replicas_failing(node: NodeId, groups: &Names) -> Message {
    Message::new(
        format!("node {node}'s replica of {groups} keeps stopping because of an error"),
        "the node's log names the cause; copy its data directory before you replace it, because it may have records that the other replicas lack",
    )
}

pub(super) fn producers_limited(node: NodeId) -> Message {
    Message::new(
        format!(
            "the fastest producers are slowed down, because the lagging followers of node {node} could not catch up on saturated disks"
        ),
        "wait until replica recovery has finished; if this is frequent, use faster disks or add nodes",
    )
}

/// The text that tells the operator how a full disk or a full journal affects producers.
fn refusing(leads: bool) -> &'static str {
    match leads {
        true => ", so the partitions that it leads cannot accept records",
        false => "",
    }
}
