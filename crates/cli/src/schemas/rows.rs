//! What `floe query` and `floe lake` share: the options and the decoder that turn records into rows, and their errors.

use clap::Args;
use floe_broker::MemoryBound;
use floe_client::schema::{SchemaId, Subject};
use floe_client::{Message, TopicName};
use floe_lake::{
    DecodedParts, DecodedValue, LakeError, RecordDecoder, ValueSchema, find_collision,
    matches_pattern, table_name,
};
use floe_model::schema::ValueType;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_registry::{Decoded, DecodedRecord, Decoder, Effort, Registry, RegistryFault};
use floe_server::schemas::supervision::ParserProcess;
use futures::future::BoxFuture;

use super::registry::{self, RegistryArgs};
use crate::connect::connection::{Connection, topic_name};

/// The schema of a topic's plain JSON.
#[derive(Clone, Debug)]
pub(crate) struct PlainSchema {
    pub(crate) topic: String,
    pub(crate) subject: Subject,
}

fn parse_plain_schema(text: &str) -> Result<PlainSchema, String> {
    let (topic, subject) = text.split_once('=').ok_or("expected TOPIC=SUBJECT")?;

    Ok(PlainSchema {
        topic: topic.to_owned(),
        subject: subject.parse().map_err(|error| format!("{error}"))?,
    })
}

/// The options that give values their columns.
#[derive(Args, Debug)]
#[command(mut_arg("schema_registry", |arg| arg.help("Take schemas from this external registry instead of the cluster's")))]
pub(crate) struct RowArgs {
    /// Take the columns of a topic's plain JSON values from the latest schema of a subject; can be repeated
    #[arg(long = "schema", value_name = "TOPIC=SUBJECT", value_parser = parse_plain_schema)]
    pub(crate) schemas: Vec<PlainSchema>,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl RowArgs {
    /// Starts the schema parsers, and checks that the subjects exist and belong to selected topics.
    pub(crate) async fn decoder(
        &self,
        connection: &Connection,
        memory: MemoryBound,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<RegistryDecoder, CommandError> {
        let registry = self.registry.open(connection)?;
        for PlainSchema { topic, subject } in &self.schemas {
            if !is_selected(topic) {
                return Err(CommandError::usage(format!(
                    "--schema names the topic '{topic}', which the command does not read"
                )));
            }

            let latest = registry.version(subject, None).await;
            latest.map_err(|fault| registry::explain(&fault, Some(connection)))?;
        }

        let env = real_env()?;
        let parsers = ParserProcess::start(&env, memory);
        Ok(RegistryDecoder {
            decoder: Decoder::new(registry.clone(), parsers, env.clock, Effort::Lasting),
            registry,
        })
    }

    pub(crate) fn subject_of(&self, topic: &str) -> Option<String> {
        let schema = self.schemas.iter().find(|it| it.topic == topic)?;
        Some(schema.subject.to_string())
    }
}

/// Decodes with a schema registry, and with the parsers in a child process.
pub(crate) struct RegistryDecoder {
    decoder: Decoder,
    registry: Registry,
}

fn unavailable(fault: RegistryFault) -> LakeError {
    match fault {
        RegistryFault::Cluster(error) => LakeError::Cluster(error),
        other => LakeError::Registry(other.to_string()),
    }
}

fn parts_of(record: DecodedRecord) -> DecodedParts {
    let key = record.key.filter(|key| key.warning.is_none());

    DecodedParts {
        key_json: key.and_then(|key| key.json.ok()),
        value: record.value.map(value_of),
    }
}

fn value_of(decoded: Decoded) -> DecodedValue {
    let message_indexes = decoded.message_indexes;

    DecodedValue {
        schema: decoded.id.map(|id| ValueSchema {
            id,
            message_indexes,
        }),
        json: match decoded.warning {
            Some(warning) => Err(format!("the value is ambiguous: {warning}")),
            None => decoded.json,
        },
    }
}

impl RecordDecoder for RegistryDecoder {
    fn decode<'a>(
        &'a mut self,
        messages: &'a [Message],
    ) -> BoxFuture<'a, Result<Vec<DecodedParts>, LakeError>> {
        Box::pin(async move {
            let records = self.decoder.decode(messages).await.map_err(unavailable)?;
            Ok(records.into_iter().map(parts_of).collect())
        })
    }

    fn value_type<'a>(
        &'a mut self,
        schema: &'a ValueSchema,
    ) -> BoxFuture<'a, Result<Result<ValueType, String>, LakeError>> {
        let describing = self
            .decoder
            .value_type(schema.id, schema.message_indexes.clone());
        Box::pin(async move { describing.await.map_err(unavailable) })
    }

    fn latest<'a>(&'a mut self, subject: &'a str) -> BoxFuture<'a, Result<SchemaId, LakeError>> {
        Box::pin(async move {
            let subject = subject.parse::<Subject>();
            let subject = subject.map_err(|error| LakeError::Registry(error.to_string()))?;

            let latest = self.registry.version(&subject, None).await;
            Ok(latest.map_err(unavailable)?.registered.id)
        })
    }
}

/// Refuses a pattern without `*` that names no topic.
pub(crate) async fn check_named_topics(
    connection: &Connection,
    patterns: &[String],
) -> Result<(), CommandError> {
    for name in patterns.iter().filter(|it| !it.contains('*')) {
        topic_name(name, &connection.server)?;

        if let Err(error) = connection.admin().describe_topic(name).await {
            return Err(connection.explain_existing_topic(&error, name).await);
        }
    }
    Ok(())
}

/// The topics that match a pattern or for which `is_wanted` holds.
pub(crate) async fn select_topics(
    connection: &Connection,
    patterns: &[String],
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<TopicName>, CommandError> {
    for pattern in patterns {
        topic_name(&pattern.replace('*', "any"), &connection.server)?;
    }

    let all = connection.admin().topics().await;
    let all = all.map_err(|error| connection.explain(&error))?;
    let mut topics: Vec<TopicName> = all.into_iter().map(|it| it.name).collect();

    // A named topic is the only one for its table, so that a query can choose among topics whose names collide.
    let is_matched = |topic: &str| patterns.iter().any(|it| matches_pattern(it, topic));
    let matched = topics.iter().filter(|it| is_matched(it.as_str()));
    let taken: Vec<String> = matched.map(|it| table_name(it.as_str())).collect();
    topics.retain(|topic| {
        let topic = topic.as_str();
        is_matched(topic) || (is_wanted(topic) && !taken.contains(&table_name(topic)))
    });

    if let Some([first, second]) = find_collision(&topics) {
        let table = table_name(first.as_str());
        return Err(CommandError::usage(format!(
            "the topics '{first}' and '{second}' would both be the table {table}"
        ))
        .next("select only one of them with --topics"));
    }
    Ok(topics)
}

pub(crate) fn explain(connection: &Connection, error: &LakeError) -> CommandError {
    let status = match error {
        LakeError::Cluster(error) => return connection.explain(error),
        LakeError::NoTable(_) => ExitStatus::NotFound,
        _ if error.is_transient() => ExitStatus::Unavailable,
        _ => ExitStatus::Failed,
    };
    CommandError::new(status, error.to_string())
}
