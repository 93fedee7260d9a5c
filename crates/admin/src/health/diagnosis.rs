//! Collects the findings (detected problems, each with a severity and advice) of all nodes, for `floe doctor` and the
//! console.
//!
//! Every node is queried, because only the node itself knows its disk and clock. A finding that several nodes
//! report is listed once.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_client::{
    Admin, ErrorKind, FindingReport, Level, NodeFindings, NodeInfo, NodeLevel, Severity, TlsError,
    UpgradeCluster,
};
use floe_model::ordering::OrderBy as _;
use serde::Serialize;

use super::RackRow;

/// The timeout for asking one node which problems it has detected. The node may be unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The findings that describe how the cluster is configured, and not a failure.
const CONFIGURATION: [&str; 10] = [
    "rack_missing",
    "seeds_removed",
    "hot_node",
    "ca_ends",
    "queue_misconfigured",
    "few_replicas",
    "quorum_in_one_rack",
    "not_compacted",
    "console_exposed",
    "data_in_memory",
];
/// The names of the findings (detected problems) that list unhealthy partitions, such as partitions without a leader.
/// A node lists each partition under at most one of these names.
const PARTITION_FINDINGS: [&str; 4] = [
    "without_leader",
    "cannot_commit",
    "at_risk",
    "replicas_missing",
];

/// What the nodes find wrong.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// How many errors there are.
    pub errors: usize,
    /// How many warnings there are.
    pub warnings: usize,
    /// Worst first.
    pub findings: Vec<FindingRow>,
    /// Running nodes that could not be checked.
    pub unknown: Vec<UncheckedNode>,
    /// Whether each rack may fail, or `None` if that is unknown.
    pub racks: Option<Vec<RackRow>>,
}

/// A finding: a problem in the cluster that one or more nodes reported.
#[derive(Clone, Debug, Serialize)]
pub struct FindingRow {
    /// How bad it is.
    pub severity: Severity,
    /// The stable name of this kind of problem, such as `without_leader`.
    pub finding: String,
    /// The affected node, or `None` if the finding concerns the whole cluster.
    pub node: Option<u32>,
    /// A description of the problem, without a final period.
    pub what: String,
    /// What helps, as words.
    pub advice: String,
    /// A command that fixes the problem or shows details.
    pub command: Option<String>,
    /// The nodes that said so.
    pub told_by: Vec<u32>,
}

/// A running node that could not be checked.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct UncheckedNode {
    /// The node.
    pub node: u32,
    /// Why.
    pub reason: Reason,
}

impl UncheckedNode {
    /// Why the node could not be checked, as a sentence without its full stop.
    #[must_use]
    pub fn what(&self) -> String {
        let why = match self.reason {
            Reason::OlderBuild => "runs an older build that cannot report findings; upgrade it",
            Reason::NoAnswer => "was not checked: it does not respond at its advertised address",
            Reason::LagNotReported => {
                "runs an older build that does not report replica lag, so lagging replicas may go unnoticed; upgrade it"
            }
            Reason::Denied => {
                "was not checked: permission denied; this needs the Describe operation on the cluster"
            }
            Reason::Tls => {
                "was not checked: the TLS handshake failed; check that its certificate is trusted and has not expired"
            }
            Reason::OtherNode => "was not checked: another node answers at its advertised address",
        };
        format!("node {} {why}", self.node)
    }
}

/// Why a node did not tell.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// Its build does not support the request.
    OlderBuild,
    /// It did not answer in time.
    NoAnswer,
    /// The principal is not authorized to ask.
    Denied,
    /// Another node answered at its address.
    OtherNode,
    /// The TLS handshake with it failed.
    Tls,
    /// The node responded, but its version is too old to track follower lag for the partitions that it leads.
    LagNotReported,
}

impl Diagnosis {
    /// Asks all `nodes` concurrently which problems they have detected. `here` holds the connection flags to append
    /// to suggested commands.
    pub async fn ask(admin: &Admin, nodes: &[NodeInfo], here: &str) -> Self {
        let admin = admin.clone().timeout(NODE_TIMEOUT);
        let asked = nodes.iter().map(|node| {
            let admin = admin.clone();
            async move { (node, admin.findings(&node.client_addr).await) }
        });
        let dry_run = UpgradeCluster {
            without: Vec::new(),
            is_question: true,
        };
        let (answers, levels) = futures::join!(
            futures::future::join_all(asked),
            admin.upgrade_cluster(dry_run)
        );
        let (mut told, mut unknown) = (Vec::new(), Vec::new());
        for (node, answer) in answers {
            let reason = match answer {
                Ok(findings) if findings.node == node.node => {
                    told.push(findings);
                    continue;
                }
                Err(error) if error.access().is_some() => Reason::Denied,
                Err(error) if error.tls().is_some_and(is_refusal) => Reason::Tls,
                Err(error) if error.is_other_cluster() => Reason::OtherNode,
                Err(error) if error.kind() == ErrorKind::Incompatible && error.tls().is_none() => {
                    Reason::OlderBuild
                }
                // The other nodes already report this node as unreachable.
                Ok(_) | Err(_) if !node.alive => continue,
                Ok(_) => Reason::OtherNode,
                Err(_) => Reason::NoAnswer,
            };
            let node = node.node.0;
            unknown.push(UncheckedNode { node, reason });
        }
        // Ignore a failed request for the nodes' feature levels. A node that fails this request also fails the
        // request for its findings, so it is already listed in `unknown`.
        let levels = levels.map(|cluster| cluster.nodes).unwrap_or_default();
        unknown.extend(without_lag_reports(&levels, &told));
        let racks = Box::pin(RackRow::ask(&admin, nodes, &told)).await;

        let is_unseen = told.is_empty();
        let mut diagnosis = Self::of(told, unknown, here);
        diagnosis.racks = racks;
        if is_unseen {
            diagnosis.add_unreachable(nodes, here);
        }
        diagnosis
    }

    /// Adds an error if a partition has an open transaction that no coordinator knows. No single node can detect this.
    pub async fn add_orphaned_transactions(&mut self, admin: &Admin, here: &str) {
        let admin = admin.clone().timeout(NODE_TIMEOUT);
        // A node that cannot list its transactions is already reported as unreachable, unchecked or outdated.
        let list = Box::pin(admin.transactions(false)).await;
        let orphaned = list.map(|list| list.orphaned).unwrap_or_default();
        let keys: BTreeSet<_> = orphaned.iter().map(|one| one.key).collect();
        let partitions = match keys.len() {
            0 => return,
            1 => "1 partition has".to_owned(),
            count => format!("{count} partitions have"),
        };
        self.errors += 1;
        let finding = FindingRow {
            severity: Severity::Error,
            finding: "orphaned_transaction".to_owned(),
            node: None,
            what: format!(
                "{partitions} an open transaction that its coordinator has lost, so read_committed consumers cannot read past it"
            ),
            advice: "such a transaction never times out; to abort it".to_owned(),
            command: Some(format!("floe transaction abort --orphaned{here}")),
            told_by: Vec::new(),
        };
        self.findings.insert(0, finding);
    }

    /// Adds a warning for each node that the cluster's node list marks as unreachable. Every client may read that
    /// list, so this works even when no node returns its own diagnosis, for example because the principal lacks the
    /// permission.
    fn add_unreachable(&mut self, nodes: &[NodeInfo], here: &str) {
        for node in nodes.iter().filter(|node| !node.alive) {
            self.warnings += 1;
            self.findings.push(FindingRow {
                severity: Severity::Warning,
                finding: "nodes_silent".to_owned(),
                node: None,
                what: format!("node {} is unreachable", node.node),
                advice: "start it; to see its address".to_owned(),
                command: Some(format!("floe cluster nodes{here}")),
                told_by: Vec::new(),
            });
        }
    }

    /// Diagnoses the nodes at `addrs` without their cluster's metadata. Returns a diagnosis only if it explains why they
    /// serve none: one of them is waiting for a seed node, or the disks of all of them hang.
    pub async fn ask_without_metadata(admin: &Admin, addrs: &[&str], here: &str) -> Option<Self> {
        let admin = admin.clone().timeout(NODE_TIMEOUT);
        let asked = addrs.iter().map(|addr| admin.findings(addr));
        let told = futures::future::join_all(asked).await;
        let mut told: Vec<_> = told.into_iter().flatten().collect();
        let hangs = |finding: &FindingReport| finding.name == "disk_hangs";
        if told
            .iter()
            .filter(|one| one.findings.iter().any(hangs))
            .count()
            == addrs.len()
        {
            for one in &mut told {
                // What such a node knows about the others is outdated.
                one.findings.retain(hangs);
                one.hears_controller = true;
            }
            return Some(Self::of(told, Vec::new(), here));
        }
        let diagnosis = Self::of(told, Vec::new(), here);
        diagnosis
            .has(&["waiting_for_seed", "waiting_for_init"])
            .then_some(diagnosis)
    }

    /// The result for a principal that is not authorized to check these nodes.
    pub fn denied(nodes: &[NodeInfo]) -> Self {
        let unchecked = nodes.iter().map(|node| UncheckedNode {
            node: node.node.0,
            reason: Reason::Denied,
        });
        Self::of(Vec::new(), unchecked.collect(), "")
    }

    fn of(told: Vec<NodeFindings>, unknown: Vec<UncheckedNode>, here: &str) -> Self {
        let somebody_knows = told.iter().any(|one| one.hears_controller);
        let trusted = told
            .iter()
            .filter(|one| one.hears_controller || !somebody_knows);
        let partitions = worst_partition_findings(trusted);
        let mut findings: Vec<FindingRow> = Vec::new();
        for mut one in told {
            one.findings
                .retain(|it| !is_about_partitions(it) || partitions.contains(it));
            // A node that is cut off from the cluster sees all other nodes as unreachable, so keep only the problems
            // that such a node reports about itself.
            let knows = one.hears_controller || !somebody_knows;
            let is_explained = |finding: &FindingReport| {
                let name = finding.name.as_str();
                [
                    "controller_unreachable",
                    "node_restored",
                    "waiting_for_init",
                ]
                .contains(&name)
            };
            if !knows && !one.findings.iter().any(is_explained) {
                one.findings.push(cut_off(&one));
            }
            let is_known = |finding: &FindingReport| knows || finding.node == Some(one.node);
            for finding in one.findings.into_iter().filter(is_known) {
                let mut rows = findings.iter_mut();
                let same = rows.find(|row| row.finding == finding.name && row.what == finding.what);
                match same {
                    Some(row) => row.told_by.push(one.node.0),
                    None => findings.push(FindingRow::new(finding, one.node.0, here)),
                }
            }
        }
        // The summary shows the first finding, so a lasting choice of configuration must not hide a new fault.
        findings.order_by_key(|row| (row.severity, CONFIGURATION.contains(&row.finding.as_str())));
        let count = |severity| {
            findings
                .iter()
                .filter(|row| row.severity == severity)
                .count()
        };
        Self {
            errors: count(Severity::Error),
            warnings: count(Severity::Warning),
            findings,
            unknown,
            racks: None,
        }
    }

    /// Whether any Raft group is under-replicated, including the internal partitions that store committed offsets.
    #[must_use]
    pub fn lacks_replicas(&self) -> bool {
        self.has(&["at_risk", "replicas_missing"])
    }

    /// Whether the diagnosis contains a problem whose name is in `names`.
    #[must_use]
    pub fn has(&self, names: &[&str]) -> bool {
        let mut rows = self.findings.iter();
        rows.any(|row| names.contains(&row.finding.as_str()))
    }

    /// Formats the detected problems as text, with two lines per problem, followed by one line per rack.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for row in &self.findings {
            let severity = match row.severity {
                Severity::Error => "error",
                Severity::Warning => "warning",
            };
            lines.push(format!("{severity:7}  {}", row.what));
            let command = row.command.iter().map(|command| format!(":  {command}"));
            let command: String = command.collect();
            lines.push(format!("{:7}  {}{command}", "", row.advice));
        }
        for unreachable in &self.unknown {
            lines.push(format!("unknown  {}", unreachable.what()));
        }
        if lines.is_empty() {
            lines.push("no problems found".to_owned());
        }
        lines.extend(self.racks.iter().flatten().map(|rack| rack.what.clone()));
        lines
    }
}

/// Builds the warning for a node that answers clients but cannot reach the controller, while other nodes can. No
/// single node can detect this condition, because the other nodes consider the cut-off node failed.
fn cut_off(told: &NodeFindings) -> FindingReport {
    FindingReport {
        severity: Severity::Warning,
        name: "node_cut_off".to_owned(),
        node: Some(told.node),
        what: format!(
            "node {} is running, but has no connection to the controller",
            told.node
        ),
        advice: "if this lasts, check the network between its peer address and the other nodes"
            .to_owned(),
        command: None,
    }
}

fn is_about_partitions(finding: &FindingReport) -> bool {
    PARTITION_FINDINGS.contains(&finding.name.as_str())
}

/// Picks the node that reports the most severe partition problems, and returns only that node's findings about
/// partitions. Every node classifies all partitions, and the nodes briefly disagree during a failure. Merging their
/// reports would list a partition in several contradictory states.
fn worst_partition_findings<'a>(
    told: impl Iterator<Item = &'a NodeFindings>,
) -> Vec<FindingReport> {
    let views = told.map(|one| {
        let findings = one.findings.iter().filter(|it| is_about_partitions(it));
        findings.cloned().collect::<Vec<_>>()
    });
    let worst = views.max_by_key(|view| {
        let errors = view.iter().filter(|it| it.severity == Severity::Error);
        let names_lag = view.iter().any(|it| it.name == "cannot_commit");
        (errors.count(), names_lag, view.len())
    });
    worst.unwrap_or_default()
}

/// Lists the nodes that answered but are too old to report follower lag, which was added in feature level 5. The node
/// of a single-node cluster is never listed, because it has no followers.
fn without_lag_reports(levels: &[NodeLevel], told: &[NodeFindings]) -> Vec<UncheckedNode> {
    let older = levels.iter().filter(|one| {
        let is_older = one
            .newest
            .is_some_and(|newest| newest < Level::PASSWORD_CHANGES);
        is_older && levels.len() > 1 && told.iter().any(|told| told.node == one.node)
    });
    let unknown = older.map(|one| UncheckedNode {
        node: one.node.0,
        reason: Reason::LagNotReported,
    });
    unknown.collect()
}

impl FindingRow {
    fn new(finding: FindingReport, told_by: u32, here: &str) -> Self {
        Self {
            severity: finding.severity,
            finding: finding.name,
            node: finding.node.map(|node| node.0),
            what: finding.what,
            advice: finding.advice,
            command: finding
                .command
                .map(|command| match command.starts_with("floe cert ") {
                    // `floe cert` works on local files and has no `--server` flag.
                    true => command,
                    false => command + here,
                }),
            told_by: vec![told_by],
        }
    }
}

/// Whether the node responded but the TLS handshake failed.
fn is_refusal(error: &TlsError) -> bool {
    !matches!(error, TlsError::Io(_) | TlsError::Timeout)
}

#[cfg(test)]
mod tests {
    use floe_client::NodeId;

    use super::*;

    fn finding(severity: Severity, node: Option<u32>, what: &str) -> FindingReport {
        FindingReport {
            severity,
            name: "disk_full".to_owned(),
            node: node.map(NodeId),
            what: what.to_owned(),
            advice: "start it".to_owned(),
            command: Some("floe cluster nodes".to_owned()),
        }
    }

    fn told(node: u32, hears_controller: bool, findings: &[FindingReport]) -> NodeFindings {
        NodeFindings {
            node: NodeId(node),
            hears_controller,
            findings: findings.to_vec(),
        }
    }

    #[test]
    fn what_several_nodes_say_is_shown_once_and_the_worst_first() {
        let warning = finding(Severity::Warning, None, "node 4 is silent");
        let error = finding(Severity::Error, Some(2), "node 2's disk is full");
        let all = vec![
            told(1, true, std::slice::from_ref(&warning)),
            told(2, true, &[error, warning]),
        ];
        let diagnosis = Diagnosis::of(all, Vec::new(), " --server db1:9192");
        assert_eq!((diagnosis.errors, diagnosis.warnings), (1, 1));
        assert_eq!(
            diagnosis.lines(),
            [
                "error    node 2's disk is full",
                "         start it:  floe cluster nodes --server db1:9192",
                "warning  node 4 is silent",
                "         start it:  floe cluster nodes --server db1:9192",
            ]
        );
        assert_eq!(diagnosis.findings[1].told_by, [1, 2]);
    }

    #[test]
    fn a_failure_is_listed_before_a_warning_about_the_configuration() {
        let full = finding(Severity::Warning, Some(1), "node 1's disk is full");
        let few = FindingReport {
            name: "few_replicas".to_owned(),
            ..finding(Severity::Warning, None, "replication factor 1")
        };
        let diagnosis = Diagnosis::of(vec![told(1, true, &[few, full])], Vec::new(), "");
        assert_eq!(diagnosis.findings[0].finding, "disk_full");
    }

    #[test]
    fn a_partition_is_listed_in_one_state_when_nodes_disagree() {
        let state = |name: &str, severity| FindingReport {
            name: name.to_owned(),
            ..finding(severity, None, name)
        };
        let all = vec![
            told(1, true, &[state("without_leader", Severity::Error)]),
            told(2, true, &[state("cannot_commit", Severity::Error)]),
            told(3, true, &[state("at_risk", Severity::Warning)]),
        ];
        let diagnosis = Diagnosis::of(all, Vec::new(), "");
        assert_eq!((diagnosis.errors, diagnosis.warnings), (1, 0));
        assert!(diagnosis.has(&["cannot_commit"]));
    }

    #[test]
    fn a_node_that_reports_no_lag_is_listed_as_unknown_unless_it_is_alone() {
        let levels =
            [(1, Level::ACCESS), (2, Level::PASSWORD_CHANGES)].map(|(node, newest)| NodeLevel {
                node: NodeId(node),
                newest: Some(newest),
                build: String::new(),
            });
        let all = [told(1, true, &[]), told(2, true, &[])];
        let unknown = without_lag_reports(&levels, &all);
        assert_eq!(unknown.len(), 1);
        assert!(
            unknown[0].what().starts_with("node 1 ") && unknown[0].what().contains("replica lag")
        );
        assert!(without_lag_reports(&levels[..1], &all).is_empty());
    }

    #[test]
    fn an_unreachable_node_is_reported_when_no_node_returns_findings() {
        let nodes = [(1, true), (2, false)].map(|(node, alive)| NodeInfo {
            node: NodeId(node),
            client_addr: String::new(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
            alive,
            leaders: 0,
            replicas: 0,
        });
        let mut diagnosis = Diagnosis::of(Vec::new(), Vec::new(), "");
        diagnosis.add_unreachable(&nodes, "");
        assert_eq!(diagnosis.warnings, 1);
        assert_eq!(diagnosis.lines()[0], "warning  node 2 is unreachable");
    }

    #[test]
    fn a_command_for_local_files_gets_no_server() {
        let command = "floe cert node --config FILE";
        let mut expiring = finding(Severity::Warning, Some(1), "the certificate expires");
        expiring.command = Some(command.to_owned());
        let row = FindingRow::new(expiring, 1, " --server db1:9192");
        assert_eq!(row.command.as_deref(), Some(command));
    }

    #[test]
    fn a_node_that_is_cut_off_is_believed_about_itself_only() {
        let lonely = told(
            3,
            false,
            &[
                finding(Severity::Error, None, "orders-0 has no leader"),
                finding(Severity::Warning, Some(3), "node 3's disk is full"),
            ],
        );
        let with_others = vec![told(1, true, &[]), lonely.clone()];
        let diagnosis = Diagnosis::of(with_others, Vec::new(), "");
        assert_eq!((diagnosis.errors, diagnosis.warnings), (0, 2));
        assert!(diagnosis.has(&["node_cut_off"]));
        let alone = Diagnosis::of(vec![lonely], Vec::new(), "");
        assert_eq!(alone.errors, 1, "nobody knows better");
    }

    #[test]
    fn a_node_of_an_older_build_is_named_and_is_no_error() {
        let older = UncheckedNode {
            node: 2,
            reason: Reason::OlderBuild,
        };
        let diagnosis = Diagnosis::of(vec![told(1, true, &[])], vec![older], "");
        assert_eq!(diagnosis.errors, 0);
        let lines = diagnosis.lines().join("\n");
        assert!(lines.contains("node 2 runs an older build"), "{lines}");
    }
}
