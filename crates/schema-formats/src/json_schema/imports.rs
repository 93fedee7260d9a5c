//! Answers the requests of `jsonschema` for other documents from the imports of a schema.
//!
//! Invariant: nothing is fetched. An unknown URI yields a placeholder, which `graph.rs` reports with the place of the
//! `$ref`. An unused definition may therefore have a dangling reference, as at Confluent.

use std::error::Error;
use std::sync::Arc;

use jsonschema::{Draft, Retrieve, Uri, uri};
use serde_json::{Value, json};

use super::{lenience, settle_draft};
use crate::error::Invalid;
use crate::json_text;

/// The location of the schema itself, against which relative references resolve unless it has an `$id`.
pub(super) const BASE_URI: &str = "registry:///";
/// The only key of the placeholder.
pub(super) const PLACEHOLDER_KEY: &str = "floe:unresolved";

#[derive(Clone, Default)]
pub(super) struct Imports(Arc<[Import]>);

struct Import {
    /// The name of the reference, as an absolute URI.
    uri: String,
    id: Option<String>,
    json: Value,
}

impl Imports {
    pub(super) fn new(texts: &[(String, Arc<str>)], draft: Draft) -> Result<Self, Invalid> {
        let mut imports = Vec::new();
        for (name, text) in texts {
            let mut json = json_text::parse(text).map_err(|error| error.in_import(name))?;
            lenience::repair(&mut json);
            let draft = settle_draft(&mut json, draft);

            imports.push(Import {
                uri: absolute(name).unwrap_or_else(|| name.clone()),
                id: draft.create_resource_ref(&json).id().and_then(absolute),
                json,
            });
        }

        Ok(Self(imports.into()))
    }

    fn find(&self, uri: &str) -> Option<&Import> {
        let Self(imports) = self;
        if let Some(named) = imports.iter().find(|import| import.uri == uri) {
            return Some(named);
        }
        if let Some(identified) = imports
            .iter()
            .find(|import| import.id.as_deref() == Some(uri))
        {
            return Some(identified);
        }

        // A relative name is relative to the `$id` of whichever document uses it, so only its path can be matched.
        let ends_with_name = |import: &&Import| {
            let path = import.uri.strip_prefix(BASE_URI);
            path.and_then(|path| uri.strip_suffix(path))
                .is_some_and(|directory| directory.ends_with('/'))
        };
        imports
            .iter()
            .filter(ends_with_name)
            .max_by_key(|import| import.uri.len())
    }
}

impl Retrieve for Imports {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        Ok(match self.find(uri.as_str()) {
            Some(import) => import.json.clone(),
            None => json!({ PLACEHOLDER_KEY: true }),
        })
    }
}

fn absolute(name: &str) -> Option<String> {
    let base = uri::from_str(BASE_URI).ok()?;
    let document = lenience::as_uri(name.split('#').next()?);
    let resolved = uri::resolve_against(&base.borrow(), &document).ok()?;
    Some(resolved.as_str().to_owned())
}
