//! Metrics of uploads and downloads.

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::Remote;
use super::findings::led_uploading;
use super::plan::pending_bytes;

pub(super) fn add(remote: &Remote, to: &mut Registry) {
    let (core, uploads) = (&remote.core, &remote.uploads);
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
    let led = led_uploading(core, &core.metadata.state());
    let manifests = led.iter().filter_map(|partition| partition.manifest());
    let gauges = [
        (
            "remote_pending_bytes",
            "Bytes of the tiered partitions that this node leads that are not in the bucket yet",
            led.iter()
                .map(|partition| pending_bytes(partition))
                .sum::<u64>(),
        ),
        (
            "remote_stored_bytes",
            "Bytes of the tiered partitions that this node leads that are in the bucket",
            manifests
                .map(|manifest| manifest.rows().map(|row| row.size_bytes()).sum::<u64>())
                .sum(),
        ),
        (
            "remote_memory_bytes",
            "Memory that uploads and downloaded blocks take",
            (uploads.memory.bytes_in_use() + core.remote.memory.bytes_in_use()) as u64,
        ),
    ];
    for (name, help, value) in gauges {
        to.register(name, help, ConstGauge::new(value));
    }
}
