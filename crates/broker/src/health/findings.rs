//! What is wrong with this node and with the cluster, and what helps.
//!
//! `floe cluster status`, `floe doctor` and the metrics all tell what stands here, so they cannot
//! contradict each other. An error is that something does not work or is being lost; a warning, that
//! the next failure would do that. Nothing is remembered: whoever asks gets the facts of now.

mod cluster;
mod finding;
mod groups;
mod here;
mod placement;
mod words;

use floe_metadata::State;
use floe_rpc::{FindingReport, NodeFindings};

pub(crate) use self::finding::{Finding, MetadataVotes};
pub(crate) use self::groups::Survey;
use self::words::Words;
use crate::Broker;
use crate::core::Core;

impl Finding {
    fn report(&self) -> FindingReport {
        let Words {
            what,
            advice,
            command,
        } = words::of(self);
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
    /// What this node finds wrong with itself and the cluster, worst first.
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
    /// Everything that is wrong as far as this node can tell, worst first.
    pub(crate) fn findings(&self, state: &State, survey: &Survey) -> Vec<Finding> {
        let mut findings = cluster::look(self, state);
        findings.extend(survey.findings());
        findings.extend(placement::look(self, state));
        findings.extend(here::look(self, state));
        findings.sort_by_key(Finding::severity);
        findings
    }
}

#[cfg(test)]
mod tests;
