//! Apache Avro.
//!
//! `apache-avro` reads and writes the binary encoding. Its schema parser is not used, because it refuses defaults and
//! namespaces that Confluent accepts, drops properties that belong to the normal form, and reports no places.
//!
//! Invariant: a [`Schema`] is a graph in which every name is resolved, so later steps see through references.

mod columns;
mod comments;
mod compare;
mod decimal;
mod decode;
mod encode;
mod expand;
mod logical;
mod loss;
mod normalize;
mod scalar;
mod wire;

use std::collections::BTreeMap;

pub(crate) use self::columns::columns;
pub(crate) use self::comments::without_comments;
pub(crate) use self::compare::compare;
use self::logical::Logical;
pub(crate) use self::normalize::{expanded, parse};
pub(crate) use self::wire::Wire;
use crate::document::Document;

/// A position in [`Schema::types`].
type TypeId = usize;

pub(crate) struct Schema {
    types: Vec<Type>,
    /// The top-level type of each import.
    imports: Vec<TypeId>,
    root: TypeId,
}

struct Type {
    /// The full name of a named type, and otherwise a word such as `int` or `array`.
    name: String,
    /// Full names.
    aliases: Vec<String>,
    kind: Kind,
    logical: Option<Logical>,
    /// The position of each field of a record, or of each symbol of an enum.
    positions: BTreeMap<String, usize>,
}

enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Vec<Field>),
    Enum {
        symbols: Vec<String>,
        has_default: bool,
    },
    Fixed(usize),
}

struct Field {
    name: String,
    aliases: Vec<String>,
    type_id: TypeId,
    /// As at Confluent, it need not match the type.
    default: Option<Document>,
}

impl Type {
    fn new(name: &str, kind: Kind) -> Self {
        Self {
            name: name.to_owned(),
            aliases: Vec::new(),
            kind,
            logical: None,
            positions: BTreeMap::new(),
        }
    }

    fn is_named(&self) -> bool {
        matches!(
            self.kind,
            Kind::Record(_) | Kind::Enum { .. } | Kind::Fixed(_)
        )
    }

    /// The type in words, for messages.
    fn described(&self) -> String {
        match self.kind {
            Kind::Record(_) => format!("record {}", self.name),
            Kind::Enum { .. } => format!("enum {}", self.name),
            Kind::Fixed(_) => format!("fixed {}", self.name),
            _ => self.name.clone(),
        }
    }
}

/// The namespace of a full name, which may be empty.
fn namespace_of(full_name: &str) -> &str {
    full_name
        .rsplit_once('.')
        .map_or("", |(namespace, _)| namespace)
}

/// A full name without its namespace.
fn simple_name(full_name: &str) -> &str {
    full_name
        .rsplit_once('.')
        .map_or(full_name, |(_, name)| name)
}
