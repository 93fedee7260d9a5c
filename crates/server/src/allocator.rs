//! Makes the allocator of a node with little memory return freed pages sooner (ADR 58).
//!
//! mimalloc keeps freed pages for a second, which under full load is more memory than a small container can spare. Without
//! unsafe code, that delay can be set only in the environment with which the process starts, so the node executes itself again.
//!
//! Invariants:
//! - This happens at most once, before the node has opened its directory or a port. The process id stays the same.
//! - A node with ample memory, or whose operator has set the variable, is left alone.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, io};

use floe_broker::MemoryBound;

const PURGE_DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
const PURGE_DELAY_MS: &str = "0";
/// From this bound on, the kept pages fit, and they save page faults.
const AMPLE_BYTES: u64 = 512 << 20;

#[derive(Debug, thiserror::Error)]
#[error(
    "under load, this node may exceed limits.memory unless you set {PURGE_DELAY_VARIABLE}={PURGE_DELAY_MS} in its environment; it cannot do so itself: {0}"
)]
pub(crate) struct UntunedAllocator(#[from] io::Error);

/// Returns only if the allocator needs no change, or cannot be changed.
pub(crate) fn fit_to(
    bound: MemoryBound,
    config_file: Option<&Path>,
) -> Result<(), UntunedAllocator> {
    let is_ample = bound.total_bytes().is_none_or(|bytes| bytes >= AMPLE_BYTES);
    if is_ample || env::var_os(PURGE_DELAY_VARIABLE).is_some() {
        return Ok(());
    }

    if config_file.is_some_and(|path| !path.is_file()) {
        return Err(io::Error::other("the configuration comes from a pipe").into());
    }

    // Executing /proc/self/exe directly would rename the process to "exe".
    let mut command = Command::new(env::current_exe()?);
    let mut arguments = env::args_os();
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }

    command
        .args(arguments)
        .env(PURGE_DELAY_VARIABLE, PURGE_DELAY_MS);
    Err(command.exec().into())
}
