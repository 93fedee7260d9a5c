//! Keeps the number of nodes in a directory of `floe dev` fixed.
//!
//! Fewer nodes would lack a majority, and additional nodes could form a second cluster. The node folders do not tell
//! the number, because a failed start creates only some of them.
//!
//! Invariant: the number is recorded before any node folder exists. Without a record, a directory holds three nodes.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use floe_process::failure::CommandError;

use super::node_dir;

const FILE: &str = "node-count";
const NODES_DEFAULT: u16 = 3;

/// Refuses a directory that holds a cluster of another size, or records the size of a new cluster.
pub(super) fn check_or_record(dir: &Path, nodes: u16) -> Result<(), CommandError> {
    let file = dir.join(FILE);
    let failed = |error| CommandError::failed(format!("cannot use {}: {error}", file.display()));
    if !(1..=NODES_DEFAULT).any(|id| node_dir(dir, id.into()).exists()) {
        if nodes != NODES_DEFAULT || file.exists() {
            fs::create_dir_all(dir).map_err(failed)?;
            fs::write(&file, format!("{nodes}\n")).map_err(failed)?;
        }
        return Ok(());
    }
    let held = recorded(&file).map_err(failed)?;
    if held == nodes {
        return Ok(());
    }
    let relation = if held > nodes { "larger" } else { "smaller" };
    let what = format!(
        "{} holds a cluster that is {relation} than --nodes {nodes}",
        dir.display()
    );
    Err(CommandError::usage(what).next(format!("pass --nodes {held}, or use another directory")))
}

fn recorded(file: &Path) -> io::Result<u16> {
    match fs::read_to_string(file) {
        Ok(text) => text.trim().parse().map_err(io::Error::other),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(NODES_DEFAULT),
        Err(error) => Err(error),
    }
}
