//! Creates the command for every process of these tests, so that none can act on a developer's real cluster.
//!
//! Invariants:
//! - A node has four worker threads on any machine, unless its release lacks the setting.
//! - A node has generous Raft timeouts, unless its test is about failover.

mod isolation;
mod tests;

use std::path::Path;
use std::process::Command;

pub(crate) use self::isolation::command;
use crate::cluster::binary;
use crate::process::stdout;

/// How soon nodes give up on an unresponsive peer. A killed peer is noticed at once, because its port is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeouts {
    /// A busy machine causes no election.
    Generous,
    /// The defaults of `floe serve`.
    Production,
}

/// The binary under test.
pub(crate) fn floe() -> Command {
    floe_of(&binary())
}

/// The binary of any release.
pub(crate) fn floe_of(build: &Path) -> Command {
    with_node_settings(command(build), build)
}

/// The binary under test, executed by a program such as `timeout` or `env`.
pub(crate) fn floe_under(program: &str, argument: &str) -> Command {
    let mut wrapper = command(program);
    wrapper.arg(argument).arg(binary());
    with_node_settings(wrapper, &binary())
}

/// The keys and values that every test node of `build` has.
pub(crate) fn node_settings(build: &Path, timeouts: Timeouts) -> Vec<(&'static str, &'static str)> {
    let mut settings = Vec::new();
    if build == binary() || has_setting(build, "node.threads") {
        settings.push(("node.threads", "4"));
    }

    if timeouts == Timeouts::Generous {
        settings.push(("raft.suspect_after", "5s"));
        settings.push(("raft.fence_after", "6s"));
    }

    settings
}

/// Passes the settings as variables, which client commands ignore and `--set` overrides.
fn with_node_settings(mut program: Command, build: &Path) -> Command {
    for (key, value) in node_settings(build, Timeouts::Generous) {
        let name = key.replace('.', "__").to_uppercase();
        program.env(format!("FLOE_{name}"), value);
    }

    program
}

fn has_setting(build: &Path, key: &str) -> bool {
    let shown = command(build).args(["config", "show"]).output().unwrap();
    assert!(shown.status.success(), "{shown:?}");
    stdout(&shown).contains(key)
}
