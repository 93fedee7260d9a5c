//! JSON Schema, from draft 4 to 2020-12.
//!
//! Invariants:
//! - `$ref` resolves only to the schema, its imports and the built-in meta-schemas.
//! - The normal form is the schema's own JSON with sorted keys.
//! - The guards run before `jsonschema` compiles a schema or validates a document.

mod compare;
mod graph;
mod guards;
mod imports;
mod lenience;
mod node;
mod objects;
mod scalars;

use floe_model::schema::ResolvedSchema;
use jsonschema::{Draft, PatternOptions, Registry, ValidationError, Validator};
use serde_json::Value;

pub(crate) use self::compare::compare;
use self::imports::{BASE_URI, Imports};
use self::node::{Node, ROOT};
use crate::error::Invalid;
use crate::json_text;

/// The backtracking steps of one match. Patterns without lookaround or backreferences never backtrack.
const BACKTRACKS_MAX: usize = 100_000;
/// The size of one compiled pattern.
const PATTERN_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Schema {
    nodes: Vec<Node>,
    validator: Validator,
}

/// Returns the schema and its normal form.
pub(crate) fn parse(source: &ResolvedSchema) -> Result<(Schema, String), Invalid> {
    let mut json = json_text::parse(&source.text)?;
    let normal_form = json_text::canonical(&json);
    lenience::repair(&mut json);
    let draft = settle_draft(&mut json, Draft::Draft7);
    let imports = Imports::new(&source.imports, draft)?;
    let registry = Registry::new()
        .add(BASE_URI, draft.create_resource_ref(&json))
        .and_then(|builder| builder.retriever(imports.clone()).draft(draft).prepare())
        .map_err(|error| Invalid::at("#", error))?;
    let mut nodes = graph::build(&registry)?;
    guards::check_schema(&mut nodes)?;
    let validator = validator(&json, draft, imports)?;
    Ok((Schema { nodes, validator }, normal_form))
}

impl Schema {
    /// Validates a document. The payload is its compact text.
    pub(crate) fn encode(&self, document: &str) -> Result<Vec<u8>, Invalid> {
        let json = json_text::parse(document)?;
        guards::check_document(&self.nodes, &json)?;
        self.validator.validate(&json).map_err(|error| {
            let path = error.instance_path().as_str().replace('/', ".");
            Invalid::at(path, reason(&error)).in_document()
        })?;
        Ok(json_text::compact(document.as_bytes())?.into_bytes())
    }
}

/// Returns the document's draft. As at Confluent, a `$schema` that names no particular draft is ignored.
fn settle_draft(json: &mut Value, default: Draft) -> Draft {
    let Some(uri) = json.get("$schema").and_then(Value::as_str) else {
        return default;
    };
    let draft = Draft::from_schema_uri(uri);
    if draft != Draft::Unknown && uri.contains("draft") {
        return draft;
    }
    if let Some(object) = json.as_object_mut() {
        object.remove("$schema");
    }
    default
}

fn validator(json: &Value, draft: Draft, imports: Imports) -> Result<Validator, Invalid> {
    let patterns = PatternOptions::fancy_regex()
        .backtrack_limit(BACKTRACKS_MAX)
        .size_limit(PATTERN_BYTES_MAX);
    jsonschema::options()
        .with_draft(draft)
        .with_base_uri(BASE_URI)
        .with_retriever(imports)
        .with_pattern_options(patterns)
        .build(json)
        .map_err(|error| Invalid::at(format_args!("#{}", error.instance_path()), reason(&error)))
}

/// Leaves out a large value, which would push the reason out of the message.
fn reason(error: &ValidationError<'_>) -> String {
    match error.instance().as_ref() {
        Value::Object(_) | Value::Array(_) => error.masked_with("the value").to_string(),
        Value::String(text) if text.len() > 100 => error.masked_with("the string").to_string(),
        _ => error.to_string(),
    }
}
