//! Reads the schema that `floe schema add` and `floe schema check` are given.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use floe_client::schema::{Schema, SchemaReference, SchemaType, Subject};
use floe_model::schema::SCHEMA_BYTES_MAX;
use floe_process::failure::CommandError;

use crate::arguments::{ConnectArgs, OutputArgs};

/// Arguments of `floe schema add` and `floe schema check`.
#[derive(Args, Debug)]
pub(crate) struct SourceArgs {
    /// The subject, such as orders-value
    pub(super) subject: Subject,
    /// The file with the schema, or - for stdin
    file: PathBuf,
    /// The format: avro, protobuf or json [default: by the extension .avsc, .proto or .json]
    #[arg(long = "type", value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// A schema that this one imports under the name NAME; can be repeated [default version: the latest]
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let (name, place) = text
        .split_once('=')
        .ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let numbered = place
        .rsplit_once(':')
        .and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((place, 0));
    Ok(SchemaReference {
        name: name.to_owned(),
        subject: subject.parse().map_err(|why| format!("{why}"))?,
        version,
    })
}

/// Reads a text file of at most `bytes_max`, or stdin for `-`. A byte order mark is dropped and every line ends with a line
/// feed, so that every checkout of a file gives the same text.
pub(crate) fn read_text(path: &Path, bytes_max: usize) -> Result<String, CommandError> {
    let too_long = || io::Error::other(format!("it has more than {bytes_max} bytes"));
    let read = || {
        // Carriage returns at most double the size.
        let limit = 2 * bytes_max as u64 + 1;
        let mut bytes = Vec::new();
        match path == Path::new("-") {
            true => io::stdin().take(limit).read_to_end(&mut bytes)?,
            false => std::fs::File::open(path)?
                .take(limit)
                .read_to_end(&mut bytes)?,
        };
        if bytes.len() as u64 == limit {
            return Err(too_long());
        }

        let text = String::from_utf8(bytes)
            .map_err(|_| io::Error::other("it is not UTF-8; save it with that encoding"))?;
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        // After a lone carriage return, a Protobuf comment would swallow the rest of the schema.
        let text = text.replace('\r', "\n");
        if text.len() > bytes_max {
            return Err(too_long());
        }
        Ok(text)
    };
    read().map_err(|error| CommandError::usage(format!("cannot read {}: {error}", path.display())))
}

fn is_json_schema(text: &str) -> bool {
    let json: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    !json["schema"].is_string()
        && !matches!(json["type"].as_str(), Some("record" | "enum" | "fixed"))
}

/// The format that a file's extension stands for.
pub(crate) fn type_of(file: &Path, text: &str) -> Option<SchemaType> {
    match file.extension()?.to_ascii_lowercase().to_str()? {
        "avsc" | "avro" => Some(SchemaType::Avro),
        "proto" => Some(SchemaType::Protobuf),
        // Avro schemas and saved responses of a registry are valid JSON schemas too.
        "json" if is_json_schema(text) => Some(SchemaType::Json),
        _ => None,
    }
}

impl SourceArgs {
    pub(super) fn read(&self) -> Result<Schema, CommandError> {
        let text = read_text(&self.file, SCHEMA_BYTES_MAX)?;
        let Some(schema_type) = self.schema_type.or_else(|| type_of(&self.file, &text)) else {
            return Err(
                CommandError::usage("cannot tell the schema's format from the file")
                    .next("pass one of:  --type avro,  --type protobuf,  --type json"),
            );
        };

        Ok(Schema {
            schema_type,
            text: text.into(),
            references: self.references.clone(),
        })
    }
}
