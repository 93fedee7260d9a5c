//! `floe config show`: prints every key with its effective value and its source.

use clap::{Args, Subcommand};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::config::{SettingArgs, load};
use serde::Serialize;

use crate::arguments::OutputArgs;
use crate::ui::output::Stdout;

/// Subcommands of `floe config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show the effective value of every setting, and its source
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
    let rows: Vec<_> = settings
        .iter()
        .map(|(key, setting)| Row {
            key: key.path,
            value: setting.text.clone(),
            source: setting.source.to_string(),
        })
        .collect();
    let mut out = Stdout::new();
    out.rows(
        args.output.output,
        &rows,
        &["KEY", "VALUE", "SOURCE"],
        |row| vec![row.key.to_owned(), row.value.clone(), row.source.clone()],
    )
}
