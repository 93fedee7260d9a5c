//! The metrics of denied operations, the access mode, token keys and revocation lists.

use floe_access::{Operation, Phase};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::Security;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabel {
    operation: &'static str,
}

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    denied: Family<OperationLabel, Counter>,
    denied_if_closed: Family<OperationLabel, Counter>,
}

impl Counters {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "access_denied",
            "Operations that were denied by ACLs",
            self.denied.clone(),
        );
        to.register(
            "access_denied_if_closed",
            "Operations that would have been denied if ACLs were enforced",
            self.denied_if_closed.clone(),
        );
    }

    /// Counts an operation that the ACLs do not allow. `is_refused` is false while ACLs are not enforced yet.
    pub(crate) fn not_allowed(&self, operation: Operation, is_refused: bool) {
        let family = match is_refused {
            true => &self.denied,
            false => &self.denied_if_closed,
        };
        let operation = operation.name();
        family.get_or_create(&OperationLabel { operation }).inc();
    }
}

pub(crate) fn add(security: &Security, to: &mut Registry) {
    let core = &security.core;
    security.metrics.register(to);
    to.register(
        "access_open",
        "1 if the cluster accepts anonymous clients, 0 if it requires authentication and enforces ACLs",
        ConstGauge::new(i64::from(core.metadata.state().access().phase() != Phase::Closed)),
    );
    let (tokens, lists) = (
        core.config.tokens.as_ref(),
        core.env.net.revocation_health(),
    );
    to.register("oauth_jwks_reload_failed", "1 if the last attempt to load the identity provider's keys failed or found no usable key, otherwise 0", ConstGauge::new(i64::from(tokens.is_some_and(|verifier| verifier.has_reload_failed()))));
    to.register("tls_crl_outdated", "1 if a certificate revocation list that is in force is past its next update time, otherwise 0", ConstGauge::new(i64::from(lists.is_outdated)));
    to.register("tls_crl_reload_failed", "1 if the file tls.crl cannot be used, so that an earlier version of it is in force, otherwise 0", ConstGauge::new(i64::from(lists.has_reload_failed)));
}
