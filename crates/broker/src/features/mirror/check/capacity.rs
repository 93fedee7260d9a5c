//! Estimates the disk space that a copy needs, and finds the quota that limits its speed.

use floe_access::{Access, AccessEdit, QuotaKey, UserName};
use floe_kafka_client::{CLIENT_ID, Endpoint, Layout, Login, SourceQuota};
use floe_metadata::State;
use floe_rpc::SourceReport;

use super::sample::Sample;
use crate::core::Core;
use crate::features::mirror::link::Link;
use crate::features::mirror::plan::{Candidate, listed, problem};

pub(super) async fn measure_topics(
    link: &Link,
    layout: &Layout,
    candidates: &[Candidate],
    sample: &Sample,
    report: &mut SourceReport,
) {
    let sizes = match link.source.sizes(layout).await {
        Ok(sizes) => sizes,
        Err(error) => {
            let text = format!("the size of the topics is unknown: {error}");
            report.problems.push(problem("disk", false, text));
            return;
        }
    };

    let mut total_bytes = 0_u64;
    let mut tiered = Vec::new();
    for candidate in candidates {
        let mut size_bytes = sizes.get(candidate.name.as_str()).copied().unwrap_or(0);
        if candidate.settings.is_tiered {
            size_bytes = size_bytes.max(sample.estimated_bytes(&candidate.name));
            tiered.push(format!("'{}'", candidate.name));
        }
        total_bytes = total_bytes.saturating_add(size_bytes);
    }
    report.size_bytes = Some(total_bytes);

    if !tiered.is_empty() {
        let text = format!(
            "the size of {} is estimated from the sampled records, because the source does not report its tiered storage",
            listed(tiered)
        );
        report.problems.push(problem("unchecked", false, text));
    }
}

pub(super) fn compare_with_disks(core: &Core, state: &State, report: &mut SourceReport) {
    report.free_bytes = core.disk_use().free_bytes;
    for (node, peer) in core.cluster.peer_facts.all() {
        if node != core.config.node_id && state.node(node).is_some() {
            report.free_bytes += peer.facts.disk_free_bytes;
        }
    }

    let replicas = state.nodes().count().min(3) as u64;
    report.needed_bytes = report.size_bytes.map(|size| size.saturating_mul(replicas));

    if let Some(needed_bytes) = report.needed_bytes
        && needed_bytes > report.free_bytes
    {
        let text = format!(
            "without tiered storage and a short local retention, the replicas need {} MiB, and the disks have {} MiB free",
            needed_bytes >> 20,
            report.free_bytes >> 20
        );
        let is_blocking = !core.config.remote.tiers_new_topics;
        report.problems.push(problem("disk", is_blocking, text));
    }
}

/// A sample cannot show a quota, because Kafka allows a burst of about ten seconds.
pub(super) async fn apply_quota(
    link: &Link,
    layout: &Layout,
    endpoint: &Endpoint,
    report: &mut SourceReport,
) {
    // The comparison of quotas says so if they cannot be read.
    let quotas = link.source.quotas(layout).await.unwrap_or_default();
    let edits = quotas.into_iter().filter_map(|quota| match quota {
        SourceQuota::Valid(entity, key, rate) => Some(AccessEdit::SetQuota {
            entity,
            key,
            rate: Some(rate),
        }),
        SourceQuota::Unsupported(_) => None,
    });
    // With the source's quotas in an `Access`, Floe's own lookup finds the one that applies.
    let at_source = Access::default()
        .edited(Vec::from_iter(edits), [0; 32])
        .unwrap_or_default();

    let user = match &endpoint.login {
        Some(Login::Scram { user, .. } | Login::Plain { user, .. }) => user.as_str(),
        Some(_) | None => UserName::ANONYMOUS,
    };
    let Some(quota) = at_source.client_quota(QuotaKey::ConsumerByteRate, user, CLIENT_ID) else {
        return;
    };

    let bytes_per_s = quota.rate.get() as u64;
    let text = format!(
        "a quota limits the mirror to {bytes_per_s} bytes per second from each of the source's brokers"
    );
    report.problems.push(problem("source", false, text));

    let limit = bytes_per_s.saturating_mul(report.brokers.into());
    report.read_bytes_per_s = Some(report.read_bytes_per_s.unwrap_or(limit).min(limit));
}
