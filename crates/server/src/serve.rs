//! `floe serve`: runs a node until it receives a signal or fails.
//!
//! If fault injection is enabled, this process only supervises the node, which runs as its child.

use clap::Args;
use floe_broker::{Bootstrap, Machine, NodeConfig};
use floe_env::{Env, Faults, Supervisor, end_with_parent};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_process::{Signals, real_env};

use crate::config::tls::node_tls;
use crate::config::{
    SettingArgs, Settings, effective, first_user, keys, memory, nesting, node::node_config, oauth,
    reachability,
};
use crate::node::{FrontendConfig, RunningNode};
use crate::start_error::{self, StartContext};
use crate::{allocator, logging, supervisor};

const LOG_TARGET: &str = "floe::commands::serve";

/// Arguments of `floe serve`.
#[derive(Args, Debug)]
pub struct ServeArgs {
    /// The sources of the configuration.
    #[command(flatten)]
    pub settings: SettingArgs,
    /// Check the configuration, print the sizes that the node would use, and exit
    #[arg(long)]
    check: bool,
    /// Process id of the supervisor that started this node
    #[arg(long, hide = true, value_name = "PID")]
    supervised_by: Option<u32>,
    /// Process id of the parent; this node exits when the parent does
    #[arg(long, hide = true, value_name = "PID")]
    ends_with: Option<u32>,
    /// The seeds are the only nodes, so they create a cluster without waiting for members of an existing one
    #[arg(long, hide = true)]
    only_seeds: bool,
}

/// The number of worker threads that `node.threads` asks for, or `None` if it leaves the choice to the command.
pub fn configured_threads(settings: &Settings) -> Option<usize> {
    let threads = usize::try_from(settings.number(&keys::THREADS)).ok()?;
    (threads > 0).then_some(threads)
}

/// The number of Tokio worker threads of `floe serve`.
pub fn worker_threads(settings: &Settings) -> usize {
    configured_threads(settings).unwrap_or_else(|| Machine::worker_threads(memory::cores()))
}

/// Runs `floe serve`. The caller has loaded `settings` to size the runtime, and a pipe cannot be read a second time.
pub async fn run(args: ServeArgs, settings: Settings) -> Result<(), CommandError> {
    let mut config = prepare(&args, &settings)?;
    let mut env = real_env()?;
    if args.check {
        return check(&settings, &config, &env).await;
    }

    let context = StartContext::of(&config, &args.settings);
    let supervisor = attach_to_parent(&args)?;
    let is_supervised = supervisor.is_some();
    if settings.flag(&keys::CHAOS) {
        if !is_supervised {
            return supervisor::run(&context.dir, &env).await;
        }
        let (breakable, faults) = Faults::around(&env, supervisor);
        env = breakable;
        config.faults = Some(faults);
    }

    let mut signals = Signals::install()?;
    let frontends = FrontendConfig::of(&settings, &env)?;
    let serving = tokio::select! {
        started = RunningNode::start(config, &context, frontends, &env) => started?,
        () = signals.next() => return Ok(()),
    };

    let outcome = tokio::select! {
        reason = serving.node.failed() => {
            tracing::error!(target: LOG_TARGET, %reason, "this node has failed and is shutting down");
            Err(start_error::explain_failure(&reason, &context))
        }
        () = signals.next() => {
            tracing::info!(target: LOG_TARGET, "shutting down and transferring leadership; a second signal forces an immediate exit");
            Ok(())
        }
    };

    tokio::select! {
        stopped = serving.stop() => outcome.and(stopped),
        // A node that runs under a supervisor process ignores the second signal. A signal sent to the process group
        // reaches such a node twice: once directly, and once forwarded by the supervisor.
        () = signals.next(), if !is_supervised => Err(CommandError::failed("a second signal forced an immediate shutdown")),
    }
}

/// Runs `floe serve --check`, which also tries the files and services that the settings name.
async fn check(settings: &Settings, config: &NodeConfig, env: &Env) -> Result<(), CommandError> {
    let tls = node_tls(settings, env)?;
    let mut warnings = tls.map(|tls| tls.warnings).unwrap_or_default();
    warnings.extend(oauth::check(settings, env).await?);
    warnings.extend(crate::config::remote::check(settings, &config.data_dir, env).await?);
    crate::config::mirror::check(settings, env)?;
    crate::schemas::external::of_console(settings, env)?;
    warnings.extend(first_user::check(settings));

    say(effective::sizes(config, worker_threads(settings)));
    for warning in warnings {
        say(format_args!("warning: {warning}"));
    }
    say("the configuration is valid");
    Ok(())
}

/// Makes this process exit together with the parent that the arguments name. Returns that parent if it is a supervisor.
fn attach_to_parent(args: &ServeArgs) -> Result<Option<Supervisor>, CommandError> {
    // A supervised node has only inherited `--ends-with`, and must exit with its supervisor instead.
    if let Some(process_id) = args.supervised_by {
        let supervisor =
            Supervisor::attach(process_id).map_err(|error| no_parent(process_id, &error))?;
        return Ok(Some(supervisor));
    }

    if let Some(process_id) = args.ends_with {
        end_with_parent(process_id).map_err(|error| no_parent(process_id, &error))?;
    }
    Ok(None)
}

/// Derives the node's configuration, sets up the allocator and the log for it, and prints the warnings.
fn prepare(args: &ServeArgs, settings: &Settings) -> Result<NodeConfig, CommandError> {
    // A warning, such as one about a misspelled variable, may explain the error.
    let mut config = node_config(settings).inspect_err(|_| settings.warnings().for_each(say))?;
    if args.only_seeds {
        config.bootstrap = Bootstrap::AtOnce;
    }

    if !args.check {
        let fitted = allocator::fit_to(config.memory, args.settings.config.as_deref());
        logging::start(settings.text(&keys::LOG_LEVEL))?;
        if let Err(warning) = fitted {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
    }

    if args.supervised_by.is_none() {
        settings.warnings().for_each(say);

        let warnings = [
            memory::warning(&config),
            nesting::warning(settings),
            reachability::loopback_warning(settings),
            reachability::kafka_variable_warning(settings),
        ];
        for warning in warnings.into_iter().flatten() {
            say(format_args!("warning: {warning}"));
        }
    }

    Ok(config)
}

fn no_parent(process_id: u32, error: &std::io::Error) -> CommandError {
    CommandError::failed(format!("process {process_id} is not the parent: {error}"))
        .next("run a node:  floe serve")
}
