//! The part of a bundle that one node provides: its build, findings, settings, metrics and log.
//!
//! Invariant: the requests fail separately, so an older release or a missing permission costs only some of them.

use floe_admin::gaps::{Gaps, Subject};
use floe_client::{
    AccessFault, Admin, Error, ErrorKind, NodeDiagnostics, NodeFindings, NodeId, NodeSetting,
    RecentLog,
};
use serde::Serialize;

use super::Build;
use super::omissions::Omissions;
use crate::commands::operations::node::log_level::LevelDocument;
use crate::connect::node_directory::reason_of;

#[derive(Default, Serialize)]
pub(super) struct NodePart {
    id: NodeId,
    addr: String,
    build: Option<Build>,
    /// This node's own view, which can differ from the cluster's diagnosis.
    findings: Option<NodeFindings>,
    settings: Option<Vec<SettingRow>>,
    log_level: Option<LevelDocument>,
    /// How many lines precede `log`, but are no longer in the node's memory.
    evicted_log_lines: Option<u64>,
    log: Option<Vec<String>>,
    /// The lines of the OpenMetrics text.
    metrics: Option<Vec<String>>,
    #[serde(skip)]
    hides_topics: bool,
    #[serde(skip)]
    omissions: Omissions,
}

#[derive(Serialize)]
struct SettingRow {
    name: String,
    value: String,
    source: String,
}

impl NodePart {
    pub(super) async fn collect(admin: &Admin, id: NodeId, addr: &str) -> Self {
        let mut part = Self {
            id,
            addr: addr.to_owned(),
            ..Self::default()
        };

        // One request goes first, so that a node which rejects the credentials does not audit five failures.
        let findings = Box::pin(admin.findings(addr)).await;
        if let Some(reason) = obstacle(id, &findings) {
            part.omissions.add("anything", reason);
            return part;
        }
        part.findings = part.keep("findings", findings);

        let (settings, level, log, diagnostics) = futures::join!(
            Box::pin(admin.node_settings(addr)),
            Box::pin(admin.log_level(addr)),
            Box::pin(admin.recent_log(addr)),
            Box::pin(admin.node_diagnostics(addr)),
        );

        let settings = part.keep("settings", settings);
        part.settings = settings.map(|all| all.into_iter().map(SettingRow::new).collect());
        part.log_level = part.keep("log level", level).map(LevelDocument::new);

        if let Some(log) = part.keep("log lines", log) {
            part.set_log(log);
        }
        if let Some(diagnostics) = part.keep("build and metrics", diagnostics) {
            part.set_diagnostics(diagnostics);
        }
        part
    }

    /// Whether this node has reported that the caller's list of topics is incomplete.
    pub(super) fn hides_topics(&self) -> bool {
        self.hides_topics
    }

    pub(super) fn add_gaps(&self, gaps: &mut Gaps) {
        self.omissions.report(Subject::Node(self.id), gaps);
    }

    fn keep<T>(&mut self, name: &'static str, answer: Result<T, Error>) -> Option<T> {
        let answer = answer.map_err(|error| reason_of(&error));
        self.omissions.keep(name, answer)
    }

    fn set_log(&mut self, log: RecentLog) {
        self.evicted_log_lines = Some(log.evicted_lines);
        self.log = Some(log.lines);
    }

    fn set_diagnostics(&mut self, diagnostics: NodeDiagnostics) {
        self.metrics = Some(diagnostics.metrics.lines().map(str::to_owned).collect());
        self.hides_topics = diagnostics.hides_topics;
        self.build = Some(Build {
            version: diagnostics.version,
            commit: diagnostics.commit,
        });
    }
}

impl SettingRow {
    fn new(setting: NodeSetting) -> Self {
        Self {
            name: setting.name,
            value: setting.value,
            source: setting.source,
        }
    }
}

/// Why no further request would reach the node `id`, judging by the first answer from its address.
fn obstacle(id: NodeId, answer: &Result<NodeFindings, Error>) -> Option<String> {
    let error = match answer {
        Ok(findings) if findings.node == id => return None,
        Ok(findings) => return Some(format!("node {} answers at its address", findings.node)),
        Err(error) => error,
    };

    // An error with a code is the node's own response.
    let is_unreachable = error.kind() == ErrorKind::Unavailable && error.code().is_none();
    let is_rejected = error.access().is_some_and(|it| it != AccessFault::Denied)
        || error.tls().is_some()
        || error.is_tls_required()
        || error.is_other_cluster();

    (is_unreachable || is_rejected).then(|| error.to_string())
}
