//! Reads the counters of a node's process before they are lost with it.

use super::Server;

impl Server {
    /// Adds how the process has written its entries to the effects of the run, and reports the replicas that missed a
    /// report. Call this when the process or the run ends.
    pub fn count_writes(&self) {
        let Some(broker) = self.broker() else {
            return;
        };

        let raft = broker.raft_metrics();
        let effects = [
            ("bytes-written-once", broker.bytes_written_once()),
            ("write-switches", broker.write_switches()),
            (
                "proposed-entries",
                raft.direct_entries + raft.queued_entries,
            ),
            ("direct-entries", raft.direct_entries),
        ];
        for (effect, count) in effects {
            self.signals.count_effect(effect, count);
        }

        // The broker reopens such a replica, so no other check would notice.
        if raft.missed_reports > 0 {
            self.book.trouble(format!(
                "{} stopped {} replicas because openraft did not know their direct appends or commits",
                self.name(),
                raft.missed_reports
            ));
        }
    }
}
