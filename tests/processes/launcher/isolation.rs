//! Keeps the developer's environment away from the processes of a test. The tests in `crates/cli/tests` share this file.
//!
//! Invariants:
//! - A process inherits only the listed variables, so no server, credential, setting or proxy reaches it.
//! - It has neither `HOME` nor `XDG_CONFIG_HOME`, so it finds no profile.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

/// `FLOE_PLATFORM` selects the platform under test, on which the test and its processes must agree.
const INHERITED: [&str; 6] = [
    "FLOE_PLATFORM",
    "LD_LIBRARY_PATH",
    "LLVM_PROFILE_FILE",
    "PATH",
    "RUST_BACKTRACE",
    "TMPDIR",
];

/// A command with a clean environment, which does not read the terminal.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("TZ", "UTC").stdin(Stdio::null());

    for name in INHERITED {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }

    command
}
