//! Gives a node without TLS a certificate to report.

use floe_broker::Broker;
use floe_env::{CertificateExpiry, CertificateRole};

/// Makes the node report the CA `CN=old` in `ca.pem`, which expired 1,000 seconds after the Unix epoch.
pub fn trust_expired_ca(broker: &Broker) {
    let expired = CertificateExpiry {
        ends_at_ms: 1_000_000,
        file: "ca.pem".to_owned(),
        role: CertificateRole::Authority,
        subject: "CN=old".to_owned(),
        serial: "01".to_owned(),
    };
    broker
        .config()
        .outbound_certificates
        .send_replace(vec![expired]);
}
