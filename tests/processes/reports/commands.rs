//! Says of every command whether it is a report, what it then depends on, and which exit codes it may have.

use std::collections::BTreeSet;
use std::fs;

use self::Source::{Everything, Metadata, Nodes, Offsets};
use crate::cluster::root;

/// What a report must ask, besides the node to which it connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// Nothing, but it says when the metadata may be outdated.
    Metadata,
    /// Every node.
    Nodes,
    /// The leader of each partition of `orders`.
    Offsets,
    /// It is never partial: it has a complete result, or fails.
    Everything,
}

/// A command line, with its exit codes while a zone is down, while partitions lack a majority, and without a controller.
/// Where there are several, the placement of coordinators and partitions decides.
pub(super) struct Reporter {
    pub(super) line: &'static str,
    pub(super) source: Source,
    pub(super) codes: [&'static [i32]; 3],
}

const fn report(line: &'static str, source: Source, codes: [&'static [i32]; 3]) -> Reporter {
    Reporter {
        line,
        source,
        codes,
    }
}

#[rustfmt::skip]
pub(super) const REPORTS: &[Reporter] = &[
    report("doctor", Nodes, [&[0], &[1], &[1]]),
    report("cluster status", Nodes, [&[0], &[0], &[0]]),
    report("cluster nodes", Nodes, [&[0], &[0], &[0]]),
    report("cluster partitions --unhealthy", Offsets, [&[0], &[0], &[0]]),
    report("cluster upgrade --dry-run", Nodes, [&[0], &[0], &[0]]),
    report("cluster balance --dry-run", Nodes, [&[0], &[0], &[4]]),
    report("cluster recover", Nodes, [&[0], &[1], &[4]]),
    report("node list", Nodes, [&[0], &[0], &[4]]),
    report("node log-level", Everything, [&[5], &[5], &[5]]),
    report("node drain NODE --dry-run", Nodes, [&[0, 1], &[0, 1], &[4]]),
    report("node remove NODE --dry-run", Nodes, [&[0, 1], &[0, 1], &[4]]),
    report("topic list", Nodes, [&[0], &[0], &[0]]),
    report("topic list --deleted", Everything, [&[0], &[0], &[4]]),
    report("topic describe orders", Offsets, [&[0], &[0], &[0]]),
    report("topic defaults", Everything, [&[0], &[0], &[4]]),
    report("topic defaults --set retention.ms=1h --dry-run", Everything, [&[0], &[0], &[4]]),
    report("topic alter orders --set retention.ms=1h --dry-run", Everything, [&[0], &[0], &[4]]),
    report("topic delete orders --dry-run", Everything, [&[0], &[0], &[0]]),
    report("topic delete-records orders --before end --dry-run", Everything, [&[0], &[4], &[0, 4]]),
    report("topic restore orders --as copy --dry-run", Everything, [&[0], &[0], &[4]]),
    report("consume orders --offset start --until-end", Everything, [&[0], &[4], &[0, 4]]),
    report("consume orders --last 1", Everything, [&[0], &[4], &[0, 4]]),
    report("get positions --prefix courier", Everything, [&[0], &[0, 4], &[0, 4]]),
    report("group list", Metadata, [&[0], &[0, 5], &[0, 4, 5]]),
    report("group describe billing", Offsets, [&[0], &[4], &[0, 4]]),
    report("group reset billing --topic orders --to end --dry-run", Everything, [&[0], &[4], &[0, 4]]),
    report("group restore billing --at 2100-01-01T00:00:00Z --dry-run", Everything, [&[0], &[4], &[4]]),
    report("queue list", Metadata, [&[0], &[0, 5], &[4]]),
    report("queue describe work", Offsets, [&[0], &[0, 4], &[4]]),
    report("queue dead work", Everything, [&[0], &[0, 4], &[4]]),
    report("queue alter work --delay 1s --dry-run", Everything, [&[0], &[0, 4], &[4]]),
    report("queue redrive work --dry-run", Everything, [&[0], &[0, 4], &[4]]),
    report("queue purge work --dry-run", Everything, [&[0], &[4], &[4]]),
    report("queue reset work --to start --dry-run", Everything, [&[0], &[4], &[4]]),
    report("queue delete work --dry-run", Everything, [&[0], &[0, 4], &[4]]),
    report("transaction list", Offsets, [&[0], &[5], &[0, 5]]),
    report("transaction describe tx", Offsets, [&[0], &[0, 4], &[0, 4]]),
    report("access status", Nodes, [&[5], &[5], &[5]]),
    report("acl list", Metadata, [&[0], &[0], &[0]]),
    report("user list", Metadata, [&[0], &[0], &[0]]),
    report("quota list", Metadata, [&[0], &[0], &[0]]),
    report("mirror status", Metadata, [&[0], &[0], &[0]]),
    report("remote status", Metadata, [&[0], &[0], &[0]]),
    report("remote list", Everything, [&[0], &[0], &[0]]),
    report("schema list", Everything, [&[0], &[0], &[4]]),
    report("schema export", Everything, [&[0], &[0], &[4]]),
    report("export", Everything, [&[0], &[0], &[4]]),
    report("apply FILE --dry-run", Everything, [&[0], &[0, 4], &[4]]),
];

/// The routes of the HTTP API that can be partial.
pub(super) const ROUTES: &[(&str, Source)] = &[
    ("cluster", Nodes),
    ("traffic", Nodes),
    ("topics", Offsets),
    ("topics/orders", Offsets),
    ("groups", Metadata),
    ("group?name=billing", Metadata),
    ("queues?sort=lag", Offsets),
    ("transactions", Offsets),
    ("backups", Metadata),
    ("mirrors", Metadata),
    ("users", Metadata),
    ("acls", Metadata),
    ("quotas", Metadata),
];

/// The commands that are no reports about a running cluster. A single word stands for all its subcommands.
const OTHERS: [&str; 5] = [
    // These change the cluster.
    "produce, topic create, group delete, queue create, queue work, transaction abort, cluster elect, cluster init, \
     node prestop, user create, user passwd, user alter, user delete, acl add, acl remove, access close, access open, \
     access set, quota set, quota remove, schema add, schema delete, schema config, schema import, mirror add, mirror acls, \
     mirror promote, mirror failover, mirror delete, remote backup, remote take-over, bench, chaos",
    // These answer one question, or fail.
    "query, node ready, node stopped, schema show, schema check, mirror check, mirror verify, mirror wait",
    // These run until they are stopped.
    "serve, dev, demo, watch",
    // These need a destination, and `tests/lake` runs them during outages.
    "lake",
    // These work on files.
    "apps, profile, log, restore, cert, config, version, completions",
];

#[test]
fn every_command_is_known_as_a_report_or_as_none() {
    let reference = fs::read_to_string(root().join("docs/cli.md")).unwrap();
    let mut sections = Vec::new();
    for section in reference.split("\n#").skip(1) {
        let (heading, text) = section.split_once('\n').unwrap();
        if let Some((_, command)) = heading.split_once("# floe ") {
            sections.push((command, text.contains("[--dry-run]")));
        }
    }
    assert!(sections.len() > REPORTS.len(), "the reference has moved");

    let others = BTreeSet::from_iter(OTHERS.iter().flat_map(|list| list.split(", ")));
    let mut unknown = Vec::new();
    for &(command, has_dry_run) in &sections {
        let prefix = format!("{command} ");
        let is_parent = sections.iter().any(|(other, _)| other.starts_with(&prefix));
        let is_report = REPORTS.iter().any(|report| {
            let is_previewed = !has_dry_run || report.line.ends_with("--dry-run");
            format!("{} ", report.line).starts_with(&prefix) && is_previewed
        });

        // The dry run of a change is a report.
        let parent = command.split(' ').next().unwrap();
        let is_other = others.contains(parent) || (others.contains(command) && !has_dry_run);
        if !is_parent && !is_report && !is_other {
            unknown.push(command);
        }
    }

    assert!(
        unknown.is_empty(),
        "add these to REPORTS or OTHERS: {unknown:?}"
    );
}
