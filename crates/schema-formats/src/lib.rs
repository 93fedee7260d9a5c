//! Parses, compares and applies the Avro, Protobuf and JSON schemas of the schema registry.
//!
//! This is the only crate that uses the parser libraries. [`Parsers::run`] performs one [`SchemaJob`].
//!
//! Invariants:
//! - Nothing here does I/O or reads a clock. In particular, no file or URL that a schema names is opened.
//! - The output depends only on the job, and not on the cache or on the order of a hash table.
//! - Input that is too deep or that expands too far is refused. The limits are in `limits.rs`.
//! - Digests are stored, so changing a normal form requires a feature level.

mod avro;
mod cache;
mod columns;
mod document;
mod error;
mod findings;
mod format;
mod json_schema;
mod json_text;
mod limits;
mod number;
mod protobuf;

use floe_model::schema::{JobError, JobOutput, ResolvedSchema, SchemaJob};
use sha2::{Digest, Sha256};

use self::cache::Cache;
use self::error::Invalid;

/// The stack that the calling thread needs for the deepest input, also in an unoptimized build.
pub const STACK_BYTES: usize = 64 << 20;

/// Runs schema jobs, and caches the most recently used schemas.
#[derive(Default)]
pub struct Parsers {
    cache: Cache,
}

impl Parsers {
    /// Runs one job. The calling thread needs a stack of [`STACK_BYTES`].
    ///
    /// # Errors
    ///
    /// Returns [`JobError::Invalid`] if a schema is invalid, or if the job does not apply to it.
    pub fn run(&mut self, job: &SchemaJob) -> Result<JobOutput, JobError> {
        self.output(job)
            .map_err(|invalid| JobError::Invalid(invalid.to_string()))
    }

    fn output(&mut self, job: &SchemaJob) -> Result<JobOutput, Invalid> {
        Ok(match job {
            SchemaJob::Normalize(schema) => {
                let parsed = self.cache.parsed(schema)?;
                JobOutput::Normalized {
                    digest: parsed.digest,
                    numbering: parsed.numbering(),
                    printed: parsed.printed(&schema.text),
                }
            }
            SchemaJob::Print(schema) => JobOutput::Printed(self.cache.parsed(schema)?.print()?),
            SchemaJob::Expand(schema) => {
                JobOutput::Expanded(Sha256::digest(avro::expanded(schema)?).into())
            }
            SchemaJob::Compare { reader, writer } => {
                JobOutput::Compared(self.compare(reader, writer)?)
            }
            SchemaJob::Serialize(schema) => {
                JobOutput::Serialized(self.cache.parsed(schema)?.serialize(schema)?)
            }
            SchemaJob::Decode { schema, payloads } => {
                JobOutput::Decoded(self.cache.parsed(schema)?.decode(payloads)?)
            }
            SchemaJob::Columns {
                schema,
                message_indexes,
            } => JobOutput::Columns(self.cache.parsed(schema)?.columns(message_indexes)?),
            SchemaJob::Encode {
                schema,
                message,
                documents,
            } => {
                let schema = self.cache.parsed(schema)?;
                JobOutput::Encoded(schema.encode(message.as_deref(), documents)?)
            }
        })
    }

    fn compare(
        &mut self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
    ) -> Result<Vec<String>, Invalid> {
        let parsed_reader = self.cache.parsed(reader)?;
        let parsed_writer = self.cache.parsed(writer)?;

        // Equal schemas are compatible even if they are too complex to compare.
        if reader.schema_type == writer.schema_type
            && parsed_reader.digest == parsed_writer.digest
            && reader.imports == writer.imports
        {
            return Ok(Vec::new());
        }

        Ok(parsed_reader.compare(&parsed_writer).into_messages())
    }
}

#[cfg(test)]
mod tests;
