//! Detects problems of this node and of the cluster. Each problem is a *finding*, with advice on how to fix it.
//!
//! `floe doctor`, `floe cluster status` and the metrics all use these findings, so they agree. An error means that
//! something is unavailable or data is being lost. A warning means that one more failure could cause an error.
//! Findings are computed on request and are not stored. `docs/troubleshooting.md` describes each of them.

mod access;
mod cluster;
mod compaction;
pub(crate) mod finding;
mod listeners;
mod local;
mod messages;
mod placement;
mod replicas;
mod restore;

use floe_metadata::State;
use floe_rpc::{FindingReport, NodeFindings};

pub(crate) use self::finding::{Finding, MetadataVotes};
pub(crate) use self::replicas::Survey;
use crate::broker::Broker;
use crate::core::Core;
use crate::features::health::budgets;
use crate::features::transactions::held_back;
use crate::report::message::Message;

impl Finding {
    fn report(&self) -> FindingReport {
        let Message {
            what,
            advice,
            command,
        } = messages::of(self);
        FindingReport {
            severity: self.severity(),
            name: self.name().to_owned(),
            node: self.node(),
            what,
            advice,
            command,
        }
    }
}

impl Broker {
    /// The problems that this node detects in itself and in the cluster, as `floe doctor` reports them. Errors come
    /// before warnings.
    #[must_use]
    pub fn findings(&self) -> NodeFindings {
        let core = &self.core;
        let state = core.metadata.state();
        let findings = core.findings(&state, &Survey::of(core, &state));
        NodeFindings {
            node: core.config.node_id,
            hears_controller: core.live_controller().is_some() && !core.is_cut_off(),
            findings: findings.iter().map(Finding::report).collect(),
        }
    }
}

impl Core {
    /// All findings of this node, errors first.
    pub(crate) fn findings(&self, state: &State, survey: &Survey) -> Vec<Finding> {
        let mut findings = cluster::check(self, state);
        findings.extend(survey.findings());
        findings.extend(placement::check(self, state));
        findings.extend(listeners::check(self, state));
        findings.extend(access::check(self, state));
        findings.extend(compaction::check(state));
        findings.extend(local::check(self, state));
        findings.extend(restore::check(self, state));
        let held_back = held_back::led_here(self);
        findings.extend(crate::features::transactions::findings::check(
            self.config.node_id,
            &held_back,
        ));
        let usages = budgets::all(self, state).into_iter();
        findings.extend(usages.filter(|usage| usage.is_filling()).map(|usage| {
            let node = (!usage.budget.is_cluster_wide).then_some(self.config.node_id);
            Finding::BudgetFilling { node, usage }
        }));
        findings.sort_by_key(Finding::severity);
        findings
    }
}

#[cfg(test)]
mod tests;
