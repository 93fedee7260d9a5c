//! Lists every kind of replicated state, with what each way of recovering does with it (ADR 97).
//!
//! Invariants:
//! - A kind cannot be declared without all three answers.
//! - A field of a state machine does not compile until [`replicated_fields!`](crate::replicated_fields) gives it a kind.

/// A kind of replicated state, as a row of the manual's table.
#[derive(Clone, Copy, Debug)]
pub struct Fates {
    /// The state.
    pub what: &'static str,
    /// What a backup and its restore do with it.
    pub backup: &'static str,
    /// What `floe log survive` does with it.
    pub survive: &'static str,
    /// What a mirror does with the source's.
    pub mirror: &'static str,
}

macro_rules! kinds {
    ($($kind:ident = $what:literal { backup: $backup:literal, survive: $survive:literal, mirror: $mirror:literal, })*) => {
        /// A kind of replicated state.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $(#[doc = $what] $kind,)*
        }

        /// The fates of all kinds.
        pub const FATES: &[Fates] = &[
            $(Fates { what: $what, backup: $backup, survive: $survive, mirror: $mirror },)*
        ];
    };
}

kinds! {
    Records = "Records" {
        backup: "Keeps those of covered topics",
        survive: "Keeps those on the disk",
        mirror: "Copies the committed ones, with their offsets",
    }
    LogStarts = "Log start offsets" {
        backup: "Keeps them, a client's trim only with the output before it",
        survive: "Keeps them",
        mirror: "Copies them after the records",
    }
    Topics = "Topics and their settings" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Copies the selected ones, without the settings for replication and tiering",
    }
    TopicDefaults = "Cluster-wide topic defaults" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Copies their values into each topic",
    }
    GroupOffsets = "Committed offsets" {
        backup: "Keeps them, never ahead of the output",
        survive: "Keeps them, lowered to the log's end",
        mirror: "Copies them after the records",
    }
    GroupMembers = "Group members, generations and fencing tokens" {
        backup: "Removes the members, and skips numbers",
        survive: "Removes the members, and skips numbers",
        mirror: "Does not copy them",
    }
    GroupTimeouts = "The timeouts of consumer groups" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them",
    }
    Queues = "Queues and their settings" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Copies those of mirrored topics",
    }
    QueueProgress = "Finished records and delivery counts of queues" {
        backup: "Keeps the first unfinished offsets, never ahead of the output",
        survive: "Keeps them",
        mirror: "Copies the first unfinished offsets after the records",
    }
    Schemas = "Schemas and subjects" {
        backup: "Keeps them, and skips ids",
        survive: "Keeps them, and skips ids",
        mirror: "Copies them if the source's file names its registry, and skips ids",
    }
    Producers = "Producer ids and sequence numbers" {
        backup: "Forgets most sequence numbers, and skips ids",
        survive: "Keeps them, and skips ids",
        mirror: "Does not copy them",
    }
    Transactions = "Transactions and their staged offsets" {
        backup: "Keeps the outcomes, and loses the transactional ids",
        survive: "Keeps the outcomes, and aborts the rest",
        mirror: "Copies only what they have committed",
    }
    Users = "Users and passwords" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them; `floe mirror check` lists them",
    }
    Acls = "ACLs" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Compares them; `floe mirror acls --apply` copies and revokes them",
    }
    Quotas = "Quotas" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them; `floe mirror check` lists them",
    }
    Enforcement = "Whether ACLs are enforced" {
        backup: "Keeps it",
        survive: "Keeps it",
        mirror: "Does not copy it",
    }
    TokenKeys = "The identity provider's keys" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them",
    }
    Mirrors = "Mirrors and what they have copied" {
        backup: "Keeps them; lost records are copied again",
        survive: "Keeps them; lost records are copied again",
        mirror: "Does not copy them",
    }
    Nodes = "The cluster's id, nodes and replica assignments" {
        backup: "Starts a new cluster on one node",
        survive: "Makes one node the only voter",
        mirror: "Does not copy them",
    }
    Operations = "The feature level, drains and throttles" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them",
    }
    LeaderEpochs = "Leader epochs" {
        backup: "Continues with higher ones",
        survive: "Continues with higher ones",
        mirror: "Uses its own",
    }
    Compaction = "The progress of compaction" {
        backup: "Keeps it",
        survive: "Keeps it",
        mirror: "Compacts by itself",
    }
    Bucket = "The lists of objects and backups in the bucket" {
        backup: "Keeps them",
        survive: "Keeps them",
        mirror: "Does not copy them; tiered records are fetched",
    }
    TopicRestores = "Running restores and deletions of topics" {
        backup: "Cancels them",
        survive: "Cancels them",
        mirror: "Does not copy them",
    }
    Recoveries = "Running recoveries of partitions and coordinators" {
        backup: "Cancels them",
        survive: "Cancels them",
        mirror: "Does not copy them",
    }
    Alignment = "The last alignment of a partition's replicas after a loss" {
        backup: "Aligns them again",
        survive: "Aligns them again",
        mirror: "Does not copy it",
    }
    Outcomes = "Outcomes of recent requests, for retries" {
        backup: "Forgets them",
        survive: "Keeps them",
        mirror: "Does not copy them",
    }
}

/// Gives each field of a state machine its [`Kind`]. The fields after `derived` follow from the others, or are local.
///
/// ```
/// struct State { topics: u8, index: u8 }
/// floe_model::replicated_fields!(State { topics: Topics, } derived { index });
/// ```
///
/// A field that is left out is an error, which the compiler reports as a pattern that lacks fields or requires `..`:
///
/// ```compile_fail
/// struct State { topics: u8, index: u8, bookmarks: u8 }
/// floe_model::replicated_fields!(State { topics: Topics, } derived { index });
/// ```
#[macro_export]
macro_rules! replicated_fields {
    ($state:ident { $($field:ident: $($kind:ident)|+,)* } $(derived { $($derived:ident),* })?) => {
        const _: &[$crate::replicated::Kind] = &[$($($crate::replicated::Kind::$kind,)+)*];
        const _: fn(&$state) = |state| {
            // Every field needs a kind, which says what a backup, `survive` and a mirror do with it.
            let $state { $($field: _,)* $($($derived: _,)*)? } = state;
        };
    };
}
