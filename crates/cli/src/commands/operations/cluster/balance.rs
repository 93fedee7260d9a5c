//! `floe cluster balance`: evens out replicas, leaders and traffic over racks, disks and nodes.

use clap::Args;
use floe_client::MoveOrder;
use floe_process::failure::CommandError;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::commands::operations::moves::{self, Reassignment};
use crate::connect::connection::Connection;

/// Arguments of `floe cluster balance`.
#[derive(Args, Debug)]
pub(crate) struct BalanceArgs {
    /// Cancel balancing; replica moves that have already started are completed
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Show the planned replica moves and their reasons, without starting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe cluster balance`.
pub(super) async fn balance(args: BalanceArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let what = |is_on| MoveOrder::Balance { is_on };
    if args.cancel {
        let done = "balancing is cancelled; no further replicas will be moved";
        return moves::cancel(&connection, what(false), &args.output, done).await;
    }
    let order = Reassignment {
        what: what(true),
        aim: "balance the cluster".to_owned(),
        done: "replicas and leaders are balanced".to_owned(),
        cancel: format!("floe cluster balance --cancel{}", connection.here()),
    };
    if !args.dry_run {
        return moves::carry_out(&connection, &order, &args.connect, &args.output).await;
    }

    moves::balance::warn_of_gaps(&connection).await?;
    Box::pin(moves::reasons::show(&connection, &order, &args.output)).await
}
