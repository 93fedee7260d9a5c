//! Encodes the JSON lines of `floe produce --schema` as a serializer would.

use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use floe_broker::MemoryBound;
use floe_broker::api::SchemaParsers;
use floe_client::Record;
use floe_client::schema::{SchemaId, Subject};
use floe_env::Env;
use floe_model::schema::{JobError, JobOutput, ResolvedSchema, SchemaJob, frame};
use floe_registry::Registry;

use crate::connect::connection::Connection;
use crate::schemas::registry::{RegistryArgs, explain};
use crate::schemas::supervision::ParserProcess;
use crate::ui::failure::{CommandError, ExitStatus};

/// The options of `floe produce` for encoding.
#[derive(Args, Debug)]
pub(super) struct EncodeArgs {
    /// Read each value as JSON, and encode it with the latest schema of this subject. Empty lines are skipped
    #[arg(long, value_name = "SUBJECT", conflicts_with_all = ["input", "tombstone"])]
    schema: Option<Subject>,
    /// Use this version of the subject
    #[arg(long, value_name = "N", requires = "schema")]
    schema_version: Option<u32>,
    /// The Protobuf message of the values [default: the schema's first message]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Read each key as JSON, and encode it with the latest schema of this subject
    #[arg(long, value_name = "SUBJECT", conflicts_with = "input")]
    key_schema: Option<Subject>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The schema of the keys or of the values.
struct Target {
    id: SchemaId,
    schema: ResolvedSchema,
    message: Option<String>,
}

impl Target {
    async fn find(
        registry: &Registry,
        subject: &Subject,
        version: Option<u32>,
        connection: &Connection,
    ) -> Result<Self, CommandError> {
        let explained = |fault| explain(&fault, Some(connection));
        let found = registry
            .version(subject, version)
            .await
            .map_err(explained)?;
        if found.is_deleted {
            let what = format!("version {} of '{subject}' is deleted", found.version);
            return Err(CommandError::new(ExitStatus::NotFound, what));
        }
        Ok(Self {
            id: found.registered.id,
            schema: registry
                .resolve(&found.registered.schema)
                .await
                .map_err(explained)?,
            message: None,
        })
    }

    /// Replaces each part by its encoding, and returns the position and the reason of the first failure.
    async fn encode(
        &self,
        parsers: &dyn SchemaParsers,
        parts: Vec<&mut Option<Bytes>>,
    ) -> Result<(), (usize, String)> {
        let present = parts
            .into_iter()
            .enumerate()
            .filter_map(|(index, part)| Some((index, part.as_mut()?)));
        let present = Vec::from_iter(present);
        // Text that is not UTF-8 is sent as an empty document, which is no JSON either.
        let documents = present
            .iter()
            .map(|(_, bytes)| str::from_utf8(bytes).unwrap_or_default().to_owned());
        let (schema, message) = (self.schema.clone(), self.message.clone());
        let job = SchemaJob::Encode {
            schema,
            message,
            documents: documents.collect(),
        };
        let results = match parsers.run(job).await {
            Ok(JobOutput::Encoded(results)) if results.len() == present.len() => results,
            Ok(_) => {
                return Err((
                    0,
                    "the parser returned the result of another job".to_owned(),
                ));
            }
            Err(JobError::Invalid(why)) => return Err((0, why)),
            Err(error) => return Err((0, format!("this line or a following one: {error}"))),
        };
        for ((index, bytes), result) in present.into_iter().zip(results) {
            let why = |why| {
                if str::from_utf8(bytes).is_ok() {
                    why
                } else {
                    "it is not UTF-8".to_owned()
                }
            };
            let payload = result.map_err(|reason| (index, why(reason)))?;
            *bytes = frame(self.id, &payload).into();
        }
        Ok(())
    }
}

/// Encodes the records of one command.
pub(super) struct Encoder {
    parsers: Arc<dyn SchemaParsers>,
    key: Option<Target>,
    value: Option<Target>,
}

impl Encoder {
    /// Fetches the schemas, or returns `None` if nothing is to be encoded.
    pub(super) async fn open(
        args: &EncodeArgs,
        connection: &Connection,
        env: &Env,
    ) -> Result<Option<Self>, CommandError> {
        if args.schema.is_none() && args.key_schema.is_none() {
            return match args.registry.is_external() {
                true => Err(CommandError::usage(
                    "--schema-registry needs --schema or --key-schema",
                )),
                false => Ok(None),
            };
        }
        let (registry, mut key, mut value) = (args.registry.open(connection)?, None, None);
        if let Some(subject) = &args.key_schema {
            key = Some(Target::find(&registry, subject, None, connection).await?);
        }
        if let Some(subject) = &args.schema {
            let found = Target::find(&registry, subject, args.schema_version, connection).await?;
            value = Some(Target {
                message: args.message.clone(),
                ..found
            });
        }
        let parsers = ParserProcess::start(env, MemoryBound::default());
        Ok(Some(Self {
            parsers,
            key,
            value,
        }))
    }

    /// Encodes records, which have their line numbers. If one does not match its schema, it is removed with all later ones.
    pub(super) async fn encode(
        &self,
        records: &mut Vec<(u64, Record)>,
    ) -> Result<(), CommandError> {
        let mut outcome = Ok(());
        for (target, is_key) in [(&self.key, true), (&self.value, false)] {
            let Some(target) = target.as_ref().filter(|_| !records.is_empty()) else {
                continue;
            };
            let parts = records
                .iter_mut()
                .map(|(_, it)| if is_key { &mut it.key } else { &mut it.value });
            if let Err((index, why)) = target.encode(&*self.parsers, parts.collect()).await {
                let (line, part) = (records[index].0, if is_key { "key" } else { "value" });
                // The parser sees each line as a document of its own.
                let why = why.replace("line 1, column", "column");
                outcome = Err(CommandError::usage(format!(
                    "line {line}: the {part} does not match the schema {}: {why}",
                    target.id
                ))
                .next("write each one as complete JSON on a single line, with the fields of:  floe schema show SUBJECT"));
                records.truncate(index);
            }
        }
        outcome
    }
}
