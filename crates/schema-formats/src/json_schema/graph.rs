//! Converts the subschemas that are reachable from a schema's root to [`Node`]s.
//!
//! Invariants:
//! - Each subschema is converted once, from a queue, so chains and cycles of references use no stack.
//! - A keyword counts only in the drafts that define it. A malformed one is skipped, because `jsonschema` reports it.

use std::collections::{BTreeMap, VecDeque};
use std::ptr;
use std::sync::Arc;

use jsonschema::{Draft, Registry, Uri, uri};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::imports::{BASE_URI, PLACEHOLDER_KEY};
use super::node::{Form, Node, NodeId, TYPE_NAMES, Types, type_of};
use crate::error::{Invalid, clipped};
use crate::json_text::{canonical, kind_of};

const NODES_MAX: usize = 50_000;

/// These tables have the first draft of each keyword. This one lists those without subschemas.
const PLAIN: [(&str, u16); 17] = [
    ("minimum", 4),
    ("maximum", 4),
    ("exclusiveMinimum", 4),
    ("exclusiveMaximum", 4),
    ("multipleOf", 4),
    ("minLength", 4),
    ("maxLength", 4),
    ("pattern", 4),
    ("minItems", 4),
    ("maxItems", 4),
    ("uniqueItems", 4),
    ("minProperties", 4),
    ("maxProperties", 4),
    ("required", 4),
    ("dependentRequired", 2019),
    ("minContains", 2019),
    ("maxContains", 2019),
];
const WITH_ONE_SUBSCHEMA: [(&str, u16); 9] = [
    ("additionalProperties", 4),
    ("not", 4),
    ("propertyNames", 6),
    ("contains", 6),
    ("if", 7),
    ("then", 7),
    ("else", 7),
    ("unevaluatedProperties", 2019),
    ("unevaluatedItems", 2019),
];
const WITH_NAMED_SUBSCHEMAS: [(&str, u16); 3] = [
    ("properties", 4),
    ("patternProperties", 4),
    ("dependentSchemas", 2019),
];
const REFERENCES: [(&str, u16); 3] = [("$ref", 4), ("$recursiveRef", 2019), ("$dynamicRef", 2020)];

/// A subschema and its surroundings.
struct Site<'a> {
    json: &'a Value,
    base: Arc<Uri<String>>,
    draft: Draft,
    place: String,
}

impl<'a> Site<'a> {
    fn version(&self) -> u16 {
        match self.draft {
            Draft::Draft4 => 4,
            Draft::Draft6 => 6,
            Draft::Draft7 => 7,
            Draft::Draft201909 => 2019,
            _ => 2020,
        }
    }

    /// The value of a keyword, if this subschema's draft defines it.
    fn get(&self, keyword: &str, first_version: u16) -> Option<&'a Value> {
        if self.version() < first_version {
            return None;
        }
        self.json.get(keyword)
    }
}

struct Builder<'a> {
    registry: &'a Registry<'a>,
    nodes: Vec<Node>,
    /// Subschemas are identified by their address.
    ids: BTreeMap<*const Value, NodeId>,
    queue: VecDeque<(NodeId, Site<'a>)>,
}

pub(super) fn build<'a>(registry: &'a Registry<'a>) -> Result<Vec<Node>, Invalid> {
    let mut builder = Builder {
        registry,
        nodes: vec![Node::new("#", Form::Keywords, Vec::new())],
        ids: BTreeMap::new(),
        queue: VecDeque::new(),
    };

    let base = uri::from_str(BASE_URI).map_err(Invalid::new)?;
    builder.reference(&base, BASE_URI, "#")?;

    while let Some((id, site)) = builder.queue.pop_front() {
        let node = builder.convert(&site);
        builder.nodes[id] = node.map_err(|error| error.or_at(&site.place))?;
    }

    Ok(builder.nodes)
}

impl<'a> Builder<'a> {
    fn add(&mut self, node: Node) -> Result<NodeId, Invalid> {
        if self.nodes.len() > NODES_MAX {
            let reason = format!("the schema has more than {NODES_MAX} subschemas");
            return Err(Invalid::new(reason));
        }

        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// Returns the id of a subschema. A new one has a placeholder until its turn in the queue.
    fn enqueue(&mut self, site: Site<'a>) -> Result<NodeId, Invalid> {
        if let Some(id) = self.ids.get(&ptr::from_ref(site.json)) {
            return Ok(*id);
        }

        let id = self.add(Node::new("", Form::Keywords, Vec::new()))?;
        self.ids.insert(site.json, id);
        self.queue.push_back((id, site));
        Ok(id)
    }

    /// Enqueues a nested subschema, which may declare its own draft and base URI.
    fn child(&mut self, parent: &Site<'a>, json: &'a Value, path: &str) -> Result<NodeId, Invalid> {
        let draft = parent.draft.detect(json);
        let base = match draft.create_resource_ref(json).id() {
            Some(id) => {
                Arc::new(uri::resolve_against(&(*parent.base).borrow(), id).map_err(Invalid::new)?)
            }
            None => parent.base.clone(),
        };

        let place = clipped(format!("{}/{path}", parent.place));
        self.enqueue(Site {
            json,
            base,
            draft,
            place,
        })
    }

    /// Enqueues the target of the reference at the place `from`.
    fn reference(
        &mut self,
        base: &Uri<String>,
        target: &str,
        from: &str,
    ) -> Result<NodeId, Invalid> {
        let lookup = self.registry.resolver(base.clone()).lookup(target);
        let target = &*percent_decode_str(target).decode_utf8_lossy();
        let (json, resolver, draft) = match lookup {
            Ok(found) if found.contents().get(PLACEHOLDER_KEY).is_none() => found.into_inner(),
            _ => {
                return Err(Invalid::new(format_args!(
                    "'{target}' is neither in the schema nor in its references; URLs and files are never loaded"
                )));
            }
        };

        let (document, pointer) = target.split_once('#').unwrap_or((target, ""));
        let document = match document {
            "" | BASE_URI => from.split('#').next().unwrap_or_default(),
            other => other,
        };

        self.enqueue(Site {
            json,
            base: resolver.base_uri(),
            draft,
            place: clipped(format!("{document}#{pointer}")),
        })
    }

    fn convert(&mut self, site: &Site<'a>) -> Result<Node, Invalid> {
        let mut own = Node::new(&site.place, Form::Keywords, Vec::new());
        match site.json {
            Value::Bool(true) | Value::Object(_) => {}
            Value::Bool(false) => own.types = 0,
            other => {
                let found = kind_of(other);
                let reason = format!("a schema is an object or a boolean, but this is {found}");
                return Err(Invalid::new(reason));
            }
        }

        let mut parts = Vec::new();
        let mut is_rigid = false;
        for (keyword, first_version) in REFERENCES {
            if let Some(Value::String(target)) = site.get(keyword, first_version) {
                parts.push(self.reference(&site.base, target, &site.place)?);
                is_rigid |= keyword != "$ref";
            }
        }

        // Up to draft 7, `$ref` hides the keywords beside it.
        if parts.is_empty() || site.version() > 7 {
            self.combinators(site, &mut parts)?;
            read_values(site, &mut own);
            read_plain(site, &mut own);
            self.read_links(site, &mut own)?;
            self.read_items(site, &mut own)?;
            self.read_dependencies(site, &mut own)?;
        }

        // If no other subschema applies to the value, `unevaluatedProperties` means `additionalProperties`.
        if parts.is_empty()
            && own.in_place().next().is_none()
            && let Some(rest) = own.links.remove("unevaluatedProperties")
        {
            own.links.entry("additionalProperties").or_insert(rest);
        }
        is_rigid |= own
            .links
            .keys()
            .any(|keyword| keyword.starts_with("unevaluated"));

        // A node cannot have both keywords and parts, so the keywords become the first part.
        if !parts.is_empty() {
            if !own.accepts_everything() {
                parts.insert(0, self.add(own)?);
            }
            own = Node::new(&site.place, Form::AllOf, parts);
        }

        own.has_default = site.json.get("default").is_some();
        own.is_rigid = is_rigid;
        Ok(own)
    }

    /// Enqueues the subschemas in the array of a keyword.
    fn list(&mut self, site: &Site<'a>, keyword: &str) -> Result<Vec<NodeId>, Invalid> {
        let items = site.json.get(keyword).and_then(Value::as_array);
        let items = items.into_iter().flatten().enumerate();
        items
            .map(|(index, json)| self.child(site, json, &format!("{keyword}/{index}")))
            .collect()
    }

    fn combinators(&mut self, site: &Site<'a>, parts: &mut Vec<NodeId>) -> Result<(), Invalid> {
        parts.extend(self.list(site, "allOf")?);

        for (keyword, form) in [("anyOf", Form::AnyOf), ("oneOf", Form::OneOf)] {
            let branches = self.list(site, keyword)?;
            if !branches.is_empty() {
                parts.push(self.add(Node::new(&site.place, form, branches))?);
            }
        }
        Ok(())
    }

    fn read_links(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Invalid> {
        for (keyword, first_version) in WITH_ONE_SUBSCHEMA {
            if let Some(json) = site.get(keyword, first_version) {
                link(node, keyword, "", self.child(site, json, keyword)?);
            }
        }

        for (keyword, first_version) in WITH_NAMED_SUBSCHEMAS {
            let members = site.get(keyword, first_version).and_then(Value::as_object);
            for (name, json) in members.into_iter().flatten() {
                let id = self.child(site, json, &format!("{keyword}/{name}"))?;
                link(node, keyword, name, id);
            }
        }
        Ok(())
    }

    /// Translates the tuples of older drafts to `prefixItems` and `items`.
    fn read_items(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Invalid> {
        let (prefix, rest) = match site.json.get("items") {
            Some(Value::Array(_)) => (self.list(site, "items")?, "additionalItems"),
            _ if site.version() >= 2020 => (self.list(site, "prefixItems")?, "items"),
            _ => (Vec::new(), "items"),
        };

        for (position, id) in prefix.into_iter().enumerate() {
            link(node, "prefixItems", &position.to_string(), id);
        }
        if let Some(json) = site.json.get(rest) {
            link(node, "items", "", self.child(site, json, rest)?);
        }
        Ok(())
    }

    /// Splits `dependencies` into the two keywords that replaced it.
    fn read_dependencies(&mut self, site: &Site<'a>, node: &mut Node) -> Result<(), Invalid> {
        let members = site.json.get("dependencies").and_then(Value::as_object);
        for (name, json) in members.into_iter().flatten() {
            if json.is_array() {
                let entry = node.plain.entry("dependentRequired");
                if let Value::Object(required) = entry.or_insert_with(|| Map::new().into()) {
                    required.insert(name.clone(), json.clone());
                }
            } else {
                let id = self.child(site, json, &format!("dependencies/{name}"))?;
                link(node, "dependentSchemas", name, id);
            }
        }
        Ok(())
    }
}

fn link(node: &mut Node, keyword: &'static str, key: &str, id: NodeId) {
    let links = node.links.entry(keyword).or_default();
    links.insert(key.to_owned(), id);
}

/// Reads `type`, `enum` and `const`.
fn read_values(site: &Site<'_>, node: &mut Node) {
    let named = |json: &Value| -> Types {
        let found = TYPE_NAMES.iter().find(|(name, _)| json == name);
        found.map_or(0, |(_, types)| *types)
    };
    match site.json.get("type") {
        Some(Value::Array(names)) => {
            node.types = names.iter().fold(0, |all, name| all | named(name))
        }
        Some(name) => node.types = named(name),
        None => {}
    }

    if let Some(Value::Array(listed)) = site.json.get("enum") {
        restrict_values(node, listed);
    }
    if let Some(constant) = site.get("const", 6) {
        restrict_values(node, std::slice::from_ref(constant));
    }
}

/// Narrows a node to those of the listed values that it allows so far.
fn restrict_values(node: &mut Node, listed: &[Value]) {
    let mut values = BTreeMap::new();
    for value in listed {
        let text = canonical(value);
        let value_type = type_of(value);
        let is_allowed = node
            .values
            .as_ref()
            .is_none_or(|allowed| allowed.contains_key(&text));
        if is_allowed && value_type & node.types != 0 {
            values.insert(text, value_type);
        }
    }

    node.types = values.values().fold(0, |all, types| all | types);
    node.values = Some(values);
}

fn read_plain(site: &Site<'_>, node: &mut Node) {
    for (keyword, first_version) in PLAIN {
        if let Some(value) = site.get(keyword, first_version) {
            node.plain.insert(keyword, value.clone());
        }
    }

    // In draft 4, the exclusive keywords are flags that modify the inclusive ones.
    for (exclusive, inclusive) in [
        ("exclusiveMinimum", "minimum"),
        ("exclusiveMaximum", "maximum"),
    ] {
        if let Some(Value::Bool(is_set)) = site.json.get(exclusive) {
            node.plain.remove(exclusive);
            if *is_set && let Some(bound) = node.plain.remove(inclusive) {
                node.plain.insert(exclusive, bound);
            }
        }
    }
}
