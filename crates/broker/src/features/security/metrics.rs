//! Metrics about the keys and revocation lists that clients are authenticated against.
//!
//! A node keeps its previous keys and lists if it cannot load new ones, so clients notice nothing until much later.

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::core::Core;

pub(crate) fn add(core: &Core, to: &mut Registry) {
    let (tokens, lists) = (
        core.config.tokens.as_ref(),
        core.env.net.revocation_health(),
    );
    to.register("oauth_jwks_reload_failed", "1 if the last attempt to load the identity provider's keys failed or found no usable key, otherwise 0", ConstGauge::new(i64::from(tokens.is_some_and(|verifier| verifier.has_reload_failed()))));
    to.register("tls_crl_outdated", "1 if a certificate revocation list that is in force is past its next update time, otherwise 0", ConstGauge::new(i64::from(lists.is_outdated)));
    to.register("tls_crl_reload_failed", "1 if the file tls.crl cannot be used, so that an earlier version of it is in force, otherwise 0", ConstGauge::new(i64::from(lists.has_reload_failed)));
}
