//! `floe profile`: creates, lists, selects and deletes the profiles that hold a cluster's connection options.
//!
//! Invariant: no password is printed or stored, and no cluster is contacted.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_server::config::value::Kind;
use serde::Serialize;
use serde_json::json;

use crate::arguments::OutputArgs;
use crate::connect::profiles::{self, Profile, Profiles};
use crate::ui::output::Stdout;

/// Subcommands of `floe profile`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// Store connection options under a name, in ~/.config/floe/profiles.toml
    Create(Box<CreateArgs>),
    /// List the profiles, and show which one is selected
    List(OutputArgs),
    /// Select the profile for commands that name no cluster
    ///
    /// --server, --profile, --local, FLOE_SERVER and FLOE_PROFILE take precedence over the selection.
    #[command(visible_alias = "select")]
    Use(UseArgs),
    /// Delete a profile
    Delete(DeleteArgs),
}

/// Arguments of `floe profile create`.
#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Name of the profile: letters, digits, '.', '_' and '-'
    #[arg(value_parser = parse_name)]
    name: String,
    /// Bootstrap nodes of the cluster
    #[arg(long, visible_alias = "bootstrap-server", value_name = "HOST:PORT,...", value_parser = parse_servers)]
    server: String,
    /// Connect over TLS, with the CA in this PEM file
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Authenticate with this client certificate
    #[arg(long, value_name = "FILE", requires = "ca")]
    cert: Option<PathBuf>,
    /// Authenticate as this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File that contains the user's password [default: FLOE_PASSWORD when the profile is used]
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Authenticate with the single sign-on token in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user", "password_file"])]
    token_file: Option<PathBuf>,
    /// Ask before a command destroys data or opens the cluster
    #[arg(long)]
    confirm: bool,
    /// Succeed without a change if the profile exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe profile use`.
#[derive(Args, Debug)]
pub(crate) struct UseArgs {
    /// Name of the profile
    #[arg(required_unless_present = "none")]
    name: Option<String>,
    /// Select no profile, so that commands use localhost:9192
    #[arg(long, conflicts_with = "name")]
    none: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe profile delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Name of the profile
    name: String,
    /// Succeed if the profile does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct ProfileRow {
    name: String,
    selected: bool,
    #[serde(flatten)]
    profile: Profile,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    if text.is_empty()
        || !text
            .chars()
            .all(|c| c.is_alphanumeric() || "._-".contains(c))
    {
        return Err("expected letters, digits, '.', '_' and '-'");
    }
    Ok(text.to_owned())
}

fn parse_servers(text: &str) -> Result<String, String> {
    let servers = Vec::from_iter(text.split(',').map(str::trim));
    for server in &servers {
        Kind::Address.parse(server)?;
    }
    Ok(servers.join(","))
}

/// Runs `floe profile`.
pub(crate) fn run(command: ProfileCommand) -> Result<(), CommandError> {
    match command {
        ProfileCommand::Create(args) => create(*args),
        ProfileCommand::List(output) => list(output),
        ProfileCommand::Use(args) => select(&args),
        ProfileCommand::Delete(args) => delete(&args),
    }
}

fn create(args: CreateArgs) -> Result<(), CommandError> {
    let name = &args.name;
    let profiles = Profiles::load()?;
    if profiles.by_name.contains_key(name) {
        let exists = format!("profile '{name}' already exists");
        if !args.if_not_exists {
            return Err(CommandError::failed(exists)
                .next(format!("to change it, edit {}", profiles.path.display())));
        }
        say(format_args!("{exists}, and was not changed"));
        return args
            .output
            .json_only(&json!({ "name": name, "created": false }));
    }

    let mut profile = Profile {
        server: args.server,
        ca: args.ca,
        cert: args.cert,
        user: args.user,
        password_file: args.password_file,
        password: None,
        token_file: args.token_file,
        confirm: args.confirm.then_some(true),
    };

    // The profile is used from other directories. A dash stands for stdin.
    for path in profile
        .paths_mut()
        .filter(|it| !it.starts_with("~") && it.as_os_str() != "-")
    {
        *path = std::path::absolute(&*path).map_err(|error| {
            CommandError::usage(format!("cannot use {}: {error}", path.display()))
        })?;
        if !path.exists() {
            say(format_args!("warning: {} does not exist", path.display()));
        }
    }

    profiles.add(name, &profile)?;
    say(format_args!(
        "created profile '{name}'; to select it:  floe profile use {name}"
    ));
    args.output
        .json_only(&json!({ "name": name, "created": true }))
}

fn list(output: OutputArgs) -> Result<(), CommandError> {
    let selected = profiles::selected()?;
    let mut rows = Vec::new();
    for (name, mut profile) in Profiles::load()?.by_name {
        profile.confirm.get_or_insert(false);
        rows.push(ProfileRow {
            selected: selected.as_ref() == Some(&name),
            name,
            profile,
        });
    }

    if rows.is_empty() {
        say("no profiles yet; create one:  floe profile create NAME --server HOST:PORT");
    }
    if selected.is_some() {
        warn_if_overridden();
    }

    let word = |is_set: bool| if is_set { "yes" } else { "no" }.to_owned();
    let header = ["PROFILE", "SELECTED", "SERVER", "TLS", "USER", "CONFIRM"];
    Stdout::new().rows(output.output, &rows, &header, |row| {
        vec![
            row.name.clone(),
            word(row.selected),
            row.profile.server.clone(),
            word(row.profile.ca.is_some()),
            row.profile.user.as_deref().unwrap_or("-").to_owned(),
            word(row.profile.confirm == Some(true)),
        ]
    })
}

fn select(args: &UseArgs) -> Result<(), CommandError> {
    debug_assert_eq!(args.none, args.name.is_none());
    let outcome = match &args.name {
        Some(name) => format!(
            "selected profile '{name}' at {}",
            existing(&Profiles::load()?, name)?.server
        ),
        None => "no profile is selected".to_owned(),
    };

    profiles::select(args.name.as_deref())?;
    say(outcome);
    warn_if_overridden();
    args.output.json_only(&json!({ "selected": args.name }))
}

fn delete(args: &DeleteArgs) -> Result<(), CommandError> {
    let name = &args.name;
    let profiles = Profiles::load()?;
    if args.if_exists && !profiles.by_name.contains_key(name) {
        say(format_args!("profile '{name}' did not exist"));
        return args
            .output
            .json_only(&json!({ "name": name, "deleted": false }));
    }

    existing(&profiles, name)?;
    profiles.remove(name)?;
    say(format_args!("deleted profile '{name}'"));

    if profiles::selected()?.as_ref() == Some(name) {
        profiles::select(None)?;
        say("no profile is selected now");
    }
    args.output
        .json_only(&json!({ "name": name, "deleted": true }))
}

fn existing(profiles: &Profiles, name: &str) -> Result<Profile, CommandError> {
    profiles.get(name).map_err(|error| {
        error
            .replace(ExitStatus::NotFound, format!("profile '{name}' not found"))
            .next("list the profiles:  floe profile list")
    })
}

fn warn_if_overridden() {
    for variable in ["FLOE_PROFILE", "FLOE_SERVER"] {
        if let Ok(value) = std::env::var(variable) {
            say(format_args!(
                "warning: {variable}={value} takes precedence over the selection"
            ));
        }
    }
}
