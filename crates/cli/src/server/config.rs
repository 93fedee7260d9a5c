//! Configuration of a node: flag > environment > file > default, read once at the start.
//!
//! [`keys::KEYS`] is the one table of keys. Parsing, `docs/configuration.md`, `floe config show`
//! and `floe serve --check` all follow it; [`node`] turns the result into a `NodeConfig`.

mod combinations;
mod file;
pub(crate) mod first_user;
pub(crate) mod keys;
mod layers;
mod misspelt;
pub(crate) mod node;
pub(crate) mod page;
mod show;
pub(crate) mod tls;
pub(crate) mod value;

use clap::{Args, Subcommand};

pub(crate) use layers::{Settings, load};

use crate::ui::failure::CommandError;
use crate::ui::program::quoted;

/// Where settings come from. Shared by every command that reads a configuration.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct SettingArgs {
    /// Configuration file (TOML)
    #[arg(
        short = 'c',
        long,
        env = "FLOE_CONFIG",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) config: Option<std::path::PathBuf>,
    /// Set one key, above the environment and the file; can be repeated
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// The same as --set storage.data_dir=DIR
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
}

impl SettingArgs {
    /// `floe serve` as it was typed, with another value for one key, so that following a hint starts the same node.
    pub(crate) fn serve_with(&self, path: &str, text: &str) -> String {
        let dir = self.data_dir.iter();
        let dir = dir.map(|dir| format!(" --data-dir {}", quoted(dir)));
        let command = self.serve_without(path);
        command + &dir.collect::<String>() + &format!(" --set {path}={text}")
    }

    /// `floe serve` as it was typed, in another directory.
    pub(crate) fn serve_elsewhere(&self) -> String {
        self.serve_in("DIR")
    }

    /// `floe serve` as it was typed, in this directory.
    pub(crate) fn serve_in(&self, dir: &str) -> String {
        self.serve_without(keys::DATA_DIR.path) + " --data-dir " + &quoted(dir)
    }

    fn serve_without(&self, path: &str) -> String {
        let file = self.config.iter().map(|file| file.to_string_lossy());
        let file = file.map(|file| format!(" --config {}", quoted(&file)));
        let is_kept = |pair: &&String| pair.split_once('=').is_none_or(|(set, _)| set != path);
        let set = self.set.iter().filter(is_kept);
        let set = set.map(|pair| format!(" --set {}", quoted(pair)));
        let words = file.chain(set);
        std::iter::once("floe serve".to_owned())
            .chain(words)
            .collect()
    }
}

/// Subcommands of `floe config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show every key with its value and where the value comes from
    Show(show::ShowArgs),
}

/// Runs `floe config`.
pub(crate) fn run(command: ConfigCommand) -> Result<(), CommandError> {
    match command {
        ConfigCommand::Show(args) => show::run(&args),
    }
}
