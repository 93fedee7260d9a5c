//! Turns a node's startup errors and fatal failures into messages with a suggested next step.

use std::io;
use std::path::{Path, PathBuf};

use floe_broker::{NodeConfig, NodeFailure, StartError};
use floe_journal::{Damage, OpenError};
use floe_process::failure::CommandError;

use crate::config::{SettingArgs, keys};
use crate::unwritable;

/// The context that error messages need: the data directory, whether peers exist, and the command line.
pub struct StartContext {
    /// The data directory.
    pub(crate) dir: PathBuf,
    /// Other nodes are configured.
    has_peers: bool,
    /// The command that starts the node with another data directory.
    elsewhere: String,
    /// The command that starts the node on other ports, if a single option can change them all.
    on_other_ports: Option<String>,
    /// What the node was started by.
    args: SettingArgs,
}

impl StartContext {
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
    pub fn of_dev(config: &NodeConfig, on_other_ports: String) -> Self {
        Self {
            on_other_ports: Some(on_other_ports),
            elsewhere: "floe dev --dir DIR".to_owned(),
            ..Self::of(config, &SettingArgs::default())
        }
    }

    fn begin_elsewhere(&self) -> String {
        format!("start with an empty directory:  {}", self.elsewhere)
    }

    /// The advice if the seeds belong to another cluster. This node's directory may hold the only copy of the data.
    fn choose_cluster(&self) -> String {
        format!(
            "if the seeds lost their disks and created a new cluster, keep this directory and see Disaster recovery \
             in docs/recovery.md; otherwise {}",
            self.begin_elsewhere()
        )
    }
}

/// The error for a node that could not start.
pub(crate) fn explain(error: &StartError, context: &StartContext) -> CommandError {
    let failed = CommandError::failed(error.to_string());
    match error {
        StartError::InvalidNodeId { .. }
        | StartError::DuplicateSeed { .. }
        | StartError::WildcardWithoutAdvertised { .. } => {
            CommandError::usage(error.to_string()).next("see the settings:  floe config show")
        }
        StartError::Listen { addr, source } => cannot_listen(addr, source, context),
        StartError::Store { source, .. } => explain_store(source, context),
        StartError::WrongCluster { .. } => failed
            .at(format!(
                "the data in {} was not touched",
                context.dir.display()
            ))
            .next(context.choose_cluster()),
        StartError::ClusterRenamed { stored, .. } => failed
            .at(format!(
                "a cluster cannot be renamed; the data in {} was not touched",
                context.dir.display()
            ))
            .next(format!(
                "restore the name:  {}",
                context.args.serve_with(keys::CLUSTER_NAME.path, stored)
            )),
        StartError::Raft(_) => failed.next(verify(&context.dir)),
    }
}

/// The error for a running node that had to stop because of a fatal failure.
#[expect(clippy::too_many_lines, reason = "a table: one arm per failure")]
pub(crate) fn explain_failure(failure: &NodeFailure, context: &StartContext) -> CommandError {
    let failed = CommandError::failed(format!("this node stopped: {failure}"));
    let dir = context.dir.display();
    match failure {
        NodeFailure::StorePoisoned { .. } | NodeFailure::Store(_) => failed
            .at("acknowledged records are on disk; check the disk before you restart the node")
            .next(verify(&context.dir)),
        NodeFailure::MetadataLost if context.has_peers => begin_empty(failed, &context.dir),
        NodeFailure::MetadataLost | NodeFailure::Metadata(_) | NodeFailure::MetadataStopped => failed.next(verify(&context.dir)),
        NodeFailure::WrongCluster { .. } => failed
            .at(format!("no record in {dir} was changed"))
            .next(context.choose_cluster()),
        NodeFailure::WrongClusterName { .. }
        | NodeFailure::SeedsDiffer { .. }
        | NodeFailure::TwoClusters { .. } => failed
            .at(format!(
                "cluster.name and cluster.seeds must be the same on all nodes, and the data in \
                 {dir} must belong to that cluster"
            ))
            .next("compare the nodes' settings:  floe config show --config FILE"),
        NodeFailure::DiskReplaced { since_ms, .. } => {
            let since = since_ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            let since = since.map_or_else(String::new, |at| format!(" since {at}"));
            failed
                .at(format!(
                    "the node has used the other disk{since}; the data in {dir} is out of date \
                     and cannot be used again"
                ))
                .next(format!(
                    "to run the node here again, stop the other process and start with an empty \
                     directory:  {}",
                    context.elsewhere
                ))
        }
        NodeFailure::NodeIdTaken { .. } => failed
            .at(format!(
                "each node of a cluster needs a unique node.id; {dir} remembers this conflict, so empty it if it is to replace that node"
            ))
            // The current data directory is tied to the node id that another node already uses, so a node with a new
            // id needs an empty directory.
            .next(format!(
                "start this node with another id and an empty directory:  {} --set node.id=N",
                context.elsewhere
            )),
        NodeFailure::SecondCluster { .. } => failed
            .at(format!("to rejoin the existing cluster, start with an empty directory and one of its nodes \
             as the seed; {dir} holds no data"))
            .next(format!(
                "{} --set cluster.seeds=NODE_ID@HOST:PORT",
                context.elsewhere
            )),
        NodeFailure::TooOld { .. } => failed
            .at(format!("nothing in {dir} was changed; the cluster continues without this node"))
            .next("install the release that the other nodes run, and restart this node"),
        NodeFailure::DiskInUse { .. } => failed
            .at(format!("{dir} and that node's directory are copies of each other; only one of them may be used"))
            .next(format!(
                "to add a node, start with an empty directory:  {} --set node.id=N",
                context.elsewhere
            )),
        NodeFailure::Unguarded => failed
            .at("set tls.cert, tls.key and tls.ca, or set tls.peer = 'off' if only nodes can reach that port")
            .next("issue a certificate:  floe cert node --help"),
        NodeFailure::GivenUp { .. } => failed
            .at(format!("floe cluster recover has continued without the data in {dir}"))
            .next(format!(
                "to replace the disk, start with an empty directory:  {}",
                context.elsewhere
            )),
        NodeFailure::Removed { .. } => failed
            .at(format!("the data in {dir} has been moved to the other nodes"))
            .next(format!(
                "to join as a new node, start with an empty directory:  {}",
                context.elsewhere
            )),
        NodeFailure::Rejected { .. } => failed
            .at("this disk was replaced, or it belongs to another node")
            .next(context.begin_elsewhere()),
    }
}

fn verify(data_dir: &Path) -> String {
    format!(
        "check the data directory:  floe log verify {}",
        data_dir.display()
    )
}

/// Adds to `failed` the advice to start the node with an empty data directory, so that the other nodes restore its
/// data.
pub fn begin_empty(failed: CommandError, data_dir: &Path) -> CommandError {
    let dir = data_dir.display();
    failed
        .at("in a cluster, this node restores its data from the other nodes if it starts empty")
        .next(format!(
            "move the data aside, then start the node:  mv {dir} {dir}.damaged"
        ))
}

/// The failure for an address that cannot be bound.
pub(crate) fn cannot_listen(addr: &str, error: &io::Error, context: &StartContext) -> CommandError {
    let failed = CommandError::failed(format!("cannot listen on {addr}: {error}"));
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let failed = failed.at("another process, possibly another node, is using the port");
            match &context.on_other_ports {
                Some(command) => failed.next(format!("use other ports:  {command}")),
                None => failed.next(format!(
                    "find the process:  ss -tanp 'sport = :{}'",
                    port(addr)
                )),
            }
        }
        io::ErrorKind::PermissionDenied => {
            failed.at("ports below 1024 need privileges; choose a higher one")
        }
        _ => failed.next("see the listen addresses:  floe config show"),
    }
}

fn port(addr: &str) -> &str {
    addr.rsplit(':').next().unwrap_or(addr)
}

fn explain_store(error: &OpenError, context: &StartContext) -> CommandError {
    let failed = CommandError::failed(error.to_string());
    let dir = context.dir.display();
    match error {
        OpenError::InUse { .. } => failed
            .at("another process has the directory open")
            .next(format!("use another directory:  {}", context.elsewhere)),
        OpenError::ForeignNode { found, .. } => failed
            .at("the directory belongs to another node; nothing was changed")
            .next(format!(
                "use that node's id:  {}",
                context.args.serve_with(keys::NODE_ID.path, &found.to_string())
            )),
        OpenError::NewerFormat { .. } => failed
            .at("it was written by a newer release; nothing was changed")
            .next("check this program's version:  floe --version"),
        OpenError::Damaged { .. } if context.has_peers => begin_empty(failed, &context.dir),
        OpenError::Damaged {
            damage: Damage::JournalGap { .. },
            ..
        } => failed
            .at("nothing was changed; this is a single node, so the data in the missing part is lost")
            .next(format!(
                "keep the remaining data:  floe log repair {dir} --accept-loss"
            )),
        OpenError::Damaged { .. } => failed
            .at("nothing was changed; this is a single node, so no other replica exists")
            .next(format!("restore the whole directory {dir} from a backup")),
        OpenError::ReadOnly { path } => unwritable::explain(failed, path, &context.dir)
            .or_next(&format!("use another directory:  {}", context.elsewhere)),
        OpenError::RepairUnfinished { .. } => failed.next(format!(
            "finish the repair:  floe log repair {dir} --accept-loss"
        )),
        OpenError::DiskFull { .. } => failed.next(format!("free some space:  df -h {dir}")),
        OpenError::DiskTooSmall {
            available_bytes,
            needed_bytes,
            ..
        } => {
            let mib = |bytes: &u64| bytes.div_ceil(1 << 20);
            let (free, needed) = (available_bytes >> 20, mib(needed_bytes));
            CommandError::failed(format!(
                "the disk of {dir} has {free} MiB free, but a node needs {needed} MiB to start"
            ))
            .at("that is the sum of storage.journal_segment_size and storage.disk_reserve")
            .next(format!("use a larger disk:  {}", context.elsewhere))
        }
        OpenError::Setting { .. } => failed.next("see the settings:  floe config show"),
        OpenError::Io { .. } => {
            failed.next(format!("use another directory:  {}", context.elsewhere))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(path: &str, damage: Damage, has_peers: bool) -> String {
        let context = StartContext {
            dir: PathBuf::from("/data"),
            has_peers,
            elsewhere: "floe dev --dir DIR".to_owned(),
            on_other_ports: None,
            args: SettingArgs::default(),
        };
        let path = context.dir.join(path);
        let error = OpenError::Damaged { path, damage };
        explain_store(&error, &context).message().unwrap()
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
