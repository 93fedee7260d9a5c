//! Encodes the JSON lines of `floe produce --schema` as a serializer would.

use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use floe_broker::MemoryBound;
use floe_broker::api::SchemaParsers;
use floe_client::Record;
use floe_client::schema::Subject;
use floe_env::Env;
use floe_model::schema::JobError;
use floe_process::failure::CommandError;
use floe_registry::Encoder as PartEncoder;
use floe_server::schemas::supervision::ParserProcess;

use crate::connect::connection::Connection;
use crate::schemas::registry::{RegistryArgs, explain};

/// The options of `floe produce` for encoding.
#[derive(Args, Debug)]
pub(super) struct EncodeArgs {
    /// Read each value as JSON, and encode it with the latest schema of this subject. Blank lines are skipped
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

/// The first key or value that could not be encoded.
struct Mismatch {
    index: usize,
    why: String,
}

/// Replaces each key or value by its encoding, up to the first mismatch.
async fn encode_parts(
    encoder: &PartEncoder,
    parsers: &dyn SchemaParsers,
    parts: Vec<&mut Option<Bytes>>,
) -> Result<(), Mismatch> {
    let present: Vec<_> = parts
        .into_iter()
        .enumerate()
        .filter_map(|(index, part)| Some((index, part.as_mut()?)))
        .collect();

    // Text that is not UTF-8 is sent as an empty document, which is no JSON either.
    let documents = present
        .iter()
        .map(|(_, bytes)| str::from_utf8(bytes).unwrap_or_default().to_owned())
        .collect();
    let results = encoder.encode(parsers, documents).await.map_err(|error| {
        let why = match error {
            JobError::Invalid(why) => why,
            other => format!("this line or a following one: {other}"),
        };
        Mismatch { index: 0, why }
    })?;

    for ((index, bytes), result) in present.into_iter().zip(results) {
        match result {
            Ok(encoded) => *bytes = encoded.into(),
            Err(why) if str::from_utf8(bytes).is_ok() => return Err(Mismatch { index, why }),
            Err(_) => {
                let why = "it is not UTF-8".to_owned();
                return Err(Mismatch { index, why });
            }
        }
    }

    Ok(())
}

/// Encodes the records of one command.
pub(super) struct Encoder {
    parsers: Arc<dyn SchemaParsers>,
    key: Option<PartEncoder>,
    value: Option<PartEncoder>,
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

        let registry = args.registry.open(connection)?;
        let explained = |fault| explain(&fault, Some(connection));

        let mut key = None;
        if let Some(subject) = &args.key_schema {
            let found = PartEncoder::find(&registry, subject, None).await;
            key = Some(found.map_err(explained)?);
        }

        let mut value = None;
        if let Some(subject) = &args.schema {
            let found = PartEncoder::find(&registry, subject, args.schema_version).await;
            value = Some(found.map_err(explained)?.with_message(args.message.clone()));
        }

        let parsers = ParserProcess::start(env, MemoryBound::default());
        Ok(Some(Self {
            parsers,
            key,
            value,
        }))
    }

    pub(super) fn encodes_values(&self) -> bool {
        self.value.is_some()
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
            if let Err(Mismatch { index, why }) =
                encode_parts(target, &*self.parsers, parts.collect()).await
            {
                let (line, part) = (records[index].0, if is_key { "key" } else { "value" });
                // The parser sees each line as a document of its own.
                let why = why.replace("line 1, column", "column");
                outcome = Err(CommandError::usage(format!(
                    "line {line}: the {part} does not match the schema {}: {why}",
                    target.id()
                ))
                .next("write each one as complete JSON on a single line, with the fields of:  floe schema show SUBJECT"));
                records.truncate(index);
            }
        }
        outcome
    }
}
