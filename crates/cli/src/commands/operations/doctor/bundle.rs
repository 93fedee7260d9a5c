//! `floe doctor --bundle`: writes what a maintainer needs to one JSON file.
//!
//! Invariants:
//! - The bundle contains no record and no secret. It omits the doctor's check for duplicate keys, which quotes a key.
//! - Once one node responds, a bundle is written. Whatever fails is `null`, and `incomplete` gives the reason.

mod cluster;
mod node;
mod omissions;

use std::path::Path;

use floe_admin::gaps::{Gaps, Subject};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_process::whole_file;
use floe_server::version::{COMMIT, VERSION};
use futures::future::join_all;
use serde::Serialize;
use serde_json::json;

use self::cluster::ClusterPart;
use self::node::NodePart;
use super::{DoctorArgs, LOCAL_ADVICE};
use crate::connect::node_directory::NodeDirectory;
use crate::ui::output::Stdout;

/// The file name that stands for stdout. A container without a shell has no other way to hand a file out.
const STDOUT: &str = "-";
/// The bundle names hosts, users and topics.
const OWNER_ONLY: u32 = 0o600;
const HIDDEN_TOPICS: &str =
    "ACLs hide some topics or their settings; this needs Describe and DescribeConfigs on them";

#[derive(Serialize)]
struct Bundle {
    created_at_ms: i64,
    /// The build of this command.
    created_by: Build,
    incomplete: Gaps,
    /// `None` if no node serves metadata.
    cluster: Option<ClusterPart>,
    nodes: Vec<NodePart>,
}

#[derive(Serialize)]
struct Build {
    version: String,
    commit: String,
}

/// Runs `floe doctor --bundle`.
pub(super) async fn run(args: &DoctorArgs, path: &Path) -> Result<(), CommandError> {
    let is_stdout = path == Path::new(STDOUT);
    if !is_stdout {
        check_destination(path)?;
    }

    let directory = NodeDirectory::open(&args.connect).await?;
    let bundle = Box::pin(collect(&directory)).await;
    let mut text = serde_json::to_string_pretty(&bundle).expect("a bundle has string keys");
    text.push('\n');

    if is_stdout {
        let mut out = Stdout::new();
        out.bytes(text.as_bytes())?;
        out.flush()?;
    } else {
        write_file(path, &text)?;
        let summary = json!({ "file": path.to_string_lossy(), "incomplete": bundle.incomplete });
        args.output.json_only(&summary)?;
    }

    if bundle.incomplete.is_empty() {
        return Ok(());
    }

    crate::ui::gaps::warn(&bundle.incomplete);
    if args.connect.local.is_some() && directory.addrs.len() > 1 {
        say(LOCAL_ADVICE);
    }
    Err(CommandError::silent(ExitStatus::Partial as i32))
}

/// Refuses a wrong path before the collection, which can take a while during an outage.
fn check_destination(path: &Path) -> Result<(), CommandError> {
    let refused = |why: &str| {
        CommandError::usage(format!("cannot write {}: {why}", path.display()))
            .next("name a file, or - for stdout:  floe doctor --bundle floe-bundle.json")
    };

    // The new file would replace a link or a device such as /dev/stdout.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(refused("it is not a regular file"));
    }

    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    if dir.is_some_and(|dir| !dir.is_dir()) {
        return Err(refused("its directory does not exist"));
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> Result<(), CommandError> {
    let shown = path.display();
    if let Err(error) = whole_file::replace(path, text.as_bytes(), OWNER_ONLY) {
        return Err(
            CommandError::failed(format!("cannot write {shown}: {error}"))
                .next("name another file, or write to stdout:  --bundle -"),
        );
    }

    say(format_args!(
        "wrote {shown}; it contains no records or secrets, but it names hosts, users, topics and groups"
    ));
    Ok(())
}

async fn collect(directory: &NodeDirectory) -> Bundle {
    let admin = directory.connection.admin();
    let created_at_ms = directory.connection.now_ms();

    let of_cluster = async {
        let info = directory.cluster.as_ref()?;
        Some(Box::pin(ClusterPart::collect(&admin, info)).await)
    };
    let addrs = directory.addrs.iter();
    let of_nodes = addrs.map(|(&node, addr)| NodePart::collect(&admin, node, addr));
    let (cluster, nodes) = futures::join!(of_cluster, join_all(of_nodes));

    let mut incomplete = directory.gaps();
    if let Some(cluster) = &cluster {
        cluster.add_gaps(&mut incomplete);
    }
    for node in &nodes {
        node.add_gaps(&mut incomplete);
    }
    if nodes.iter().any(NodePart::hides_topics) {
        incomplete.add(all_topics(), HIDDEN_TOPICS);
    }

    Bundle {
        created_at_ms,
        created_by: Build {
            version: VERSION.to_owned(),
            commit: COMMIT.to_owned(),
        },
        incomplete,
        cluster,
        nodes,
    }
}

/// Stands for topics whose names are unknown.
fn all_topics() -> Subject {
    Subject::Topic("*".to_owned())
}
