//! `floe schema import`: copies another registry's versions with their ids.
//!
//! Invariants:
//! - The source is read completely before anything is changed.
//! - The source's ids are reserved first, so no new schema gets the id of a version that was not imported.
//! - A version is imported after those that it references, and one that fails keeps only its own referrers out.
//!   They would otherwise reference whichever version has that number in this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use floe_client::Admin;
use floe_client::schema::{
    Compatibility, RegistryError, RegistryErrorKind, SchemaChange, SchemaId, SchemaImport,
    SchemaQuery, SchemaReference, SchemaReply, SchemaVersion, Subject,
};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_registry::{
    ExternalRegistry, ImportableVersion, Registry, RegistryFault, SkippedVersion, read_listing,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use super::source::read_text;
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::schemas::registry::{RegistryAccessArgs, explain};
use crate::ui::output::Stdout;
use crate::ui::progress;

const FILE_BYTES_MAX: usize = 256 << 20;
/// The ids above the source's highest one that stay unused. The source may have deleted them permanently, or may use them next.
const IDS_RESERVED: u32 = 1_000;
/// The concurrent requests to the source, and to the cluster.
const READS_AT_ONCE: usize = 8;
const WRITES_AT_ONCE: usize = 32;

/// Arguments of `floe schema import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// The URL of the other registry, or a file from floe schema export or from GET /schemas?deleted=true
    #[arg(value_name = "URL|FILE")]
    source: String,
    #[command(flatten)]
    access: RegistryAccessArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// What was read from the source.
#[derive(Default)]
struct Source {
    versions: Vec<SchemaVersion>,
    levels: Vec<(Option<Subject>, Compatibility)>,
    /// What cannot be imported, and why.
    problems: Vec<String>,
    /// The subjects and numbers of the versions among them.
    skipped: Vec<(Subject, u32)>,
    /// The highest id of a version, also of one that cannot be imported.
    highest_id: Option<SchemaId>,
}

impl Source {
    fn add(&mut self, version: Result<ImportableVersion, SkippedVersion>) {
        let id = version
            .as_ref()
            .map_or_else(|skipped| skipped.id, |it| Some(it.version.registered.id));
        self.highest_id = self.highest_id.max(id);
        match version {
            Ok(ImportableVersion {
                version,
                has_properties,
            }) => {
                if has_properties {
                    say(format_args!(
                        "warning: the metadata.properties of version {} of '{}' are not copied; they do not affect records",
                        version.version, version.subject
                    ));
                }
                self.versions.push(version);
            }
            Err(skipped) => {
                self.skipped.extend(skipped.place);
                self.problems.push(skipped.problem);
            }
        }
    }
}

#[derive(Serialize)]
struct Report {
    /// The source's versions that the cluster has now.
    versions: usize,
    problems: Vec<String>,
}

async fn read_subject(registry: &ExternalRegistry, name: String) -> Result<Source, RegistryFault> {
    let mut source = Source::default();
    let subject: Subject = match name.parse() {
        Ok(subject) => subject,
        Err(why) => {
            return Ok(Source {
                problems: vec![format!("{name:?}: {why}")],
                ..source
            });
        }
    };
    // Versions that are added between the two lists must not look deleted.
    let all = registry.versions(&subject, true).await?;
    let live = BTreeSet::from_iter(registry.versions(&subject, false).await?);
    for number in all {
        match registry.importable(&subject, number).await {
            Ok(read) => source.add(read.map(|mut importable| {
                importable.version.is_deleted = !live.contains(&number);
                importable
            })),
            Err(RegistryFault::Refused(why)) => source.add(Err(SkippedVersion {
                id: None,
                place: Some((subject.clone(), number)),
                problem: format!("version {number} of '{subject}': {why}"),
            })),
            Err(fault) => return Err(fault),
        }
    }
    let level = registry.compatibility(Some(&subject)).await?;
    source
        .levels
        .extend(level.map(|level| (Some(subject), level)));
    Ok(source)
}

async fn read_registry(registry: &ExternalRegistry) -> Result<Source, RegistryFault> {
    let mut source = Source::default();
    source.levels.extend(
        registry
            .compatibility(None)
            .await?
            .map(|level| (None, level)),
    );
    let subjects =
        stream::iter(registry.subjects().await?).map(|name| Box::pin(read_subject(registry, name)));
    let mut subjects = subjects.buffered(READS_AT_ONCE);
    while let Some(one) = subjects.try_next().await? {
        source.versions.extend(one.versions);
        source.levels.extend(one.levels);
        source.highest_id = source.highest_id.max(one.highest_id);
        source.problems.extend(one.problems);
        source.skipped.extend(one.skipped);
    }
    Ok(source)
}

async fn read(args: &ImportArgs) -> Result<Source, CommandError> {
    if args.source.contains("://") {
        let registry = args.access.open(&args.source)?;
        return read_registry(&registry)
            .await
            .map_err(|fault| explain(&fault, None).at("nothing was imported"));
    }
    let text = read_text(Path::new(&args.source), FILE_BYTES_MAX).map_err(|error| {
        error.next("pass a file, or a URL that starts with http:// or https://")
    })?;
    let versions = read_listing(text.as_bytes()).map_err(|error| {
        CommandError::usage(format!("{} is not a list of schemas: {error}", args.source))
            .at("nothing was imported")
            .next(
                "pass the URL of the other registry, or its response to GET /schemas?deleted=true",
            )
    })?;
    let mut source = Source::default();
    versions.into_iter().for_each(|version| source.add(version));
    Ok(source)
}

/// Makes a change. The inner error is the reason why the registry refuses it. Any other failure ends the import.
async fn change(
    admin: &Admin,
    change: SchemaChange,
) -> Result<Result<SchemaReply, RegistryError>, RegistryFault> {
    match Registry::ask(admin, change, Some).await {
        Err(RegistryFault::Refused(why)) if why.kind != RegistryErrorKind::ParsersUnavailable => {
            Ok(Err(why))
        }
        changed => changed.map(Ok),
    }
}

/// Imports a version, with a warning if the parsers reject its schema.
async fn store(
    admin: &Admin,
    mut import: SchemaImport,
) -> Result<Result<SchemaReply, RegistryError>, RegistryFault> {
    let why = match change(admin, SchemaChange::Import(import.clone())).await? {
        Err(why) if why.kind == RegistryErrorKind::InvalidSchema => why,
        outcome => return Ok(outcome),
    };

    import.keeps_invalid = true;
    let outcome = change(admin, SchemaChange::Import(import.clone())).await?;
    if outcome.is_ok() {
        say(format_args!(
            "warning: the id {} of '{}' resolves for clients, but Floe cannot decode its records or check later versions: {why}",
            import.id, import.subject
        ));
    }
    Ok(outcome)
}

/// What has become of a version.
enum Imported {
    AsItIs,
    /// Its own number is taken, so it is a soft-deleted version with another number, and its id resolves all the same.
    Renumbered {
        number: u32,
        /// Whether the source's producers may use a schema that no live version of this cluster has.
        fails_producers: bool,
    },
    Refused(String),
}

async fn import(admin: &Admin, version: SchemaVersion) -> Result<Imported, RegistryFault> {
    let import = SchemaImport {
        subject: version.subject,
        version: Some(version.version),
        id: version.registered.id,
        guid: version.registered.guid,
        schema: version.registered.schema,
        is_deleted: version.is_deleted,
        needs_mode: false,
        keeps_invalid: false,
    };
    if store(admin, import.clone()).await?.is_ok() {
        return Ok(Imported::AsItIs);
    }
    let live = SchemaQuery::LookUp {
        subject: import.subject.clone(),
        schema: import.schema.clone(),
        deleted: false,
    };
    let renumbered = SchemaImport {
        version: None,
        is_deleted: true,
        ..import
    };
    Ok(match store(admin, renumbered).await? {
        Ok(reply) => Imported::Renumbered {
            number: reply
                .into_version()
                .map_or(version.version, |it| it.version),
            fails_producers: !version.is_deleted && Registry::ask(admin, live, Some).await.is_err(),
        },
        Err(why) => Imported::Refused(why.message),
    })
}

impl Report {
    /// Counts a version, and returns its number in this cluster.
    fn add(&mut self, subject: &Subject, version: u32, imported: Imported) -> Option<u32> {
        let name = format!("version {version} of '{subject}'");
        let number = match imported {
            Imported::AsItIs => version,
            Imported::Renumbered {
                number,
                fails_producers,
            } => {
                let what = format!(
                    "{name} exists with another id; the imported id is in the soft-deleted version {number}"
                );
                match fails_producers {
                    true => self.problems.push(format!(
                        "{what}, which producers cannot use; add its schema with floe schema add, after floe schema delete if it is incompatible"
                    )),
                    false => say(format_args!("warning: {what}")),
                }
                number
            }
            Imported::Refused(why) => {
                self.problems.push(format!("{name}: {why}"));
                return None;
            }
        };
        self.versions += 1;
        Some(number)
    }
}

async fn write_versions(
    admin: &Admin,
    mut waiting: Vec<SchemaVersion>,
    skipped: Vec<(Subject, u32)>,
    report: &mut Report,
) -> Result<(), RegistryFault> {
    let place = |it: &SchemaVersion| (it.subject.clone(), it.version);
    let progress = progress::bar("imported", Some(waiting.len() as u64));
    // The number that each of the source's versions has in this cluster, once it is imported.
    let places = waiting.iter().map(place).chain(skipped);
    let mut numbers = BTreeMap::from_iter(places.map(|it| (it, None)));
    while !waiting.is_empty() {
        let number_of = |it: &SchemaReference| {
            numbers
                .get(&(it.subject.clone(), it.version))
                .copied()
                .unwrap_or(Some(it.version))
        };
        let is_ready = |it: &SchemaVersion| {
            it.registered
                .schema
                .references
                .iter()
                .all(|it| number_of(it).is_some())
        };
        let (mut ready, later): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_ready);
        if ready.is_empty() {
            let blocked = |it: &SchemaVersion| {
                format!(
                    "version {} of '{}': one of its references was not imported",
                    it.version, it.subject
                )
            };
            report.problems.extend(later.iter().map(blocked));
            break;
        }
        for reference in ready
            .iter_mut()
            .flat_map(|it| &mut it.registered.schema.references)
        {
            reference.version = number_of(reference).unwrap_or(reference.version);
        }
        let imports =
            stream::iter(ready).map(|it| Box::pin(async { (place(&it), import(admin, it).await) }));
        let mut imports = imports.buffered(WRITES_AT_ONCE);
        while let Some(((subject, version), outcome)) = imports.next().await {
            let number = report.add(&subject, version, outcome?);
            numbers.insert((subject, version), number);
            progress.inc(1);
        }
        waiting = later;
    }
    progress.finish_and_clear();
    Ok(())
}

async fn write(admin: &Admin, source: Source) -> Result<Report, RegistryFault> {
    let mut report = Report {
        versions: 0,
        problems: source.problems,
    };
    if let Some(highest) = source.highest_id {
        let reserved = SchemaChange::ReserveIds(SchemaId(highest.0.saturating_add(IDS_RESERVED)));
        Registry::ask(admin, reserved, Some).await?;
    }
    Box::pin(write_versions(
        admin,
        source.versions,
        source.skipped,
        &mut report,
    ))
    .await?;
    // The global level comes first. Some registries report it for subjects without their own, which then need none.
    for (subject, level) in BTreeMap::from_iter(source.levels) {
        let settings = Registry::ask(
            admin,
            SchemaQuery::Settings(subject.clone()),
            SchemaReply::into_settings,
        )
        .await?;
        if settings.compatibility != level {
            let place = subject
                .as_ref()
                .map_or_else(|| "the registry".to_owned(), |it| format!("'{it}'"));
            let problem =
                change(admin, SchemaChange::SetCompatibility(subject, Some(level))).await?;
            report.problems.extend(
                problem
                    .err()
                    .map(|why| format!("the compatibility level of {place}: {why}")),
            );
        }
    }
    Ok(report)
}

pub(super) async fn run(args: ImportArgs) -> Result<(), CommandError> {
    let source = Box::pin(read(&args)).await?;
    let connection = Connection::open(&args.connect).await?;
    let report = Box::pin(write(&connection.working_admin(), source)).await;
    let report = report.map_err(|fault| {
        explain(&fault, Some(&connection)).at("the import is incomplete; repeat it")
    })?;
    report
        .problems
        .iter()
        .for_each(|problem| say(format_args!("not imported: {problem}")));
    Stdout::new().document(args.output.output, &report, |it| {
        vec![("versions", it.versions.to_string())]
    })?;
    match report.problems.len() {
        0 => Ok(()),
        count => Err(CommandError::new(ExitStatus::Partial, format!("the import is incomplete; problems: {count}"))
            .at("records with these schemas may fail to be written or decoded in this cluster, or decode with another schema")),
    }
}
