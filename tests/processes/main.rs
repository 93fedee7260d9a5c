//! Black-box tests: real `floe` processes, used and broken.
//!
//! `cargo test` leaves them out unless asked for by `--test processes`, since they need the binary
//! and minutes; `scripts/test` gives them both. They run the binary named by `FLOE_BIN`, else
//! `target/release/floe`, through `scripts/cluster`, as a user would; they share no code with the
//! broker.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(
    clippy::print_stderr,
    reason = "a failed test shows what its nodes logged"
)]
#![allow(
    clippy::disallowed_methods,
    reason = "tests of real processes live outside the seams"
)]

mod administration;
mod apply;
mod bad_input;
mod bad_start;
mod bench;
mod cancellation;
mod chaos;
mod chaos_ends;
mod closed_node;
mod closing;
mod cluster;
mod cluster_script;
mod command_line;
mod debugging;
mod deleted_files;
mod demo;
mod dev;
mod emergencies;
mod everyday;
mod failback;
mod founders;
mod groups;
mod habits;
mod host;
mod init;
mod launcher;
mod ledger;
mod listeners;
mod lost_disks;
mod lost_journal;
mod manual;
mod minority;
mod misread_input;
mod mount;
mod moves;
mod no_loss;
mod nodes;
mod ports;
mod process;
mod production;
mod profiles;
mod protection;
mod queue_changes;
mod queues;
mod redrive;
mod replaced_offsets;
mod reports;
mod rust_client;
mod rust_fixture;
mod searches;
mod second_cluster;
mod signal;
mod slow_disks;
mod slow_readers;
mod tables;
mod threads;
mod tiered;
mod tls;
mod topic_defaults;
mod transactions;
mod undo;
mod upgrade;
mod views;
mod workers;
mod zombies;
