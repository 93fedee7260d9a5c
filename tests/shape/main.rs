//! The shape of the tree: which crate may use which, what can be installed, and how files are kept.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(
    clippy::disallowed_methods,
    reason = "tests of the tree live outside the seams"
)]

mod arrows;
mod assets;
mod binaries;
mod broker;
mod links;
mod mutants;
mod one_build;
mod platform;
mod shell_blocks;
mod tidy;
