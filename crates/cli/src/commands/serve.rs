//! `floe serve`: runs a node until a signal or until the node itself can serve no more.
//!
//! Where faults are allowed this process only watches over the node, which is its child.

use clap::Args;
use floe_env::{Faults, Supervisor, end_with_parent};

use crate::process::{Signals, real_env};
use crate::server::config::tls::node_tls;
use crate::server::config::{SettingArgs, keys, load, node::node_config};
use crate::server::node::{Edges, RunningNode};
use crate::server::refusal::{self, Home};
use crate::server::{logging, supervisor};
use crate::ui::failure::CommandError;
use crate::ui::stderr::say;

/// Arguments of `floe serve`.
#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    settings: SettingArgs,
    /// Check the configuration and exit
    #[arg(long)]
    check: bool,
    /// Process id of the supervisor that started this node
    #[arg(long, hide = true, value_name = "PID")]
    supervised_by: Option<u32>,
    /// Process id of the parent, with which this node is to end
    #[arg(long, hide = true, value_name = "PID")]
    ends_with: Option<u32>,
}

/// Threads for the tasks of a node. One processor is left to the threads that write to disk: a
/// worker too many is woken for every few tasks, finds nothing, and costs a tenth of the speed.
pub(crate) fn worker_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    processors.saturating_sub(1).max(1)
}

/// Runs `floe serve`.
pub(crate) async fn run(args: ServeArgs) -> Result<(), CommandError> {
    let settings = load(&args.settings)?;
    if args.supervised_by.is_none() {
        settings.warnings().for_each(say);
    }
    let mut config = node_config(&settings)?;
    let mut env = real_env()?;
    if args.check {
        let tls = node_tls(&settings, &env)?;
        let warnings = tls.iter().flat_map(|tls| &tls.warnings);
        warnings.for_each(|warning| say(format_args!("warning: {warning}")));
        say("the configuration is valid");
        return Ok(());
    }
    logging::start(settings.text(&keys::LOG_LEVEL));
    let home = Home::of(&config, &args.settings);
    let supervisor = match args.supervised_by {
        Some(process_id) => {
            Some(Supervisor::attach(process_id).map_err(|e| no_parent(process_id, &e))?)
        }
        None => None,
    };
    // A supervised node has its supervisor's arguments, and ends with that one.
    if let (Some(process_id), None) = (args.ends_with, &supervisor) {
        end_with_parent(process_id).map_err(|e| no_parent(process_id, &e))?;
    }
    let is_supervised = supervisor.is_some();
    if settings.flag(&keys::CHAOS) {
        if !is_supervised {
            return supervisor::run(&home.dir, &env).await;
        }
        let (breakable, faults) = Faults::around(&env, supervisor);
        (env, config.faults) = (breakable, Some(faults));
    }
    let mut signals = Signals::install()?;
    let edges = Edges::of(&settings, &env)?;
    let serving = tokio::select! {
        started = RunningNode::start(config, &home, edges, &env) => started?,
        () = signals.next() => return Ok(()),
    };
    let outcome = tokio::select! {
        reason = serving.node.failed() => {
            tracing::error!(%reason, "this node can serve no more");
            Err(refusal::explain_failure(&reason, &home))
        }
        () = signals.next() => {
            tracing::info!("stopping: leaders are handed over; a second signal stops at once");
            Ok(())
        }
    };
    tokio::select! {
        stopped = serving.stop() => outcome.and(stopped),
        // A signal to a whole process group comes twice here: once directly, once passed on.
        () = signals.next(), if !is_supervised => Err(CommandError::failed("stopped at once by a second signal")),
    }
}

fn no_parent(process_id: u32, error: &std::io::Error) -> CommandError {
    CommandError::failed(format!("process {process_id} is not the parent: {error}"))
        .next("run a node:  floe serve")
}
