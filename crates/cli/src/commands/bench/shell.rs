//! Runs the shell command of `--exec` during a benchmark.

use std::os::fd::AsFd as _;
use std::process::Stdio;

use floe_process::failure::CommandError;
use tokio::process::Command;

/// Runs `command` until it exits. Its output goes to stderr, because stdout is reserved for the result.
pub(super) async fn run(command: &str) -> Result<(), CommandError> {
    let cannot = |error| CommandError::failed(format!("cannot run '{command}': {error}"));
    let stderr = std::io::stderr().as_fd().try_clone_to_owned();
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null());
    shell.stdout(stderr.map_err(cannot)?);
    let status = shell.status().await.map_err(cannot)?;
    if status.success() {
        return Ok(());
    }
    let what = format!("'{command}' ended with {status}");
    Err(CommandError::failed(what).next(format!("run it separately to see why:  {command}")))
}
