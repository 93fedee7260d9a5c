//! Metrics of the scrub, and of the healing of damaged files.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::report::gauges::seconds;

pub(crate) fn add(core: &Core, to: &mut Registry) {
    let journal = core.journal.metrics();
    let counters = [
        (
            "storage_scrub_bytes",
            "Bytes that the scrub has verified",
            journal.scrubbed_bytes,
        ),
        (
            "storage_scrub_rounds",
            "Rounds in which the scrub has verified every file",
            journal.scrub_rounds,
        ),
        (
            "storage_healed_files",
            "Damaged files that were healed. A growing number indicates a failing disk",
            journal.healed_files,
        ),
    ];
    for (name, help, count) in counters {
        to.register(name, help, ConstCounter::new(count));
    }

    to.register_with_unit(
        "storage_scrub_age",
        "Time within which the scrub has verified every file. It should stay below `storage.scrub_period`",
        Unit::Seconds,
        seconds(core.journal.scrub_age().unwrap_or_default()),
    );

    let unreadable = core.journal.unreadable_files().into_iter();
    to.register(
        "storage_unreadable_files",
        "Damaged files that could not be healed from another replica",
        ConstGauge::new(unreadable.map(|(_, count)| count as u64).sum::<u64>()),
    );
}
