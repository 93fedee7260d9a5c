//! Checks the `--set` options of `floe dev`.
//!
//! Invariant: the printed addresses and `--dir` stay true, because no option replaces what differs between the nodes.

use floe_process::failure::CommandError;

pub(super) fn check(pairs: &[String]) -> Result<(), CommandError> {
    for (key, _) in pairs.iter().filter_map(|pair| pair.split_once('=')) {
        let alternative = match key {
            "node.id" | "cluster.seeds" | "cluster.bootstrap" => "--nodes",
            "listeners.client" | "listeners.kafka" | "listeners.http" | "listeners.peer" => {
                "--base-port or --all-interfaces"
            }
            "listeners.schemas" => "--schemas-port",
            "storage.data_dir" => "--dir",
            "chaos" => "floe serve",
            "log.level" => "--log",
            _ => continue,
        };
        return Err(
            CommandError::usage(format!("floe dev chooses {key} itself"))
                .next(format!("use {alternative} instead")),
        );
    }

    Ok(())
}
