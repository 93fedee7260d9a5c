//! JSON Schema, from draft 4 to 2020-12.
//!
//! Invariants:
//! - `$ref` resolves only to the schema, its imports and the built-in meta-schemas.
//! - The normal form is the schema's own JSON with sorted keys.
//! - The guards run before `jsonschema` compiles a schema or validates a document.

mod columns;
mod compare;
mod compile;
mod graph;
mod guards;
mod imports;
mod lenience;
mod node;
mod objects;
mod patterns;
mod scalars;

use floe_model::schema::ResolvedSchema;
use jsonschema::{Draft, ValidationError, Validator};
use serde_json::Value;

pub(crate) use self::columns::columns;
pub(crate) use self::compare::compare;
use self::compile::validator;
use self::imports::Imports;
use self::node::{Node, ROOT};
use crate::error::Invalid;
use crate::json_text;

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

    let registry = compile::registry(&json, draft, imports.clone())?;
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

/// Leaves out a large value, which would push the reason out of the message.
fn reason(error: &ValidationError<'_>) -> String {
    match error.instance().as_ref() {
        Value::Object(_) | Value::Array(_) => error.masked_with("the value").to_string(),
        Value::String(text) if text.len() > 100 => error.masked_with("the string").to_string(),
        _ => error.to_string(),
    }
}
