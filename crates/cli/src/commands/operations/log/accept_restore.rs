//! `floe log accept-restore`: lets the outdated replicas of a restored data directory vote again.

use std::path::PathBuf;

use clap::Args;
use floe_journal::repair::open_stopped;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde_json::json;

use super::{announce, explain};
use crate::arguments::OutputArgs;
use crate::file_owner::offline_env;

/// Arguments of `floe log accept-restore`.
#[derive(Args, Debug)]
pub(crate) struct AcceptRestoreArgs {
    /// Data directory of the stopped node
    dir: PathBuf,
    /// Confirm that records acknowledged after the snapshot or backup can be lost
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe log accept-restore`.
pub(super) async fn accept_restore(args: AcceptRestoreArgs) -> Result<(), CommandError> {
    if !args.accept_loss {
        let dir = args.dir.display();
        return Err(CommandError::usage("outdated replicas that vote can erase acknowledged records")
            .at("this is not needed if the other replicas can form a majority: the node then rebuilds itself")
            .next(format!("to accept the loss:  floe log accept-restore {dir} --accept-loss")));
    }
    let opened = open_stopped(&args.dir, &offline_env(&args.dir)?).await;
    let journal = opened.map_err(|error| explain(&error, &args.dir))?;
    announce(&journal.identity(), "let outdated replicas vote");

    let accepted = floe_broker::accept_restore(&journal).await;
    let accepted = accepted.and(journal.shutdown().await.map_err(std::io::Error::other));
    accepted.map_err(|error| CommandError::failed(error.to_string()))?;
    say("the replicas in this directory may vote again");
    say(
        "if other nodes are running, restart them before you start this one; otherwise they report its missing entries as damage",
    );
    say("restart all producers, because they cache schema ids that may be lost");
    args.output.json_only(&json!({ "accepted": true }))
}
