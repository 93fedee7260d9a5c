//! Signals to other processes, by the `kill` within every shell: a fresh machine may lack the program.

use crate::launcher;

/// Sends a signal by its name (`INT`) to processes, given by their ids with spaces between, or to
/// whole groups of processes, with a `-` before the id.
pub(crate) fn send(name: &str, targets: &str) {
    let kill = "kill -s \"$0\" -- $1";
    let sent = launcher::command("sh")
        .args(["-c", kill, name, targets])
        .status();
    assert!(sent.unwrap().success(), "no {name} to {targets}");
}
