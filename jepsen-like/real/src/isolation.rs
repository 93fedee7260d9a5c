//! Runs each round in its own network, mount and process namespaces.
//!
//! Invariants:
//! - When the first process of the namespaces exits for any reason, the kernel removes all other processes, the
//!   network, the mounts and their loop devices.
//! - A round ends when its parent exits, because its stdin is closed then.

use rustix::process::geteuid;

/// The directory for a round's files: a tmpfs that only the round's namespace can see.
pub(crate) const HOME: &str = "/run";

/// The `unshare` command line. Without privileges it creates a user namespace, which allows virtual networks
/// but no loop mounts.
pub(crate) fn words() -> Vec<&'static str> {
    let mut words = vec!["unshare"];
    if !is_root() {
        words.extend(["--user", "--map-root-user"]);
    }
    words.extend([
        "--net",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "--",
    ]);
    words
}

pub(crate) fn is_root() -> bool {
    geteuid().is_root()
}
