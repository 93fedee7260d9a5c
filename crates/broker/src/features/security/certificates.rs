//! Reports when the certificates and CAs that this node uses expire, as metrics and as findings.
//!
//! Invariants:
//! - Only an expired certificate of this node's own ports is an error. An expired CA may be one that nothing needs any
//!   more, and a mirror reports the failure of its connections itself.
//! - At most [`CERTIFICATES_MAX`] are reported, and they are those that expire first.

use floe_env::{CertificateExpiry, CertificateRole};
use floe_model::NodeId;
use floe_rpc::{FindingReport, Severity};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::registry::Unit;

use crate::core::Core;
use crate::report::gauges::{Scrape, family};
use crate::report::message::Message;

const DAY_MS: i64 = 86_400_000;
/// A certificate causes a finding when it has fewer days left than this.
const DAYS_LEFT_MIN: i64 = 30;
/// A node without mirrors uses far fewer.
const CERTIFICATES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabels {
    file: String,
    role: &'static str,
    subject: String,
    serial: String,
}

/// The distinct certificates of this node, in the order in which they expire.
struct Certificates {
    expiries: Vec<CertificateExpiry>,
    omitted: usize,
}

impl Certificates {
    fn of(core: &Core) -> Self {
        let mut expiries = core.config.outbound_certificates.borrow().clone();
        for state in core.env.net.certificates() {
            expiries.extend(state.expiries);
        }
        Self::earliest(expiries)
    }

    fn earliest(mut expiries: Vec<CertificateExpiry>) -> Self {
        // Ports and mirrors often share their files.
        expiries.sort();
        expiries.dedup();

        let omitted = expiries.len().saturating_sub(CERTIFICATES_MAX);
        expiries.truncate(CERTIFICATES_MAX);
        Self { expiries, omitted }
    }
}

pub(super) fn add_metrics(core: &Core, scrape: &mut Scrape<'_>) {
    let Certificates { expiries, omitted } = Certificates::of(core);
    scrape.omitted.push(("certificates", omitted));

    let series = expiries.into_iter().map(|expiry| {
        let role = match expiry.role {
            CertificateRole::Server => "server",
            CertificateRole::Client => "client",
            CertificateRole::Authority => "ca",
        };
        let labels = CertificateLabels {
            file: expiry.file,
            role,
            subject: expiry.subject,
            serial: expiry.serial,
        };
        (labels, expiry.ends_at_ms / 1000)
    });
    scrape.registry.register_with_unit(
        "tls_certificate_expiry_timestamp",
        "When a certificate that this node uses expires. Its role is server, client or ca",
        Unit::Seconds,
        family(series),
    );
}

pub(super) fn findings(core: &Core) -> Vec<FindingReport> {
    let now_ms = core.env.clock.wall_ms();
    let expiries = Certificates::of(core).expiries;

    expiries
        .iter()
        .filter_map(|expiry| check(core.config.node_id, expiry, now_ms))
        .collect()
}

fn check(node: NodeId, expiry: &CertificateExpiry, now_ms: i64) -> Option<FindingReport> {
    let days_left = expiry.ends_at_ms.saturating_sub(now_ms).div_euclid(DAY_MS);
    if days_left >= DAYS_LEFT_MIN {
        return None;
    }

    Some(match expiry.role {
        CertificateRole::Authority => ca_ends(node, expiry, days_left),
        CertificateRole::Server | CertificateRole::Client => {
            certificate_ends(node, expiry, days_left)
        }
    })
}

fn certificate_ends(node: NodeId, expiry: &CertificateExpiry, days_left: i64) -> FindingReport {
    let is_server = expiry.role == CertificateRole::Server;
    let mut what = format!(
        "node {node}'s certificate {} {}",
        expiry.file,
        expires(days_left)
    );

    let mut severity = Severity::Warning;
    if is_server && days_left < 0 {
        what += ", so clients and other nodes reject it";
        severity = Severity::Error;
    }

    let advice = "issue a new certificate with your CA and copy it to the node, which loads it without a restart";
    let mut message = Message::new(what, advice);
    if is_server {
        message = message.command("floe cert node --config FILE");
    }
    message.finding("certificate_ends", Some(node), severity)
}

fn ca_ends(node: NodeId, expiry: &CertificateExpiry, days_left: i64) -> FindingReport {
    let CertificateExpiry { file, subject, .. } = expiry;
    Message::new(
        format!("the CA '{subject}' in node {node}'s file {file} {}", expires(days_left)),
        "change to a new CA, and then remove this one from the file; remote.ca and http.schema_registry_ca need a restart",
    )
    .warning("ca_ends", Some(node))
}

fn expires(days_left: i64) -> String {
    match days_left {
        ..0 => "has expired".to_owned(),
        0 => "expires today".to_owned(),
        1 => "expires in a day".to_owned(),
        days => format!("expires in {days} days"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expiry(role: CertificateRole, days: i64) -> CertificateExpiry {
        CertificateExpiry {
            ends_at_ms: days * DAY_MS,
            file: "node.pem".to_owned(),
            role,
            subject: "CN=floe".to_owned(),
            serial: "01".to_owned(),
        }
    }

    #[test]
    fn a_certificate_is_named_a_month_before_its_end_and_an_error_behind_it() {
        let found = |days| check(NodeId(3), &expiry(CertificateRole::Server, days), 0);

        assert_eq!(found(30), None);
        assert_eq!(found(29).unwrap().severity, Severity::Warning);
        assert_eq!(found(-1).unwrap().severity, Severity::Error);
    }

    #[test]
    fn an_expired_ca_or_client_certificate_is_only_a_warning() {
        let ca = check(NodeId(3), &expiry(CertificateRole::Authority, -1), 0).unwrap();
        assert_eq!(ca.name, "ca_ends");
        assert_eq!(ca.severity, Severity::Warning);
        assert_eq!(
            ca.what,
            "the CA 'CN=floe' in node 3's file node.pem has expired"
        );

        let client = check(NodeId(3), &expiry(CertificateRole::Client, -1), 0).unwrap();
        assert_eq!(client.name, "certificate_ends");
        assert_eq!(client.severity, Severity::Warning);
        assert_eq!(client.command, None);
    }

    #[test]
    fn certificates_beyond_the_limit_are_those_that_expire_last() {
        let days = (0..300).rev().chain(0..300);
        let all = days.map(|days| expiry(CertificateRole::Authority, days));
        let reported = Certificates::earliest(all.collect());

        assert_eq!(reported.omitted, 300 - CERTIFICATES_MAX);
        assert_eq!(reported.expiries.len(), CERTIFICATES_MAX);
        assert_eq!(reported.expiries.last().unwrap().ends_at_ms, 255 * DAY_MS);
    }
}
