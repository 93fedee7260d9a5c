//! A parsed schema of any format, which passes each operation to its format.
//!
//! Invariant: a record that fails to convert does not affect the other records of its job, unless they exceed the job's
//! output limit together.

use floe_model::schema::{DecodedJson, ResolvedSchema, SchemaType, ValueType};
use sha2::{Digest, Sha256};

use crate::error::Invalid;
use crate::findings::Findings;
use crate::limits::{JOB_OUTPUT_BYTES_MAX, Limit, RECORD_BYTES_MAX};
use crate::{avro, json_schema, json_text, protobuf};

/// A valid schema with its imports.
pub(crate) struct Parsed {
    /// The SHA-256 of the normal form.
    pub(crate) digest: [u8; 32],
    schema_type: SchemaType,
    format: Format,
}

enum Format {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(json_schema::Schema),
}

impl Parsed {
    pub(crate) fn new(source: &ResolvedSchema) -> Result<Self, Invalid> {
        let (format, normal_form) = match source.schema_type {
            SchemaType::Avro => {
                let (schema, normal_form) = avro::parse(source)?;
                (Format::Avro(schema), normal_form)
            }
            SchemaType::Protobuf => {
                let (schema, normal_form) = protobuf::parse(source)?;
                (Format::Protobuf(schema), normal_form)
            }
            SchemaType::Json => {
                let (schema, normal_form) = json_schema::parse(source)?;
                (Format::Json(schema), normal_form)
            }
        };

        Ok(Self {
            digest: Sha256::digest(normal_form).into(),
            schema_type: source.schema_type,
            format,
        })
    }

    /// The text to store instead of `given`, if that is a Protobuf descriptor or Avro with comments.
    pub(crate) fn printed(&self, given: &str) -> Option<String> {
        match &self.format {
            Format::Protobuf(schema) => schema.printed.clone(),
            Format::Avro(_) => avro::without_comments(given),
            Format::Json(_) => None,
        }
    }

    pub(crate) fn numbering(&self) -> Option<[u8; 32]> {
        match &self.format {
            Format::Protobuf(schema) => schema.numbering(),
            Format::Avro(_) | Format::Json(_) => None,
        }
    }

    pub(crate) fn print(&self) -> Result<String, Invalid> {
        match &self.format {
            Format::Protobuf(schema) => schema.normal_form(),
            Format::Avro(_) | Format::Json(_) => {
                Err(Invalid::new("only a Protobuf schema can be printed"))
            }
        }
    }

    /// The reasons why this schema cannot read all records of `writer`.
    pub(crate) fn compare(&self, writer: &Self) -> Findings {
        let findings = match (&self.format, &writer.format) {
            (Format::Avro(reader), Format::Avro(writer)) => avro::compare(reader, writer),
            (Format::Json(reader), Format::Json(writer)) => json_schema::compare(reader, writer),
            (Format::Protobuf(reader), Format::Protobuf(writer)) => {
                Ok(protobuf::compare(reader, writer))
            }
            _ => Ok(Findings::unplaced(format!(
                "the reader's schema has the format {}, but the writer's schema has the format {}",
                self.schema_type, writer.schema_type
            ))),
        };

        let findings = findings.unwrap_or_else(|limit| {
            Findings::unplaced(format!(
                "the reader's schema and the writer's schema are too complex to compare: {limit}"
            ))
        });
        findings.or_at("schema")
    }

    pub(crate) fn serialize(&self, source: &ResolvedSchema) -> Result<String, Invalid> {
        match &self.format {
            Format::Protobuf(schema) => schema.serialize(source),
            Format::Avro(_) | Format::Json(_) => {
                Err(Invalid::new("only a Protobuf schema has a serialized form"))
            }
        }
    }

    pub(crate) fn columns(&self, message_indexes: &[u8]) -> Result<ValueType, Invalid> {
        match &self.format {
            Format::Avro(schema) => Ok(avro::columns(schema)),
            Format::Protobuf(schema) => protobuf::columns(schema, message_indexes),
            Format::Json(schema) => Ok(json_schema::columns(schema)),
        }
    }

    pub(crate) fn decode(
        &self,
        payloads: &[Vec<u8>],
    ) -> Result<Vec<Result<DecodedJson, String>>, Invalid> {
        Ok(match &self.format {
            Format::Avro(schema) => {
                let wire = avro::Wire::new(schema)?;
                let codec = wire.codec()?;
                convert_each(payloads, |payload| {
                    codec.decode(payload).map(DecodedJson::from)
                })
            }
            Format::Protobuf(schema) => {
                convert_each(payloads, |payload| protobuf::decode(schema, payload))
            }
            Format::Json(_) => convert_each(payloads, |payload| {
                json_text::compact(payload).map(DecodedJson::from)
            }),
        })
    }

    pub(crate) fn encode(
        &self,
        message: Option<&str>,
        documents: &[String],
    ) -> Result<Vec<Result<Vec<u8>, String>>, Invalid> {
        Ok(match (&self.format, message) {
            (Format::Protobuf(schema), _) => {
                let message = schema.message_named(message)?;
                convert_each(documents, |document| {
                    protobuf::encode(schema, &message, document)
                })
            }
            (_, Some(_)) => {
                return Err(Invalid::new("only a Protobuf schema has named messages"));
            }
            (Format::Avro(schema), None) => {
                let wire = avro::Wire::new(schema)?;
                let codec = wire.codec()?;
                convert_each(documents, |document| codec.encode(document))
            }
            (Format::Json(schema), None) => {
                convert_each(documents, |document| schema.encode(document))
            }
        })
    }
}

/// Converts the records of one job, within the size limits of a record and of the job.
fn convert_each<I: AsRef<[u8]>, O: AsRef<[u8]>>(
    inputs: &[I],
    convert: impl Fn(&I) -> Result<O, Invalid>,
) -> Vec<Result<O, String>> {
    let mut total = 0;
    let mut convert_one = |input: &I| -> Result<O, Invalid> {
        if total >= JOB_OUTPUT_BYTES_MAX {
            return Err(Limit::JobOutput.into());
        }
        if input.as_ref().len() > RECORD_BYTES_MAX {
            return Err(Limit::RecordSize.into());
        }

        let output = convert(input)?;
        if output.as_ref().len() > RECORD_BYTES_MAX {
            return Err(Limit::RecordSize.into());
        }

        total += output.as_ref().len();
        Ok(output)
    };

    inputs
        .iter()
        .map(|input| convert_one(input).map_err(|invalid| invalid.to_string()))
        .collect()
}
