//! Decodes the records that commands print or pass to a worker's command, if the user asks for it.

use std::collections::BTreeSet;

use clap::Args;
use floe_broker::MemoryBound;
use floe_client::Message;
use floe_client::schema::SchemaId;
use floe_process::failure::CommandError;
use floe_process::real_env;
use floe_process::stderr::say;
use floe_registry::{Decoded, DecodedRecord, Decoder, Effort};
use floe_server::schemas::supervision::ParserProcess;

use super::registry::{RegistryArgs, explain};
use crate::connect::connection::Connection;

/// The number of schema ids that get each kind of warning.
const WARNINGS_MAX: usize = 10;

/// The options for decoding.
#[derive(Args, Debug)]
pub(crate) struct DecodeArgs {
    /// Print keys and values that have an Avro, Protobuf or JSON schema as JSON. With -o json, add the fields
    /// key_decoded, value_decoded, key_schema_id and value_schema_id
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl DecodeArgs {
    /// Returns a decoder if the options ask for one.
    pub(crate) fn decoder(
        &self,
        connection: &Connection,
        effort: Effort,
    ) -> Result<Option<Decoder>, CommandError> {
        let requested = self.is_requested().then(|| self.open(connection, effort));
        requested.transpose()
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.decode || self.registry.is_external()
    }

    fn open(&self, connection: &Connection, effort: Effort) -> Result<Decoder, CommandError> {
        let env = real_env()?;
        let registry = self.registry.open(connection)?;
        let parsers = ParserProcess::start(&env, MemoryBound::default());

        Ok(Decoder::new(registry, parsers, env.clock, effort))
    }
}

/// The schemas that have had a warning.
#[derive(Default)]
struct Warned {
    ids: BTreeSet<Option<SchemaId>>,
}

impl Warned {
    /// Records a schema, and returns whether it should get a warning.
    fn is_first(&mut self, id: Option<SchemaId>) -> bool {
        self.ids.len() < WARNINGS_MAX && self.ids.insert(id)
    }
}

/// Decodes the records of one command, or does nothing.
pub(crate) struct Decoding {
    decoder: Option<Decoder>,
    undecoded: Warned,
    ambiguous: Warned,
}

impl Decoding {
    pub(crate) fn start(args: &DecodeArgs, connection: &Connection) -> Result<Self, CommandError> {
        Ok(Self::with(args.decoder(connection, Effort::Thorough)?))
    }

    /// Decodes even if the options do not ask for it.
    pub(crate) fn always(args: &DecodeArgs, connection: &Connection) -> Result<Self, CommandError> {
        Ok(Self::with(Some(args.open(connection, Effort::Thorough)?)))
    }

    fn with(decoder: Option<Decoder>) -> Self {
        Self {
            decoder,
            undecoded: Warned::default(),
            ambiguous: Warned::default(),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.decoder.is_some()
    }

    /// One entry for each record.
    pub(crate) async fn all(
        &mut self,
        messages: &[Message],
    ) -> Result<Vec<DecodedRecord>, CommandError> {
        let Some(decoder) = &mut self.decoder else {
            return Ok(vec![DecodedRecord::default(); messages.len()]);
        };

        let decoded = Box::pin(decoder.decode(messages)).await;
        let decoded = decoded.map_err(|fault| {
            explain(&fault, None)
                .next("to print the bytes, omit --decode, --where and --schema-registry")
        })?;

        for (message, record) in messages.iter().zip(&decoded) {
            self.warn(message, record);
        }
        Ok(decoded)
    }

    /// Warns of a value that looks encoded but does not decode, and of a key or value that is ambiguous.
    fn warn(&mut self, message: &Message, record: &DecodedRecord) {
        let Message {
            partition, offset, ..
        } = message;

        if let Some(Decoded {
            id, json: Err(why), ..
        }) = &record.value
            && self.undecoded.is_first(*id)
        {
            say(format_args!(
                "warning: the value at offset {offset} of partition {partition} is not decoded: {why}"
            ));
        }

        for (part, decoded) in [("key", &record.key), ("value", &record.value)] {
            if let Some(decoded) = decoded
                && let Some(why) = &decoded.warning
                && self.ambiguous.is_first(decoded.id)
            {
                say(format_args!(
                    "warning: the {part} at offset {offset} of partition {partition} is ambiguous: {why}"
                ));
            }
        }
    }

    pub(crate) async fn one(&mut self, message: &Message) -> Result<DecodedRecord, CommandError> {
        let mut decoded = self.all(std::slice::from_ref(message)).await?;
        Ok(decoded.pop().unwrap_or_default())
    }
}
