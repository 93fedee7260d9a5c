//! Explains why a node did not start: what, where, and what to type next.

use std::io;
use std::path::{Path, PathBuf};

use floe_broker::{NodeConfig, NodeFailure, StartError};
use floe_journal::{Damage, OpenError};

use crate::server::config::{SettingArgs, keys};
use crate::ui::failure::CommandError;

/// Where a node keeps its data, and whether others have it, too.
pub(crate) struct Home {
    /// The data directory.
    pub(crate) dir: PathBuf,
    /// Other nodes are configured.
    has_peers: bool,
    /// The command that begins in another directory.
    elsewhere: String,
    /// The command that listens on other ports, where one option moves them all.
    on_other_ports: Option<String>,
    /// What the node was started by.
    args: SettingArgs,
}

impl Home {
    /// That of a node with this configuration.
    pub(crate) fn of(config: &NodeConfig, args: &SettingArgs) -> Self {
        let mut seeds = config.seeds.iter();
        Self {
            dir: config.data_dir.clone(),
            has_peers: seeds.any(|seed| seed.node_id != config.node_id),
            elsewhere: args.serve_elsewhere(),
            on_other_ports: None,
            args: args.clone(),
        }
    }

    /// That of a node of `floe dev`.
    pub(crate) fn of_dev(config: &NodeConfig, on_other_ports: String) -> Self {
        Self {
            on_other_ports: Some(on_other_ports),
            elsewhere: "floe dev --dir DIR".to_owned(),
            ..Self::of(config, &SettingArgs::default())
        }
    }

    fn begin_elsewhere(&self) -> String {
        format!("start with an empty directory:  {}", self.elsewhere)
    }
}

/// The failure of `floe serve` for a node that did not start.
pub(crate) fn explain(error: &StartError, home: &Home) -> CommandError {
    let failed = CommandError::failed(error.to_string());
    match error {
        StartError::InvalidNodeId { .. }
        | StartError::DuplicateSeed { .. }
        | StartError::WildcardWithoutAdvertised { .. } => {
            CommandError::usage(error.to_string()).next("see every value:  floe config show")
        }
        StartError::Listen { addr, source } => cannot_listen(addr, source, home),
        StartError::Store { source, .. } => explain_store(source, home),
        StartError::WrongCluster { .. } => failed
            .at(format!(
                "the data in {} was not touched",
                home.dir.display()
            ))
            .next(home.begin_elsewhere()),
        StartError::ClusterRenamed { stored, .. } => failed
            .at(format!(
                "a cluster keeps the name that it was founded with; the data in {} was not touched",
                home.dir.display()
            ))
            .next(format!(
                "give it back:  {}",
                home.args.serve_with(keys::CLUSTER_NAME.path, stored)
            )),
        StartError::Raft(_) => failed.next(verify(&home.dir)),
    }
}

/// The failure of `floe serve` for a node that must stop by itself.
pub(crate) fn explain_failure(failure: &NodeFailure, home: &Home) -> CommandError {
    let failed = CommandError::failed(format!("this node stopped: {failure}"));
    let dir = home.dir.display();
    match failure {
        NodeFailure::StorePoisoned { .. } | NodeFailure::Store(_) => failed
            .at("what was acknowledged is on disk; look at the disk before the next start")
            .next(verify(&home.dir)),
        NodeFailure::MetadataLost if home.has_peers => begin_empty(failed, &home.dir),
        NodeFailure::MetadataLost | NodeFailure::Metadata(_) | NodeFailure::MetadataStopped => failed.next(verify(&home.dir)),
        NodeFailure::WrongCluster { .. } => failed
            .at(format!("no record in {dir} was changed"))
            .next(home.begin_elsewhere()),
        NodeFailure::WrongClusterName { .. }
        | NodeFailure::SeedsDiffer { .. }
        | NodeFailure::TwoClusters { .. } => failed
            .at(format!(
                "cluster.name and cluster.seeds must be equal on all nodes, and the data in {dir} theirs"
            ))
            .next("compare:  floe config show --config FILE"),
        NodeFailure::DiskReplaced { since_ms, .. } => {
            let since = since_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            let since = since.map_or_else(String::new, |at| format!(" since {at}"));
            failed
                .at(format!(
                    "that disk is the node's{since}; what is in {dir} is out of date and cannot come back"
                ))
                .next(format!(
                    "to take the place again, stop the other and begin empty:  {}",
                    home.elsewhere
                ))
        }
        NodeFailure::NodeIdTaken { .. } => failed
            .at("each node of a cluster has a node.id of its own")
            // The directory already belongs to the taken node id, so the node must start with an empty one.
            .next(format!(
                "give this one another, and begin empty:  {} --set node.id=N",
                home.elsewhere
            )),
        NodeFailure::SecondCluster { .. } => failed
            .at(format!("to take its place again, begin empty and name one of them; {dir} holds nothing"))
            .next(format!(
                "{} --set cluster.seeds=NODE_ID@HOST:PORT",
                home.elsewhere
            )),
        NodeFailure::TooOld { .. } => failed
            .at(format!("nothing in {dir} was changed; the cluster goes on without this node"))
            .next("install the release that the other nodes run, and start this one again"),
        NodeFailure::DiskInUse { .. } => failed
            .at(format!("{dir} and that node's directory are copies: only one may ever run"))
            .next(format!(
                "to add a node, begin empty:  {} --set node.id=N",
                home.elsewhere
            )),
        NodeFailure::Unguarded => failed
            .at("set tls.cert, tls.key and tls.ca, or tls.peer = 'off' if only nodes reach that port")
            .next("make a certificate:  floe cert node --help"),
        NodeFailure::Removed { .. } => failed
            .at(format!("the others have what was in {dir}"))
            .next(format!(
                "to join again as a new node, begin empty:  {}",
                home.elsewhere
            )),
        NodeFailure::Rejected { .. } => failed
            .at("this disk was replaced, or it belongs to another node")
            .next(home.begin_elsewhere()),
    }
}

fn verify(data_dir: &Path) -> String {
    format!(
        "check the data directory:  floe log verify {}",
        data_dir.display()
    )
}

/// Advice for a data directory that the other nodes can restore.
pub(crate) fn begin_empty(failed: CommandError, data_dir: &Path) -> CommandError {
    let dir = data_dir.display();
    failed
        .at("the other nodes of a cluster replace what is lost, if this one begins empty")
        .next(format!(
            "put the data aside, then start the node:  mv {dir} {dir}.damaged"
        ))
}

/// The failure for an address that cannot be bound.
pub(crate) fn cannot_listen(addr: &str, error: &io::Error, home: &Home) -> CommandError {
    let failed = CommandError::failed(format!("cannot listen on {addr}: {error}"));
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let failed = failed.at("another process has the port, perhaps another node");
            match &home.on_other_ports {
                Some(command) => failed.next(format!("use other ports:  {command}")),
                None => failed.next(format!("who is it:  ss -tanp 'sport = :{}'", port(addr))),
            }
        }
        io::ErrorKind::PermissionDenied => {
            failed.at("ports below 1024 need privileges; choose a higher one")
        }
        _ => failed.next("see every address:  floe config show"),
    }
}

fn port(addr: &str) -> &str {
    addr.rsplit(':').next().unwrap_or(addr)
}

fn explain_store(error: &OpenError, home: &Home) -> CommandError {
    let failed = CommandError::failed(error.to_string());
    let dir = home.dir.display();
    match error {
        OpenError::InUse { .. } => failed
            .at("another process has the directory open")
            .next(format!("use another one:  {}", home.elsewhere)),
        OpenError::ForeignNode { found, .. } => failed
            .at("the directory belongs to another node; nothing was changed")
            .next(format!(
                "use its number:  {}",
                home.args.serve_with(keys::NODE_ID.path, &found.to_string())
            )),
        OpenError::NewerFormat { .. } => failed
            .at("it was written by a newer release; nothing was changed")
            .next("see yours:  floe --version"),
        OpenError::Damaged { .. } if home.has_peers => begin_empty(failed, &home.dir),
        OpenError::Damaged {
            damage: Damage::JournalGap { .. },
            ..
        } => failed
            .at("nothing was changed; this node is alone, so what only the missing part had is lost")
            .next(format!(
                "keep the rest:  floe log repair {dir} --accept-loss"
            )),
        OpenError::Damaged { .. } => failed
            .at("nothing was changed; this node is alone, so no other has its data")
            .next(format!("put back a copy of the whole directory {dir}")),
        OpenError::ReadOnly { .. } => failed
            .at("this user must be able to write there; nothing was changed")
            .next(format!("use another one:  {}", home.elsewhere)),
        OpenError::DiskFull { .. } => failed.next(format!("free some space:  df -h {dir}")),
        OpenError::DiskTooSmall {
            available_bytes,
            needed_bytes,
            ..
        } => {
            let mib = |bytes: &u64| bytes.div_ceil(1 << 20);
            let (free, needed) = (available_bytes >> 20, mib(needed_bytes));
            CommandError::failed(format!(
                "the disk of {dir} has {free} MiB free, a node needs {needed} MiB to begin"
            ))
            .at("that is storage.journal_segment_size and storage.disk_reserve together")
            .next(format!("use a larger disk:  {}", home.elsewhere))
        }
        OpenError::Setting { .. } => failed.next("see every value:  floe config show"),
        OpenError::Io { .. } => {
            failed.next(format!("use another directory:  {}", home.elsewhere))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(path: &str, damage: Damage, has_peers: bool) -> String {
        let home = Home {
            dir: PathBuf::from("/data"),
            has_peers,
            elsewhere: "floe dev --dir DIR".to_owned(),
            on_other_ports: None,
            args: SettingArgs::default(),
        };
        let path = home.dir.join(path);
        let error = OpenError::Damaged { path, damage };
        explain_store(&error, &home).message().unwrap()
    }

    #[test]
    fn what_to_do_about_a_damaged_directory_depends_on_who_else_has_the_data() {
        let lost = Damage::JournalGap { seg_seq: 4 };
        let text = said("journal", lost, true);
        assert!(text.contains("mv /data /data.damaged"), "{text}");
        let text = said("journal", lost, false);
        assert!(text.contains("journal segment 4"), "{text}");
        assert!(text.contains("floe log repair /data"), "{text}");
        for has_peers in [true, false] {
            let text = said("node.meta", Damage::Checksum { position: 0 }, has_peers);
            assert!(!text.contains("floe log"), "no help there: {text}");
        }
    }
}
