//! Authentication, ACL checks, quotas and the audit log, for the listeners of all protocols.

pub(crate) mod access_log;
pub(crate) mod audit;
mod audit_log;
pub(crate) mod authentication;
pub(crate) mod authorization;
mod budgets;
mod certificates;
pub(crate) mod changes;
mod enforcement;
mod findings;
mod logins;
mod metrics;
mod quota_meters;
mod quotas;
pub(crate) mod sessions;
mod token_keys;
mod tokens;

use std::sync::Arc;

use floe_metadata::State;
use floe_rpc::NodeFacts;
use parking_lot::Mutex;

use self::access_log::AccessLog;
use self::audit_log::AuditLog;
use self::findings::IneffectiveAcls;
use self::logins::Logins;
use self::metrics::Counters;
use self::quota_meters::QuotaMeters;
use self::token_keys::TokenState;
use crate::core::{Core, Feature};
use crate::report::budget::BudgetUsage;
use crate::report::findings::Findings;
use crate::report::gauges::Scrape;

/// The state of authentication, authorization, quotas and auditing.
pub(crate) struct Security {
    core: Arc<Core>,
    access_log: AccessLog,
    audit_log: AuditLog,
    quota_meters: QuotaMeters,
    tokens: TokenState,
    /// The result of the last search for ACLs that can never match.
    ineffective_acls: Mutex<IneffectiveAcls>,
    pub(crate) logins: Logins,
    metrics: Counters,
}

impl Security {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            access_log: AccessLog::default(),
            audit_log: AuditLog::default(),
            quota_meters: QuotaMeters::default(),
            tokens: TokenState::default(),
            ineffective_acls: Mutex::default(),
            logins: Logins::default(),
            metrics: Counters::default(),
        })
    }
}

impl Feature for Security {
    fn start(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(enforcement::run(Arc::clone(&self)));
        core.spawn_until_stop(token_keys::run(Arc::clone(&self)));
        core.spawn_until_stop(audit::run(Arc::clone(&self)));
    }

    fn facts(&self, facts: &mut NodeFacts) {
        facts.peer_guard = self.peer_guard();
        facts.console_record = self.logins.console.get().map(|(_, record)| record.clone());
        facts.tokens = Some(self.token_facts());
        let access = self.access();
        if access.phase() == floe_access::Phase::Closed {
            facts.enforced_access_version = access.version();
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
        certificates::add_metrics(&self.core, scrape);
    }

    fn budgets(&self, state: &State) -> Vec<BudgetUsage> {
        budgets::all(&self.core, state)
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        findings::check(self, state, found);
    }
}
