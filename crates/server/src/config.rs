//! A node's configuration, which is read once at startup. Flags override the environment, which overrides the
//! file and the defaults.
//!
//! [`keys::KEYS`] defines all keys. Parsing, `docs/configuration.md`, `floe config show` and `floe serve
//! --check` are derived from it, and [`node`] converts the result into a `NodeConfig`.

mod combinations;
mod connections;
pub mod effective;
mod file;
pub(crate) mod first_user;
mod host_name;
pub mod keys;
mod layers;
pub mod listeners;
pub(crate) mod memory;
pub(crate) mod mirror;
mod misspelt;
pub mod nesting;
pub mod node;
pub(crate) mod oauth;
pub mod page;
pub mod reachability;
pub mod remote;
pub(crate) mod tls;
pub mod value;

use clap::Args;
use floe_process::program::quoted;

pub use layers::{Setting, Settings, Source, load};

/// The configuration options, shared by all commands that read a node's configuration.
#[derive(Args, Clone, Debug, Default)]
pub struct SettingArgs {
    /// Configuration file (TOML)
    #[arg(
        short = 'c',
        long,
        env = "FLOE_CONFIG",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub config: Option<std::path::PathBuf>,
    /// Set one key, overriding the environment and the file; can be repeated
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Data directory; short for --set storage.data_dir=DIR
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
}

impl SettingArgs {
    /// The current `floe serve` command with one key changed, to suggest in an error message.
    pub(crate) fn serve_with(&self, path: &str, text: &str) -> String {
        let dir = self.data_dir.iter();
        let dir = dir.map(|dir| format!(" --data-dir {}", quoted(dir)));
        let command = self.serve_without(path);
        command + &dir.collect::<String>() + &format!(" --set {path}={text}")
    }

    /// The current `floe serve` command with a placeholder for the data directory.
    pub(crate) fn serve_elsewhere(&self) -> String {
        self.serve_in("DIR")
    }

    /// The current `floe serve` command with another data directory.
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
