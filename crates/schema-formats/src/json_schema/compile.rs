//! Compiles a schema into a validator of `jsonschema`.
//!
//! The library checks a schema against its draft's meta-schema, which is stricter than other registries.
//!
//! Invariant: a violation of the meta-schema is tolerated only if the schema's meaning is clear despite it.

use std::sync::OnceLock;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{Draft, PatternOptions, Registry, ValidationError, Validator};
use serde_json::{Value, json};

use super::imports::{BASE_URI, Imports};
use super::reason;
use crate::error::Invalid;

/// The backtracking steps of one match. Patterns without lookaround or backreferences never backtrack.
const BACKTRACKS_MAX: usize = 100_000;
/// The size of one compiled pattern.
const PATTERN_BYTES_MAX: usize = 8 << 20;
/// The keywords that affect no record.
const ANNOTATIONS: [&str; 7] = [
    "$comment",
    "deprecated",
    "description",
    "examples",
    "readOnly",
    "title",
    "writeOnly",
];

/// The schema at [`BASE_URI`], and the imports that it refers to.
pub(super) fn registry(
    json: &Value,
    draft: Draft,
    imports: Imports,
) -> Result<Registry<'_>, Invalid> {
    Registry::new()
        .add(BASE_URI, draft.create_resource_ref(json))
        .and_then(|builder| builder.retriever(imports).draft(draft).prepare())
        .map_err(|error| Invalid::at("#", error))
}

pub(super) fn validator(
    json: &Value,
    draft: Draft,
    imports: Imports,
) -> Result<Validator, Invalid> {
    let patterns = PatternOptions::fancy_regex()
        .backtrack_limit(BACKTRACKS_MAX)
        .size_limit(PATTERN_BYTES_MAX);
    let mut options = jsonschema::options()
        .with_draft(draft)
        .with_base_uri(BASE_URI)
        .with_retriever(imports.clone())
        .with_pattern_options(patterns)
        .with_format("date-time", with_optional_zone("date-time"));
    // Earlier drafts do not know this format, and later ones check none.
    if draft == Draft::Draft7 {
        options = options.with_format("time", with_optional_zone("time"));
    }

    match options.build(json) {
        Ok(validator) => return Ok(validator),
        Err(error) if is_tolerable(&error) => check_meta_schema(json, draft)?,
        Err(error) => return Err(invalid(&error)),
    }

    // The library does not check the target of a reference against the meta-schema.
    let registry = registry(json, draft, imports)?;
    let options = options
        .with_base_uri("urn:floe:entry")
        .with_registry(&registry);
    options
        .build(&json!({ "$ref": BASE_URI }))
        .map_err(|error| invalid(&error))
}

fn check_meta_schema(json: &Value, draft: Draft) -> Result<(), Invalid> {
    let meta_schema = match draft {
        Draft::Draft4 => jsonschema::draft4::meta::validator(),
        Draft::Draft6 => jsonschema::draft6::meta::validator(),
        Draft::Draft7 => jsonschema::draft7::meta::validator(),
        Draft::Draft201909 => jsonschema::draft201909::meta::validator(),
        _ => jsonschema::draft202012::meta::validator(),
    };

    match meta_schema
        .iter_errors(json)
        .find(|error| !is_tolerable(error))
    {
        Some(error) => Err(invalid(&error)),
        None => Ok(()),
    }
}

fn is_tolerable(error: &ValidationError<'_>) -> bool {
    let path = error.instance_path().as_str();
    let keyword = path.rsplit('/').next().unwrap_or_default();

    match error.kind() {
        // Patterns and URIs have a format. One that cannot be used fails when it is compiled.
        ValidationErrorKind::Format { .. } | ValidationErrorKind::UniqueItems => true,
        ValidationErrorKind::MinItems { .. } => keyword == "enum",
        ValidationErrorKind::PropertyNames { error } => is_tolerable(error),
        ValidationErrorKind::AnyOf { context } => {
            context.iter().any(|branch| branch.iter().all(is_tolerable))
        }
        _ => ANNOTATIONS.contains(&keyword),
    }
}

/// Checks a format of RFC 3339, but also accepts a local time, for which pydantic and Jackson declare the same format.
fn with_optional_zone(format: &'static str) -> impl Fn(&str) -> bool + Send + Sync + 'static {
    let strict = OnceLock::new();

    move |text| {
        let strict: &Validator = strict.get_or_init(|| {
            jsonschema::draft7::new(&json!({ "format": format })).expect("the schema is valid")
        });
        strict.is_valid(&Value::from(text)) || strict.is_valid(&Value::from(format!("{text}Z")))
    }
}

fn invalid(error: &ValidationError<'_>) -> Invalid {
    Invalid::at(format_args!("#{}", error.instance_path()), reason(error))
}
