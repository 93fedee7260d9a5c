//! Metrics of uploads and downloads.

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::Remote;
use super::findings::tiered_leader_partitions;
use super::plan::pending_bytes;

pub(super) fn add(remote: &Remote, to: &mut Registry) {
    add_counters(remote, to);
    add_gauges(remote, to);
}

fn add_counters(remote: &Remote, to: &mut Registry) {
    let core = &remote.core;
    let uploads = &remote.uploads;

    let counters = [
        (
            "remote_uploaded_bytes",
            "Bytes that were uploaded to the bucket",
            &uploads.uploaded_bytes,
        ),
        (
            "remote_downloaded_bytes",
            "Bytes that were downloaded from the bucket",
            &core.remote.downloaded_bytes,
        ),
        (
            "remote_failed_uploads",
            "Uploads that the bucket has refused or not answered",
            &uploads.failed_uploads,
        ),
        (
            "remote_failed_downloads",
            "Downloads that failed or returned wrong bytes",
            &core.remote.failed_downloads,
        ),
    ];
    for (name, help, counter) in counters {
        to.register(name, help, counter.clone());
    }
}

fn add_gauges(remote: &Remote, to: &mut Registry) {
    let core = &remote.core;
    let memory_bytes = remote.uploads.memory.bytes_in_use() + core.remote.memory.bytes_in_use();

    let mut total_pending_bytes = 0;
    let mut total_stored_bytes = 0;
    for partition in tiered_leader_partitions(core, &core.metadata.state()) {
        total_pending_bytes += pending_bytes(&partition);
        if let Some(manifest) = partition.manifest() {
            total_stored_bytes += manifest.rows().map(|row| row.size_bytes()).sum::<u64>();
        }
    }

    let gauges = [
        (
            "remote_pending_bytes",
            "Bytes of the tiered partitions that this node leads that are not in the bucket yet",
            total_pending_bytes,
        ),
        (
            "remote_stored_bytes",
            "Bytes of the tiered partitions that this node leads that are in the bucket",
            total_stored_bytes,
        ),
        (
            "remote_memory_bytes",
            "Memory that uploads and downloaded blocks take",
            memory_bytes as u64,
        ),
    ];
    for (name, help, value) in gauges {
        to.register(name, help, ConstGauge::new(value));
    }
}
