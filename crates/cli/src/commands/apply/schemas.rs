//! The `[[schema]]` entries of `floe apply`. Each is one version of a subject.
//!
//! Invariant: a reference to an entry of the file means that entry's schema, whichever number this cluster gives it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use floe_broker::MemoryBound;
use floe_broker::api::SchemaParsers;
use floe_client::schema::{
    Compatibility, RegistryMode, Schema, SchemaChange, SchemaQuery, SchemaReference, SchemaReply,
    Subject, SubjectSettings,
};
use floe_model::schema::{REFERENCES_MAX, SCHEMA_BYTES_MAX, SUBJECT_BYTES_MAX};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_registry::{Registry, RegistryFault};
use floe_server::schemas::supervision::ParserProcess;

use super::entry::{Entry, Origin};
use super::export::Section;
use super::plan::{Action, Change, Plan, Relevance, Step};
use super::schema_history::{History, VersionKey, is_provisional};
use super::{schema_diff, schema_order};
use crate::commands::schema::ask;
use crate::commands::schema::source::{read_text, type_of};
use crate::connect::connection::Connection;
use crate::schemas::registry::explain;

/// The version of a reference that names none.
const LATEST: u32 = 0;

#[derive(Debug)]
pub(super) struct Version {
    pub(super) origin: Origin,
    pub(super) subject: Subject,
    /// The number by which the file's references name this entry.
    pub(super) label: Option<u32>,
    pub(super) schema: Schema,
    /// The key that provides the text.
    source_key: &'static str,
    /// It is the same in all entries of a subject.
    pub(super) compatibility: Option<Compatibility>,
}

impl Version {
    /// The topic whose ACLs apply to the subject.
    pub(super) fn guarding_topic(&self) -> &str {
        let name = self.subject.as_str();
        let topic = name.strip_suffix("-value").or(name.strip_suffix("-key"));
        topic.unwrap_or(name)
    }

    /// The ways in which a reference can name this entry.
    pub(super) fn keys(&self) -> impl Iterator<Item = VersionKey> {
        self.label
            .into_iter()
            .chain([LATEST])
            .map(|number| VersionKey::new(&self.subject, number))
    }
}

pub(super) fn read(entries: Vec<Entry>) -> Result<Vec<Version>, CommandError> {
    let versions = entries.into_iter().map(read_version);
    schema_order::sorted(versions.collect::<Result<_, _>>()?)
}

fn read_version(mut entry: Entry) -> Result<Version, CommandError> {
    let subject = entry.required("subject")?;
    let label = entry.positive("version")?;
    let compatibility = entry.optional("compatibility")?;
    let given_type = entry.optional("type")?;
    let file = entry.optional::<PathBuf>("file")?;
    let text = entry.optional::<String>("text")?;
    let references = read_references(entry.entries("references")?)?;
    let origin = entry.finish()?;

    let source_key = if file.is_some() { "file" } else { "text" };
    let text = match (&file, text) {
        (Some(file), None) => read_text(&origin.folder().join(file), SCHEMA_BYTES_MAX)
            .map_err(|error| error.located(origin.place("file")))?,
        (None, Some(text)) => text,
        _ => return Err(origin.fault("", "a schema needs either file or text")),
    };
    let Some(schema_type) = given_type.or_else(|| type_of(file.as_ref()?, &text)) else {
        return Err(origin.fault(
            source_key,
            "this schema needs a type: avro, protobuf or json",
        ));
    };

    let schema = Schema {
        schema_type,
        text: text.into(),
        references,
    };
    Ok(Version {
        origin,
        subject,
        label,
        schema,
        source_key,
        compatibility,
    })
}

fn read_references(entries: Vec<Entry>) -> Result<Vec<SchemaReference>, CommandError> {
    let mut references: Vec<SchemaReference> = Vec::new();

    for mut entry in entries {
        let reference = SchemaReference {
            name: entry.required("name")?,
            subject: entry.required("subject")?,
            version: entry.positive("version")?.unwrap_or(LATEST),
        };
        let origin = entry.finish()?;

        let is_ambiguous = references
            .iter()
            .any(|it| it.name == reference.name && *it != reference);
        if is_ambiguous || !(1..=SUBJECT_BYTES_MAX).contains(&reference.name.len()) {
            return Err(origin.fault(
                "name",
                format!("a reference needs a name of its own, with 1 to {SUBJECT_BYTES_MAX} bytes"),
            ));
        }
        references.push(reference);
    }

    Ok(references)
}

async fn settings_of(
    connection: &Connection,
    subject: Option<&Subject>,
) -> Result<SubjectSettings, CommandError> {
    ask(
        connection,
        SchemaQuery::Settings(subject.cloned()),
        SchemaReply::into_settings,
    )
    .await
}

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    versions: &'a [Version],
) -> Result<(), CommandError> {
    if versions.is_empty() {
        return Ok(());
    }

    let mut planner = Planner {
        history: History::load(plan.connection).await?,
        parsers: ParserProcess::start(&real_env()?, MemoryBound::default()),
        numbers: BTreeMap::new(),
        registered: Rc::default(),
    };
    for version in versions {
        let planned = Box::pin(planner.plan(plan, version)).await;
        planned.map_err(|error| error.located(version.origin.place(version.source_key)))?;
    }

    for (key, &number) in &planner.numbers {
        if key.number == LATEST && planner.history.latest(&key.subject) != Some(number) {
            let sentence = format!(
                "the file has version {number} of subject '{}', and a later version remains the latest",
                key.subject
            );
            plan.keep(Relevance::Entry, sentence);
        }
    }
    Ok(())
}

struct Planner {
    history: History,
    parsers: Arc<dyn SchemaParsers>,
    /// The stored or provisional number of each entry so far, by the ways in which a reference can name it.
    numbers: BTreeMap<VersionKey, u32>,
    /// The number that the cluster has given to each provisional one, while the plan is carried out.
    registered: Rc<RefCell<BTreeMap<u32, u32>>>,
}

impl Planner {
    async fn plan<'a>(
        &mut self,
        plan: &mut Plan<'a>,
        version: &'a Version,
    ) -> Result<(), CommandError> {
        let connection = plan.connection;
        let subject = &version.subject;
        let settings = settings_of(connection, Some(subject)).await?;

        let is_first_entry = !self.numbers.contains_key(&VersionKey::new(subject, LATEST));
        let mut change = Change::new(Action::Alter, "subject", subject.as_str());
        if is_first_entry
            && change.compare(
                "compatibility",
                settings.own.compatibility,
                version.compatibility,
            )
        {
            let request =
                SchemaChange::SetCompatibility(Some(subject.clone()), version.compatibility);
            let work = async move {
                ask(connection, request, SchemaReply::into_settings)
                    .await
                    .map(drop)
            };
            plan.steps
                .push(Step::new(Some(&version.origin), vec![change], work));
        }

        let schema = self.with_numbered_references(&version.schema)?;
        let number = match self.look_up(connection, version, &schema).await? {
            Some(number) => number,
            None => {
                let unchecked = self.check_new(plan, version, &schema, settings).await?;
                self.plan_registration(plan, version, schema, unchecked)
            }
        };

        self.numbers.extend(version.keys().map(|key| (key, number)));
        Ok(())
    }

    fn with_numbered_references(&self, schema: &Schema) -> Result<Schema, CommandError> {
        let mut schema = schema.clone();

        for reference in &mut schema.references {
            if let Some(&number) = self
                .numbers
                .get(&VersionKey::new(&reference.subject, reference.version))
            {
                reference.version = number;
            } else if reference.version == LATEST {
                reference.version = self
                    .history
                    .latest(&reference.subject)
                    .ok_or_else(|| missing(reference))?;
            }
        }

        Ok(schema)
    }

    /// The number of the live version that has this schema, in any spelling.
    async fn look_up(
        &self,
        connection: &Connection,
        version: &Version,
        schema: &Schema,
    ) -> Result<Option<u32>, CommandError> {
        // This also finds an imported schema that the parsers reject. An import can repeat a schema in one subject.
        let equal = self
            .history
            .versions(&version.subject)
            .filter(|(_, it)| has_same_lines(it, schema));
        let found = equal
            .map(|(key, _)| key.number)
            .max_by_key(|&it| (Some(it) == version.label, it));
        if found.is_some()
            || schema
                .references
                .iter()
                .any(|it| is_provisional(it.version))
        {
            return Ok(found);
        }

        let query = SchemaQuery::LookUp {
            subject: version.subject.clone(),
            schema: schema.clone(),
            deleted: false,
        };
        match ask(connection, query, SchemaReply::into_version).await {
            Ok(found) => Ok(Some(found.version)),
            Err(error) if error.status() == ExitStatus::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Refuses a version that the registry would refuse. Returns the reason if its compatibility is unknown.
    async fn check_new(
        &self,
        plan: &Plan<'_>,
        version: &Version,
        schema: &Schema,
        settings: SubjectSettings,
    ) -> Result<Option<String>, CommandError> {
        if settings.mode != RegistryMode::ReadWrite {
            return Err(CommandError::failed(format!(
                "subject '{}' accepts no new version in the mode {}",
                version.subject, settings.mode
            )));
        }
        if schema.text.len() > SCHEMA_BYTES_MAX || schema.references.len() > REFERENCES_MAX {
            return Err(CommandError::usage(format!(
                "a schema has at most {SCHEMA_BYTES_MAX} bytes and {REFERENCES_MAX} references"
            )));
        }
        for reference in &schema.references {
            if !self
                .history
                .live
                .contains_key(&VersionKey::new(&reference.subject, reference.version))
            {
                return Err(missing(reference));
            }
        }

        let mut unchecked = None;
        let level = match (version.compatibility, settings.own.compatibility) {
            (Some(level), _) => level,
            (None, None) => settings.compatibility,
            (None, Some(_)) => {
                let admin = plan.connection.admin();
                let query = SchemaQuery::Settings(None);
                match Registry::ask(&admin, query, SchemaReply::into_settings).await {
                    Ok(global) => global.compatibility,
                    Err(RegistryFault::Cluster(error)) if plan.may_skip_validation(&error) => {
                        unchecked = Some(error.to_string());
                        Compatibility::None
                    }
                    Err(fault) => return Err(explain(&fault, Some(plan.connection))),
                }
            }
        };

        self.history
            .check(&*self.parsers, &version.subject, schema, level)
            .await?;
        Ok(unchecked)
    }

    /// Returns the provisional number of the new version.
    fn plan_registration<'a>(
        &mut self,
        plan: &mut Plan<'a>,
        version: &'a Version,
        mut schema: Schema,
        unchecked: Option<String>,
    ) -> u32 {
        let mut change = Change::new(Action::Create, "schema", version.subject.as_str());
        change.compare("type", None, Some(schema.schema_type));
        let predecessor = self
            .history
            .latest(&version.subject)
            .filter(|&it| !is_provisional(it));
        change.compare("after_version", None, predecessor);
        change.unchecked = unchecked;
        if let Some((_, previous)) = self.history.versions(&version.subject).next() {
            change.schema_diff = schema_diff::between(previous, &schema);
        }

        let provisional = self.history.add(&version.subject, schema.clone());
        let registered = Rc::clone(&self.registered);
        let connection = plan.connection;
        let work = async move {
            for reference in schema
                .references
                .iter_mut()
                .filter(|it| is_provisional(it.version))
            {
                reference.version = registered.borrow()[&reference.version];
            }

            let request = SchemaChange::Register(version.subject.clone(), schema);
            let added = ask(connection, request, SchemaReply::into_version).await?;
            registered.borrow_mut().insert(provisional, added.version);
            Ok(())
        };

        plan.steps
            .push(Step::new(Some(&version.origin), vec![change], work));
        provisional
    }
}

/// Earlier releases stored the carriage returns of a file.
fn has_same_lines(stored: &Schema, schema: &Schema) -> bool {
    stored.schema_type == schema.schema_type
        && stored.references == schema.references
        && stored.text.lines().eq(schema.text.lines())
}

fn missing(reference: &SchemaReference) -> CommandError {
    CommandError::usage(format!(
        "the reference '{}' names a version of '{}' that neither the file nor the cluster has",
        reference.name, reference.subject
    ))
}

pub(super) async fn export(connection: &Connection) -> Result<Vec<Section>, CommandError> {
    let history = History::load(connection).await?;
    let keys = history.in_use();
    let referenced = BTreeSet::from_iter(keys.iter().flat_map(|key| history.imports(key)));

    let mut sections = Vec::new();
    for key in keys {
        let schema = &history.live[key];
        let mut section = Section::new("schema");
        section.put("subject", key.subject.as_str());
        if referenced.contains(key) || history.latest(&key.subject) != Some(key.number) {
            section.put("version", key.number);
        }

        if let Some(level) = settings_of(connection, Some(&key.subject))
            .await?
            .own
            .compatibility
        {
            section.put("compatibility", level.to_string().to_lowercase());
        }
        if !schema.references.is_empty() {
            let references = toml::Value::try_from(&schema.references);
            section.put(
                "references",
                references.expect("references consist of text and numbers"),
            );
        }

        section.put("type", schema.schema_type.to_string().to_lowercase());
        section.put("text", &*schema.text);
        sections.push(section);
    }
    Ok(sections)
}
