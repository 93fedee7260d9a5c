//! `floe schema list`, `floe schema show` and `floe schema export`.

use clap::Args;
use floe_admin::topics::SubjectRow;
use floe_client::schema::{
    Liveness, RegistryErrorKind, SchemaId, SchemaKey, SchemaQuery, SchemaReply, SchemaVersion,
    Subject,
};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_registry::{Registry, RegistryFault, VersionDocument};

use super::ask;
use super::pages::Pages;
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::schemas::registry::explain;
use crate::ui::output::Stdout;

/// The versions that an export requests at once, unless they are too large for one reply.
const PAGE_VERSIONS: u32 = 4096;

/// Arguments of `floe schema list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// List only the subjects that start with this text
    prefix: Option<String>,
    /// Include the subjects that are soft-deleted
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe schema show`.
#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    /// The subject
    #[arg(required_unless_present = "id")]
    subject: Option<Subject>,
    /// The version [default: the latest]
    #[arg(long, value_name = "N")]
    version: Option<u32>,
    /// The id of a schema, instead of a subject
    #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "version"])]
    id: Option<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe schema export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The output is JSON in any case
    #[arg(short = 'o', long = "output", value_name = "json", value_parser = ["json"])]
    _output: Option<String>,
}

pub(super) async fn export(args: &ExportArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let versions = all_versions(&connection).await?;

    let mut out = Stdout::new();
    out.json(&Vec::from_iter(versions.iter().map(VersionDocument::from)))?;
    connection.note_hidden(OutputForm::Table, "subjects").await;
    out.flush()
}

/// The versions that the user may read, including soft-deleted ones, ordered by subject and number.
pub(crate) async fn all_versions(
    connection: &Connection,
) -> Result<Vec<SchemaVersion>, CommandError> {
    let (admin, mut pages) = (connection.working_admin(), Pages::default());
    let mut limit = PAGE_VERSIONS;
    while !pages.is_complete {
        let query = SchemaQuery::List {
            prefix: String::new(),
            liveness: Liveness::Any,
            latest_only: false,
            offset: u32::try_from(pages.offset).unwrap_or(u32::MAX),
            limit,
        };
        match Registry::ask(&admin, query, SchemaReply::into_versions).await {
            Ok(page) => {
                let keyed = page
                    .into_iter()
                    .map(|it| ((it.subject.clone(), it.version), it));
                pages.add(keyed.collect(), limit as usize);
            }
            Err(RegistryFault::Refused(why))
                if why.kind == RegistryErrorKind::TooLarge && limit > 2 =>
            {
                limit /= 2
            }
            Err(fault) => return Err(explain(&fault, Some(connection))),
        }
    }
    Ok(pages.items.into_values().collect())
}

pub(super) async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let liveness = if args.deleted {
        Liveness::Any
    } else {
        Liveness::Live
    };
    let query = SchemaQuery::Summaries(args.prefix.unwrap_or_default(), liveness);
    let summaries = ask(&connection, query, SchemaReply::into_summaries).await?;
    let rows = Vec::from_iter(summaries.iter().map(SubjectRow::from));
    let header = ["SUBJECT", "TYPE", "VERSION", "ID", "COMPATIBILITY", "STATE"];
    Stdout::new().rows(args.output.output, &rows, &header, |row| {
        vec![
            row.subject.clone(),
            row.schema_type.clone(),
            row.version.to_string(),
            row.id.to_string(),
            row.compatibility.clone(),
            if row.deleted { "deleted" } else { "live" }.to_owned(),
        ]
    })?;
    connection.note_hidden(args.output.output, "subjects").await;
    Ok(())
}

pub(super) async fn show(args: ShowArgs) -> Result<(), CommandError> {
    let (connection, mut out) = (Connection::open(&args.connect).await?, Stdout::new());
    let (version, by_id);
    let (document, registered) = match args.subject {
        Some(subject) => {
            let query = SchemaQuery::Version {
                subject,
                version: args.version,
                deleted: args.version.is_some(),
            };
            version = ask(&connection, query, SchemaReply::into_version).await?;
            (VersionDocument::from(&version), &version.registered)
        }
        None => {
            let key = SchemaKey::Id(SchemaId(args.id.unwrap_or_default()));
            by_id = ask(
                &connection,
                SchemaQuery::Schema(key),
                SchemaReply::into_schema,
            )
            .await?;
            (VersionDocument::from(&by_id), &by_id)
        }
    };
    match args.output.output {
        OutputForm::Json => out.json(&document)?,
        OutputForm::Table => {
            for it in &registered.schema.references {
                say(format_args!(
                    "imports {:?} from version {} of '{}'",
                    it.name, it.version, it.subject
                ));
            }
            out.line(registered.schema.text.trim_end())?;
        }
    }
    out.flush()
}
