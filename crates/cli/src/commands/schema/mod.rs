//! `floe schema`: reads and changes the cluster's schema registry over the native protocol.

mod import;
pub(super) mod listing;
mod pages;
pub(super) mod source;

use clap::{Args, Subcommand};
use floe_client::schema::{
    CheckedVersions, Compatibility, Liveness, RegistryErrorKind as Kind, RegistryMode,
    SchemaChange, SchemaQuery, SchemaReply, SchemaRequest, Subject,
};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_registry::{Registry, RegistryFault, VersionDocument};
use serde_json::json;

use self::source::SourceArgs;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::schemas::registry::explain;
use crate::ui::output::Stdout;

/// Subcommands of `floe schema`.
#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// List the subjects with their latest versions
    List(listing::ListArgs),
    /// Print a version of a subject, or the schema with an id
    Show(listing::ShowArgs),
    /// Add a schema as the next version of a subject, unless the subject has it already
    Add(SourceArgs),
    /// Check whether a schema could be added to a subject
    ///
    /// The exit code is 1 if the schema is incompatible, and 2 if it is invalid.
    Check(SourceArgs),
    /// Delete a subject or one version
    ///
    /// A deletion is soft at first, and records with these schemas still decode. A second deletion with --permanent
    /// removes the schemas that no other version has. Their ids are never used again.
    Delete(DeleteArgs),
    /// Show or change the compatibility level and the mode of a subject, or the global ones
    Config(ConfigArgs),
    /// Print all versions as JSON, for floe schema import
    Export(listing::ExportArgs),
    /// Copy the schemas of another registry with their ids, versions and compatibility levels
    ///
    /// The command only reads the other registry, works in every mode, and can be repeated. The exit code is 5 if some
    /// versions could not be imported.
    Import(import::ImportArgs),
}

/// Arguments of `floe schema delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// The subject
    subject: Subject,
    /// Delete only this version
    #[arg(long, value_name = "N")]
    version: Option<u32>,
    /// Remove what is soft-deleted. Records that use these schemas can then no longer be decoded
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Succeed if the subject or version does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Arguments of `floe schema config`.
#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    /// The subject [default: the global settings]
    subject: Option<Subject>,
    /// Set the level: none, backward, forward or full, the last three also with _transitive
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<Compatibility>,
    /// Set the mode: readwrite, readonly or import
    #[arg(long, value_name = "MODE")]
    mode: Option<RegistryMode>,
    /// Remove both settings, so that the global ones or the defaults apply
    #[arg(long, conflicts_with_all = ["compatibility", "mode"])]
    reset: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe schema`.
pub(crate) async fn run(command: SchemaCommand) -> Result<(), CommandError> {
    match command {
        SchemaCommand::List(args) => listing::list(args).await,
        SchemaCommand::Show(args) => listing::show(args).await,
        SchemaCommand::Add(args) => add(args).await,
        SchemaCommand::Check(args) => check(args).await,
        SchemaCommand::Delete(args) => delete(args).await,
        SchemaCommand::Config(args) => config(args).await,
        SchemaCommand::Export(args) => listing::export(&args).await,
        SchemaCommand::Import(args) => import::run(args).await,
    }
}

pub(super) async fn ask<T>(
    connection: &Connection,
    request: impl Into<SchemaRequest>,
    extract: fn(SchemaReply) -> Option<T>,
) -> Result<T, CommandError> {
    let request = request.into();
    let admin = match request {
        SchemaRequest::Change(_) | SchemaRequest::Query(SchemaQuery::Check(..)) => {
            connection.working_admin()
        }
        SchemaRequest::Query(_) => connection.admin(),
    };
    let reply = Registry::ask(&admin, request, extract).await;
    reply.map_err(|fault| explain(&fault, Some(connection)))
}

async fn add(args: SourceArgs) -> Result<(), CommandError> {
    let change = SchemaChange::Register(args.subject.clone(), args.read()?);
    let connection = Connection::open(&args.connect).await?;
    let added = ask(&connection, change, SchemaReply::into_version).await?;
    Stdout::new().document(args.output.output, &VersionDocument::from(&added), |_| {
        vec![
            ("subject", added.subject.to_string()),
            ("version", added.version.to_string()),
            ("id", added.registered.id.to_string()),
        ]
    })
}

async fn check(args: SourceArgs) -> Result<(), CommandError> {
    let query = SchemaQuery::Check(
        args.subject.clone(),
        CheckedVersions::Required,
        args.read()?,
    );
    let (connection, mut out) = (Connection::open(&args.connect).await?, Stdout::new());
    let messages = ask(&connection, query, SchemaReply::into_incompatibilities).await?;
    match args.output.output {
        OutputForm::Json => {
            out.json(&json!({ "is_compatible": messages.is_empty(), "messages": messages }))?
        }
        OutputForm::Table => messages.iter().try_for_each(|message| out.line(message))?,
    }
    out.flush()?;
    if !messages.is_empty() {
        return Err(CommandError::failed(format!(
            "the schema is incompatible with '{}'",
            args.subject
        )));
    }
    let versions = SchemaQuery::Versions(args.subject.clone(), Liveness::Live);
    match ask(&connection, versions, SchemaReply::into_numbers).await {
        Err(error) if error.status() == ExitStatus::NotFound => {
            say(format_args!(
                "warning: '{}' has no versions, so every valid schema is compatible",
                args.subject
            ));
        }
        Ok(_) | Err(_) => say(format_args!(
            "the schema is compatible with '{}'",
            args.subject
        )),
    }
    Ok(())
}

async fn delete(args: DeleteArgs) -> Result<(), CommandError> {
    let (subject, version, is_permanent) = (args.subject.clone(), args.version, args.permanent);
    let connection = Connection::open(&args.connect).await?;
    connection
        .confirm(
            args.confirm,
            &format!("delete schemas of subject '{subject}'"),
        )
        .await?;

    let change = SchemaChange::Delete {
        subject,
        version,
        is_permanent,
    };
    let absent = [
        Kind::UnknownSubject,
        Kind::UnknownVersion,
        Kind::SubjectDeleted,
        Kind::VersionDeleted,
    ];
    let numbers = match Registry::ask(
        &connection.working_admin(),
        change,
        SchemaReply::into_numbers,
    )
    .await
    {
        Ok(numbers) => numbers,
        Err(RegistryFault::Refused(why)) if args.if_exists && absent.contains(&why.kind) => {
            Vec::new()
        }
        Err(fault) => return Err(explain(&fault, Some(&connection))),
    };

    let document =
        json!({ "subject": args.subject, "versions": numbers, "permanent": is_permanent });
    let title = if is_permanent {
        "removed versions"
    } else {
        "soft-deleted versions"
    };
    let listed = Vec::from_iter(numbers.iter().map(u32::to_string)).join(", ");
    Stdout::new().document(args.output.output, &document, |_| vec![(title, listed)])
}

async fn config(args: ConfigArgs) -> Result<(), CommandError> {
    let (connection, subject) = (Connection::open(&args.connect).await?, args.subject);
    let mode = (args.reset || args.mode.is_some()).then(|| SchemaChange::SetMode {
        subject: subject.clone(),
        mode: args.mode,
        force: true,
    });
    let level = (args.reset || args.compatibility.is_some())
        .then(|| SchemaChange::SetCompatibility(subject.clone(), args.compatibility));
    for change in [level, mode].into_iter().flatten() {
        ask(&connection, change, SchemaReply::into_settings).await?;
    }
    let settings = ask(
        &connection,
        SchemaQuery::Settings(subject),
        SchemaReply::into_settings,
    )
    .await?;
    let (level, mode) = (
        settings.compatibility.to_string(),
        settings.mode.to_string(),
    );
    let document = json!({ "compatibility": level, "mode": mode });
    Stdout::new().document(args.output.output, &document, |_| {
        vec![("compatibility", level), ("mode", mode)]
    })
}
