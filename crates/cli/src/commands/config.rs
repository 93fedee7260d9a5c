//! `floe config show`: prints every key with its effective value and its source.

use clap::{Args, Subcommand};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::config::effective::derived_size;
use floe_server::config::node::node_config;
use floe_server::config::{SettingArgs, load};
use floe_server::serve::worker_threads;
use serde::Serialize;

use crate::arguments::OutputArgs;
use crate::ui::output::Stdout;

/// Subcommands of `floe config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show the effective value of every setting, and its source
    ///
    /// Sizes that follow the memory, the disk or the limit on open files are those that a node would use if it were
    /// started here and now.
    Show(ShowArgs),
}

/// Arguments of `floe config show`.
#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Row {
    key: &'static str,
    value: String,
    source: String,
}

/// Runs `floe config`.
pub(crate) fn run(command: ConfigCommand) -> Result<(), CommandError> {
    match command {
        ConfigCommand::Show(args) => show(&args),
    }
}

fn show(args: &ShowArgs) -> Result<(), CommandError> {
    let settings = load(&args.settings)?;
    settings.warnings().for_each(say);

    // The errors of `floe serve` suggest this command, so it must also show a configuration that is refused.
    let config = node_config(&settings).ok();
    if config.is_none() {
        say(
            "warning: a node would refuse this configuration, so no sizes are derived; to see why:  floe serve --check",
        );
    }

    let mut rows = Vec::new();
    for (key, setting) in settings.iter() {
        let mut row = Row {
            key: key.path,
            value: setting.text.clone(),
            source: setting.source.to_string(),
        };

        if let Some(config) = &config
            && let Some(derived) = derived_size(key, &settings, config)
        {
            row.value = derived.value;
            row.source = derived.source.to_owned();
        }
        // `floe dev` chooses differently, so this is not among the sizes that a running node reports.
        if key.path == "node.threads" && settings.number(key) == 0 {
            row.value = worker_threads(&settings).to_string();
            "derived from the cores".clone_into(&mut row.source);
        }
        rows.push(row);
    }

    let mut out = Stdout::new();
    out.rows(
        args.output.output,
        &rows,
        &["KEY", "VALUE", "SOURCE"],
        |row| vec![row.key.to_owned(), row.value.clone(), row.source.clone()],
    )
}
