//! The arguments that several commands share.

#[cfg(test)]
mod conventions;
#[cfg(test)]
pub(crate) mod isolated;
pub(crate) mod leading;
pub(crate) mod vocabulary;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use floe_admin::offsets::LogPosition;
use floe_model::units::parse_duration;
use floe_process::failure::CommandError;
use floe_process::program::quoted;
use floe_process::stderr::say;
use jiff::Timestamp;
use serde::Serialize;

use crate::connect::profiles;
use crate::ui::output::Stdout;

/// The address of `floe dev`, which is also the default of `--server`.
pub(crate) const DEFAULT_SERVER: &str = "localhost:9192";

/// Which cluster to talk to, and how long to wait for it.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ConnectArgs {
    /// Bootstrap nodes, as HOST:PORT[,HOST:PORT...]
    #[arg(
        long,
        visible_alias = "bootstrap-server",
        env = "FLOE_SERVER",
        default_value = DEFAULT_SERVER,
        hide_env_values = true,
        value_name = "HOST:PORT"
    )]
    pub(crate) server: String,
    /// Connect over TLS, and verify the nodes' certificates with the CA in this PEM file
    #[arg(long, env = "FLOE_CA", hide_env_values = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Authenticate with this client certificate; its private key is the .key file next to it
    #[arg(long, env = "FLOE_CERT", hide_env_values = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Authenticate as this user, with the password from --password-file or FLOE_PASSWORD
    #[arg(long, env = "FLOE_USER", hide_env_values = true, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// File that contains the user's password
    #[arg(
        long,
        env = "FLOE_PASSWORD_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) password_file: Option<PathBuf>,
    /// Authenticate with the single sign-on token (JWT) in this file, or set FLOE_TOKEN
    #[arg(
        long,
        env = "FLOE_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) token_file: Option<PathBuf>,
    /// Take the servers, CA and user from this profile [default: the selected one, unless a server is named]
    #[arg(
        long,
        env = "FLOE_PROFILE",
        hide_env_values = true,
        value_name = "NAME"
    )]
    pub(crate) profile: Option<String>,
    /// Authenticate as the local administrator of the node that runs on this machine with this data directory
    #[arg(long, value_name = "DIR")]
    pub(crate) local: Option<PathBuf>,
    /// How long to wait for the cluster [default: 10s for queries, 30s for changes and consume]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
}

impl ConnectArgs {
    /// See [`here`].
    pub(crate) fn here(&self) -> String {
        here(&self.server)
    }
}

/// The connection flags to append to a command that a message suggests, so that the suggested command uses the same
/// cluster and credentials as the running command.
pub(crate) fn here(server: &str) -> String {
    if let Some(flag) = ["--local", "--profile"].into_iter().find_map(repeated) {
        return flag;
    }

    // If `FLOE_SERVER` is set, put even the default address into the suggested command, because the variable may have
    // been set only for the running command.
    let is_implied = if profiles::is_any_selected() {
        !is_server_named() && std::env::var_os("FLOE_PROFILE").is_none()
    } else {
        server == DEFAULT_SERVER && std::env::var_os("FLOE_SERVER").is_none()
    };
    let server = match is_implied {
        true => String::new(),
        false => format!(" --server {server}"),
    };
    let flags = [
        "--ca",
        "--cert",
        "--user",
        "--password-file",
        "--token-file",
    ]
    .into_iter();
    std::iter::once(server)
        .chain(flags.filter_map(repeated))
        .collect()
}

/// Whether a flag or the environment names a server, so that the selected profile does not apply.
pub(crate) fn is_server_named() -> bool {
    typed("--server").is_some() || std::env::var_os("FLOE_SERVER").is_some()
}

/// Parses a duration for a flag such as `--days`, where a plain number has the flag's `unit`. Returns the number of units.
pub(crate) fn parse_count_of(unit: Duration, text: &str) -> Option<u64> {
    if let Ok(count) = text.parse() {
        return Some(count);
    }

    let time_ms = parse_duration(text).ok()?.as_millis();
    if !time_ms.is_multiple_of(unit.as_millis()) {
        return None;
    }
    u64::try_from(time_ms / unit.as_millis()).ok()
}

/// Parses a position in which a plus sign is allowed, but does not mean a distance.
pub(crate) fn parse_position(text: &str) -> Result<LogPosition, String> {
    let position = LogPosition::parse_ignoring_sign(text)?;
    if text.parse::<LogPosition>().is_err() {
        say(format_args!(
            "warning: {text} is read as an absolute position, not as a distance"
        ));
    }

    Ok(position)
}

/// Parses the value of `--at`, which is spelled like the time of a position. The `@` is optional.
pub(crate) fn parse_moment(text: &str) -> Result<Timestamp, String> {
    let time = text.strip_prefix('@').unwrap_or(text);
    let position = LogPosition::parse_ignoring_sign(&format!("@{time}"))?;

    match absolute_position(position, Timestamp::now().as_millisecond()) {
        LogPosition::Time(at_ms) => {
            Timestamp::from_millisecond(at_ms).map_err(|_| "the time is out of range".to_owned())
        }
        _ => Err("expected a time".to_owned()),
    }
}

/// Makes a relative time absolute. Warns about a time of ten digits, which other tools read as epoch seconds.
pub(crate) fn absolute_position(position: LogPosition, now_ms: i64) -> LogPosition {
    if let LogPosition::Time(time_ms @ 1_000_000_000..10_000_000_000) = position {
        say(format_args!(
            "warning: @{time_ms} is read as epoch milliseconds, which is in 1970; if you mean seconds, write @{time_ms}000"
        ));
    }
    position.at(now_ms)
}

/// Returns `flag` and its value as the user typed them, quoted for the shell, or `None` if the flag was not given.
fn repeated(flag: &str) -> Option<String> {
    typed(flag).map(|value| format!(" {flag} {}", quoted(&value)))
}

/// The value of `flag` on the command line. Environment variables are ignored, because the caller builds a command to
/// suggest to the user, and that command inherits the environment anyway.
pub(crate) fn typed(flag: &str) -> Option<String> {
    // The arguments of a worker's command need not be UTF-8.
    let words = std::env::args_os().map(|it| it.to_string_lossy().into_owned());
    typed_in(flag, words)
}

fn typed_in(flag: &str, words: impl Iterator<Item = String>) -> Option<String> {
    let mut words = words.take_while(|word| word != "--");

    while let Some(word) = words.next() {
        let alias = word.strip_prefix("--bootstrap-server");
        let alias = alias.filter(|_| flag == "--server");
        match alias.or(word.strip_prefix(flag)) {
            Some("") => return words.next(),
            Some(rest) if rest.starts_with('=') => return Some(rest[1..].to_owned()),
            Some(_) | None => {}
        }
    }
    None
}

/// Reads `floe floe ...` as `floe ...`. The image's entry point is this program, so a suggested command that is pasted after the
/// image's name repeats the program's name.
pub(crate) fn without_repeated_name(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<_> = words.collect();
    if words.get(1).is_some_and(|word| word == "floe") {
        words.remove(1);
    }

    words
}

/// How to print.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value_t = OutputForm::Table, value_name = "FORM")]
    pub(crate) output: OutputForm,
}

impl OutputArgs {
    /// Prints the result of a change with `-o json`. People have read it on stderr.
    pub(crate) fn json_only(self, result: &impl Serialize) -> Result<(), CommandError> {
        let mut out = Stdout::new();
        if self.output == OutputForm::Json {
            out.json(result)?;
        }
        out.flush()
    }
}

/// The consent to a change that destroys data or opens a cluster.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ConfirmArgs {
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
}

/// Forms of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputForm {
    /// Text for people to read
    Table,
    /// One JSON document; for records, one JSON object per line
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
        assert_eq!(typed("floe topic list --bootstrap-server a:1"), None);
    }

    #[test]
    fn the_flags_of_a_workers_command_are_not_floes() {
        let words = "floe queue work mailer -- send --user bob".split(' ');
        assert_eq!(typed_in("--user", words.map(str::to_owned)), None);
    }

    #[test]
    fn the_server_is_also_found_under_kafkas_name() {
        let words = ["floe", "doctor", "--bootstrap-server=a:1"].map(str::to_owned);
        assert_eq!(
            typed_in("--server", words.into_iter()).as_deref(),
            Some("a:1")
        );
    }
}
