//! The planted bugs (mutants), each with the faults that expose it.
//!
//! A bug is a patch in `mutants/`. Patches are applied only to the copy of the sources that `scripts/jepsen
//! mutants` builds. If no seed catches a bug, the harness lacks a fault, workload or invariant, which must be
//! added. A bug in the harness itself counts as caught by any verdict other than valid.

use std::sync::LazyLock;

/// A planted bug.
#[derive(Debug)]
pub struct Mutant {
    /// That of its patch.
    pub name: &'static str,
    /// What it breaks.
    pub area: &'static str,
    /// What it does.
    pub what: &'static str,
    /// The kinds of faults that expose the bug. They make up half of the faults in its runs.
    pub faults: Vec<&'static str>,
}

impl Mutant {
    /// Reads the head of its patch.
    fn new(name: &'static str, patch: &'static str) -> Self {
        let mut lines = patch.lines();
        let (area, what) = lines
            .next()
            .and_then(|line| line.split_once(": "))
            .expect("AREA: WHAT");
        let faults = lines.next().and_then(|line| line.strip_prefix("Faults: "));
        Self {
            name,
            area,
            what,
            faults: faults.map_or_else(Vec::new, |faults| faults.split(", ").collect()),
        }
    }

    /// Whether it breaks the harness, not Floe.
    pub fn is_of_the_harness(&self) -> bool {
        self.area == "Harness"
    }
}

macro_rules! mutants {
    ($($name:literal)*) => {
        vec![$(Mutant::new($name, include_str!(concat!("../mutants/", $name, ".patch")))),*]
    };
}

/// All of them.
pub static MUTANTS: LazyLock<Vec<Mutant>> = LazyLock::new(|| {
    mutants! {
        "ack-before-sync" "vote-not-synced" "sync-skipped" "journal-dir-not-synced"
        "segment-dir-not-synced" "checkpoint-unsynced" "journal-freed-early" "sync-failure-ignored"
        "checksum-unchecked" "index-shifted" "disk-full-swallowed" "snapshot-not-durable"
        "retention-greedy" "truncation-lost" "direct-append-unsynced"
        "direct-append-unreported"
        "direct-commit-unsynced" "direct-commit-stale-reply" "direct-commit-unreported" "direct-commit-joint"
        "reference-unsynced" "marker-ignored" "referenced-trimmed" "truncated-bytes-kept"
        "unsynced-end-trusted"
        "newest-cleaned" "tombstone-early" "compacted-not-sent" "rewrite-unsynced" "gap-ends-fetch"
        "purged-uncompacted" "stale-segments-kept"
        "ack-before-quorum" "uncommitted-read" "watermark-regresses" "applied-twice"
        "suffix-cut-at-open" "epoch-not-bumped" "fence-ignored" "acked-in-transfer"
        "backoff-unbounded" "accept-loop-ends" "calls-never-time-out" "commit-withheld"
        "dedupe-forgotten" "sequence-gap-accepted" "producer-fence-missing" "producer-id-reused"
        "dedupe-lost-in-snapshot" "dedupe-window-short" "time-lookup-late" "log-end-short"
        "acks-all-weakened" "offsets-miscounted"
        "zombie-commit-accepted" "commits-lost-at-failover" "two-owners" "partition-unassigned"
        "live-offsets-dropped" "token-not-bumped" "generation-unchecked" "member-epoch-unchecked"
        "upgrade-forgets-assignment" "downgrade-hides-owners"
        "unfinished-committed" "dropped-counts-as-handled" "key-order-ignored" "revoked-before-drain"
        "failed-upload-deleted" "dropped-before-commit" "unstable-uploaded" "footer-without-aborts"
        "row-gap-accepted" "name-reused" "fold-loses-row" "sweep-takes-pending-upload"
        "sweep-takes-new-topic" "sweep-ignores-delay" "foreign-backup-ignored"
        "bucket-error-is-out-of-range" "restore-keeps-term" "unknown-loss-is-zero" "offsets-ahead-of-output"
        "raft-group-reused" "leaving-replica-dropped"
        "voters-stay-in-zone" "coordinators-stay-in-zone" "replacement-loses-spread" "new-topic-avoids-zone"
        "accept-before-commit" "failure-not-written" "shares-lost-in-snapshot" "finish-jumps-holes"
        "foreign-ack-accepted" "lock-never-ends" "locks-outlive-epoch" "waiter-not-woken"
        "finished-before-dead-letter" "stale-leader-drops" "backoff-lost-at-failover"
        "share-reads-unstable" "compacted-stays-open" "delay-ends-early" "redrive-forgotten"
        "retry-frees-key" "keys-lost-at-failover"
        "stale-get" "index-behind" "uncommitted-indexed" "cursor-ahead" "deletion-skipped"
        "stable-offset-ignores-open" "abort-index-forgotten" "participant-missed" "late-marker-counts"
        "verification-skipped" "verified-after-marker" "staged-offsets-visible" "staged-offsets-lost"
        "prepared-outcome-flipped" "epoch-kept-at-end" "old-instance-accepted"
        "leaderless-counts-as-deleted" "open-producer-expires" "begun-before-all-ended"
        "follower-ignores-lease" "follower-reads-unstable"
        "gap-miscounted" "empty-response-is-gap" "aborted-copied" "mirror-resumes-early" "source-epoch-unchecked"
        "source-outcomes-unchecked"
        "recreated-topic-followed" "source-producers-tracked" "offsets-before-records" "local-commit-overwritten"
        "promoted-with-lag" "produce-while-mirroring" "verify-blind" "trim-before-records" "queue-before-records"
        "id-reused-after-delete" "stale-check-accepted" "miss-not-confirmed" "referenced-version-deleted"
        "import-keeps-next-id"
        "scrub-idle" "repair-not-reconciled" "restore-unnoticed" "slow-disk-leads"
        "peer-frames-unchecked" "deleted-segment-unnoticed"
        "recovery-reuses-offsets" "survivor-discarded" "lost-replicas-answered"
        "recovered-twice" "retry-hides-loss"
        "nemesis-idle" "drain-skipped" "clock-not-monotone" "checker-skips" "oracle-blind"
    }
});

/// The mutant of this name.
pub fn named(name: &str) -> Option<&'static Mutant> {
    MUTANTS.iter().find(|mutant| mutant.name == name)
}
