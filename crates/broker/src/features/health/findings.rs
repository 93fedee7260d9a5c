//! Detects problems of this node and of the cluster. Each problem is a *finding*, with advice on how to fix it.
//!
//! `floe doctor`, `floe cluster status` and the metrics all use these findings, so they agree. An error means that
//! something is unavailable or data is being lost. A warning means that one more failure could cause an error.
//! Findings are computed on request and are not stored. `docs/troubleshooting.md` describes each of them.

mod cluster;
mod finding;
mod listeners;
pub(super) mod local;
mod messages;
mod placement;
mod replicas;

use floe_metadata::State;
use floe_model::ordering::OrderBy as _;
use floe_rpc::{FindingReport, NodeFindings};

pub(crate) use self::finding::{Finding, MetadataVotes};
pub(crate) use self::replicas::Survey;
use crate::core::Core;
use crate::features::health::budgets;
use crate::report::findings::Findings;

impl Finding {
    pub(super) fn report(&self) -> FindingReport {
        messages::of(self).finding(self.name(), self.node(), self.severity())
    }
}

/// The problems that this node detects in itself and in the cluster, as `floe doctor` reports them. Errors come before
/// warnings.
pub(crate) fn findings_of_node(core: &Core) -> NodeFindings {
    let state = core.metadata.state();
    let findings = all(core, &state, &Survey::of(core, &state));
    NodeFindings {
        node: core.config.node_id,
        hears_controller: core.live_controller().is_some() && !core.is_cut_off(),
        findings,
    }
}

/// All findings of this node, errors first.
pub(super) fn all(core: &Core, state: &State, survey: &Survey) -> Vec<FindingReport> {
    let mut of_cluster = cluster::check(core, state);
    of_cluster.extend(survey.findings());
    of_cluster.extend(placement::check(core, state));
    of_cluster.extend(listeners::check(core, state));
    let mut findings: Vec<_> = of_cluster.iter().map(Finding::report).collect();
    let mut of_features = Findings::default();
    for feature in core.hooks.features() {
        feature.findings(state, &mut of_features);
    }
    findings.extend(of_features.into_reports());
    let usages = budgets::all(core, state).into_iter();
    for usage in usages.filter(|usage| usage.is_filling()) {
        let node = (!usage.budget.is_cluster_wide).then_some(core.config.node_id);
        findings.push(Finding::BudgetFilling { node, usage }.report());
    }
    findings.order_by_key(|finding| finding.severity);
    findings
}

#[cfg(test)]
mod tests;
