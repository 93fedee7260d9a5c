//! A subschema in a form that is the same for all drafts, without annotations and with resolved references.
//!
//! Invariant: a node either has keywords or combines other nodes. A subschema that does both becomes several nodes.

use std::collections::BTreeMap;

use serde_json::Value;

/// A position in the nodes of a schema.
pub(super) type NodeId = usize;

/// The node that accepts every value, which stands in for a missing subschema.
pub(super) const ANYTHING: NodeId = 0;
pub(super) const ROOT: NodeId = 1;

/// A set of JSON types, one bit each.
pub(super) type Types = u8;

pub(super) const NULL: Types = 1;
pub(super) const BOOLEAN: Types = 1 << 1;
pub(super) const INTEGER: Types = 1 << 2;
/// Integers, and numbers with a fraction.
pub(super) const NUMBER: Types = INTEGER | 1 << 3;
pub(super) const STRING: Types = 1 << 4;
pub(super) const ARRAY: Types = 1 << 5;
pub(super) const OBJECT: Types = 1 << 6;
pub(super) const ALL_TYPES: Types = (1 << 7) - 1;

pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("number", NUMBER),
    ("integer", INTEGER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Keywords,
    /// This also represents `$ref`.
    AllOf,
    AnyOf,
    OneOf,
}

pub(super) struct Node {
    /// A JSON pointer, after the name of the import if there is one.
    pub(super) place: String,
    pub(super) form: Form,
    /// The nodes that this one combines.
    pub(super) parts: Vec<NodeId>,
    /// No value of another type is valid.
    pub(super) types: Types,
    /// The canonical text and the type of each value of `enum` or `const`.
    pub(super) values: Option<BTreeMap<String, Types>>,
    /// The keywords that have no subschemas.
    pub(super) plain: BTreeMap<&'static str, Value>,
    /// The subschemas of each other keyword, by property, pattern or position. A single one has the empty key.
    pub(super) links: BTreeMap<&'static str, BTreeMap<String, NodeId>>,
    pub(super) has_default: bool,
    /// Whether the meaning depends on how other subschemas were evaluated, so that no change is understood.
    pub(super) is_rigid: bool,
}

impl Node {
    pub(super) fn new(place: &str, form: Form, parts: Vec<NodeId>) -> Self {
        Self {
            place: place.to_owned(),
            form,
            parts,
            types: ALL_TYPES,
            values: None,
            plain: BTreeMap::new(),
            links: BTreeMap::new(),
            has_default: false,
            is_rigid: false,
        }
    }

    pub(super) fn accepts_everything(&self) -> bool {
        self.form == Form::Keywords
            && self.types == ALL_TYPES
            && self.values.is_none()
            && self.plain.is_empty()
            && self.links.is_empty()
    }

    pub(super) fn link(&self, keyword: &str, key: &str) -> Option<NodeId> {
        self.links.get(keyword)?.get(key).copied()
    }

    /// The single subschema of a keyword.
    pub(super) fn child(&self, keyword: &str) -> NodeId {
        self.link(keyword, "").unwrap_or(ANYTHING)
    }

    pub(super) fn children(&self, keyword: &str) -> impl Iterator<Item = (&str, NodeId)> {
        let links = self.links.get(keyword).into_iter().flatten();
        links.map(|(key, id)| (key.as_str(), *id))
    }

    /// The subschema for a position in an array.
    pub(super) fn item(&self, position: usize) -> NodeId {
        self.link("prefixItems", &position.to_string())
            .unwrap_or_else(|| self.child("items"))
    }

    /// The nodes that apply to the same value as this one, and not to its members.
    pub(super) fn in_place(&self) -> impl Iterator<Item = NodeId> {
        let keywords = ["not", "if", "then", "else", "dependentSchemas"].into_iter();
        let links = keywords.flat_map(|keyword| self.children(keyword).map(|(_, id)| id));
        self.parts.iter().copied().chain(links)
    }

    /// The subschemas of all keywords, and then the parts.
    pub(super) fn subschemas(&self) -> impl Iterator<Item = NodeId> {
        let linked = self.links.values().flat_map(BTreeMap::values);
        linked.chain(&self.parts).copied()
    }

    /// Whether the nodes are equal apart from their annotations and the content of their subschemas.
    pub(super) fn has_same_keywords(&self, other: &Self) -> bool {
        self.form == other.form
            && self.types == other.types
            && self.values == other.values
            && self.plain == other.plain
            && self.parts.len() == other.parts.len()
            && self.link_keys().eq(other.link_keys())
    }

    /// The keyword and the key of each link.
    fn link_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.links
            .iter()
            .flat_map(|(keyword, links)| links.keys().map(|key| (*keyword, key.as_str())))
    }

    /// The steps that one pass over the keywords takes.
    pub(super) fn weight(&self) -> usize {
        let values = self.values.as_ref().map_or(0, BTreeMap::len);
        let links: usize = self.links.values().map(BTreeMap::len).sum();
        let plain: usize = self.plain.values().map(weight_of).sum();
        1 + self.parts.len() + values + links + plain
    }
}

fn weight_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.len(),
        Value::Object(members) => members.values().map(weight_of).sum(),
        _ => 0,
    }
}

pub(super) fn type_of(value: &Value) -> Types {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => INTEGER,
        Value::Number(_) => NUMBER & !INTEGER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// The types in words, for messages.
pub(super) fn described(mut types: Types) -> String {
    let mut names = Vec::new();
    for (name, bits) in TYPE_NAMES {
        // "number" includes the integers, but is named only if fractions are allowed.
        let distinctive = if bits == NUMBER {
            bits & !INTEGER
        } else {
            bits
        };
        if types & distinctive != 0 {
            names.push(name);
            types &= !bits;
        }
    }

    names.join(" or ")
}
