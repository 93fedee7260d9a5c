//! Rewrites a normal form so that each named type is defined at its first use.
//!
//! Java prints every schema that way, so this is what its serializer sends for a schema that has references, or that
//! uses a type before its definition.
//!
//! Invariants:
//! - The result describes the same records. A name with two different definitions is therefore an error.
//! - Each definition is written at most once, and the result is nested no deeper than a schema may be.

use std::collections::BTreeMap;
use std::mem;

use serde_json::Value;

use crate::error::Invalid;
use crate::limits::{JSON_DEPTH_MAX, Limit};

/// Definitions by full name, in which other named types appear only as names.
type Definitions = BTreeMap<String, Value>;

/// What happens to the types that the imports define.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Imported {
    StayNames,
    AreWrittenOut,
}

/// Rewrites `schema`. It and its imports are in normal form.
pub(super) fn define_at_first_use(
    schema: &mut Value,
    imports: &[Value],
    imported: Imported,
) -> Result<(), Invalid> {
    let mut definitions = Definitions::new();
    for import in imports {
        extract(&mut import.clone(), &mut definitions)?;
    }
    let imported_names: Vec<_> = definitions.keys().cloned().collect();

    extract(schema, &mut definitions)?;
    if imported == Imported::StayNames {
        for name in &imported_names {
            definitions.remove(name);
        }
    }

    insert(schema, &mut definitions, 0)
}

/// Whether the JSON of a type defines a name.
pub(super) fn is_definition(json: &Value) -> bool {
    matches!(
        json["type"].as_str(),
        Some("record" | "error" | "enum" | "fixed")
    )
}

/// The types that a type directly contains. The type need not be valid.
pub(super) fn inner_types(json: &mut Value) -> Vec<&mut Value> {
    match json["type"].as_str() {
        Some("array") => json.get_mut("items").into_iter().collect(),
        Some("map") => json.get_mut("values").into_iter().collect(),
        Some("record" | "error") => {
            let fields = json.get_mut("fields").and_then(Value::as_array_mut);
            let fields = fields.into_iter().flatten();
            fields.filter_map(|field| field.get_mut("type")).collect()
        }
        _ => json.as_array_mut().into_iter().flatten().collect(),
    }
}

/// Moves all definitions out of a type, and leaves their names.
fn extract(json: &mut Value, definitions: &mut Definitions) -> Result<(), Invalid> {
    for inner in inner_types(json) {
        extract(inner, definitions)?;
    }
    if !is_definition(json) {
        return Ok(());
    }

    let name = json["name"].as_str().unwrap_or_default().to_owned();
    let definition = mem::replace(json, name.as_str().into());
    if definitions
        .get(&name)
        .is_some_and(|known| *known != definition)
    {
        let reason = format!("the type '{name}' has another definition in a reference");
        return Err(Invalid::new(reason));
    }

    definitions.insert(name, definition);
    Ok(())
}

/// Moves each definition to the first place that names it.
fn insert(json: &mut Value, definitions: &mut Definitions, depth: usize) -> Result<(), Invalid> {
    if depth > JSON_DEPTH_MAX {
        return Err(Limit::Depth(JSON_DEPTH_MAX).into());
    }

    if let Some(definition) = json.as_str().and_then(|name| definitions.remove(name)) {
        *json = definition;
    }

    // The type of a field is inside the record, the list of fields and the field.
    let levels = if is_definition(json) { 3 } else { 1 };
    for inner in inner_types(json) {
        insert(inner, definitions, depth + levels)?;
    }

    Ok(())
}
