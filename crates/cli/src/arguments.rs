//! The arguments that several commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::server::config::value::parse_duration;
use crate::ui::program::quoted;

/// Where `floe dev` listens, and what is asked unless a command is told otherwise.
pub(crate) const DEFAULT_SERVER: &str = "localhost:9192";

/// Which cluster to talk to, and how long to wait for it.
#[derive(Args, Clone, Debug)]
pub(crate) struct ConnectArgs {
    /// Nodes to ask first, HOST:PORT[,HOST:PORT...]
    #[arg(
        long,
        env = "FLOE_SERVER",
        default_value = DEFAULT_SERVER,
        hide_env_values = true,
        value_name = "HOST:PORT"
    )]
    pub(crate) server: String,
    /// Connect over TLS, to nodes whose certificates an authority in this PEM file has signed
    #[arg(long, env = "FLOE_CA", hide_env_values = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Show this certificate, whose user you are then; its private key is the .key file beside it
    #[arg(long, env = "FLOE_CERT", hide_env_values = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Log in as this user, with the password of --password-file or FLOE_PASSWORD
    #[arg(long, env = "FLOE_USER", hide_env_values = true, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// File with the user's password
    #[arg(
        long,
        env = "FLOE_PASSWORD_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) password_file: Option<PathBuf>,
    /// Servers, authority and user of this section of ~/.config/floe/profiles.toml
    #[arg(
        long,
        env = "FLOE_PROFILE",
        hide_env_values = true,
        value_name = "NAME"
    )]
    pub(crate) profile: Option<String>,
    /// Log in as the owner of this machine, to the node that runs here with this data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) local: Option<PathBuf>,
    /// Give up when the cluster does not answer or finish for this long [default: 10s; 30s where
    /// the cluster has work to do]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
}

impl ConnectArgs {
    /// See [`here`].
    pub(crate) fn here(&self) -> String {
        here(&self.server)
    }
}

/// What a suggested command needs at its end to mean the cluster at `server`, and the same user.
pub(crate) fn here(server: &str) -> String {
    if let Some(flag) = ["--local", "--profile"].into_iter().find_map(repeated) {
        return flag;
    }
    // `FLOE_SERVER` may be set for this run only, and have another value in the shell.
    let is_implied = server == DEFAULT_SERVER && std::env::var_os("FLOE_SERVER").is_none();
    let server = match is_implied {
        true => String::new(),
        false => format!(" --server {server}"),
    };
    let flags = ["--ca", "--cert", "--user", "--password-file"].into_iter();
    std::iter::once(server)
        .chain(flags.filter_map(repeated))
        .collect()
}

/// A flag as it was typed, for the next command.
fn repeated(flag: &str) -> Option<String> {
    typed(flag).map(|value| format!(" {flag} {}", quoted(&value)))
}

/// What was typed behind a flag. What comes from the environment is there for the next command, too.
pub(crate) fn typed(flag: &str) -> Option<String> {
    typed_in(flag, std::env::args())
}

fn typed_in(flag: &str, mut words: impl Iterator<Item = String>) -> Option<String> {
    while let Some(word) = words.next() {
        match word.strip_prefix(flag) {
            Some("") => return words.next(),
            Some(rest) if rest.starts_with('=') => return Some(rest[1..].to_owned()),
            Some(_) | None => {}
        }
    }
    None
}

/// How to print.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct OutputArgs {
    /// Form of what goes to stdout
    #[arg(short = 'o', long, value_enum, default_value_t = OutputForm::Table, value_name = "FORM")]
    pub(crate) output: OutputForm,
}

/// Forms of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputForm {
    /// For people
    Table,
    /// For programs: one JSON document, or one a line for produce and consume
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_flag_is_found_in_both_forms_and_no_other_is_taken_for_it() {
        let typed = |words: &str| typed_in("--user", words.split(' ').map(str::to_owned));
        assert_eq!(
            typed("floe topic list --user alice").as_deref(),
            Some("alice")
        );
        assert_eq!(typed("floe topic list --user=a=b").as_deref(), Some("a=b"));
        assert_eq!(typed("floe topic list --users alice"), None);
    }
}
