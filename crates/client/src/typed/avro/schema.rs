//! An Avro schema, as a graph in which every name is resolved.
//!
//! Invariants:
//! - Every [`TypeId`] in a schema is a position in its `types`.
//! - A union contains no union, and no two branches with the same name.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;

use super::tree::Tree;

pub(super) type TypeId = usize;

/// The type of the keys of every map.
pub(super) static KEY: Type = Type::unnamed("string", Kind::String);

#[derive(PartialEq)]
pub(super) struct Schema {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
}

#[derive(PartialEq)]
pub(super) struct Type {
    /// The full name of a named type, and otherwise a word such as `int` or `array`.
    pub(super) name: Cow<'static, str>,
    /// Full names.
    pub(super) aliases: Vec<String>,
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
}

#[derive(PartialEq)]
pub(super) enum Kind {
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
    Record(Record),
    Enum(Enum),
    Fixed(usize),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Logical {
    Decimal {
        precision: u64,
        scale: u64,
    },
    BigDecimal,
    Uuid,
    /// A date, a time or a timestamp, by the name that includes its unit.
    Time(&'static str),
}

#[derive(PartialEq)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    /// The position of each field by its name, and by those aliases that are no field's name.
    pub(super) positions: BTreeMap<String, usize>,
    /// `apache-avro` has derived the record from a tuple.
    pub(super) is_tuple: bool,
    /// `apache-avro` has derived the record from a newtype variant, whose content is its only field.
    pub(super) is_variant: bool,
}

#[derive(PartialEq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) type_id: TypeId,
    /// Registries accept a default of the wrong type, so it is checked only when it is needed.
    pub(super) default: Option<Tree>,
}

#[derive(PartialEq)]
pub(super) struct Enum {
    pub(super) symbols: Vec<String>,
    pub(super) positions: BTreeMap<String, usize>,
    /// The position of the symbol that replaces unknown ones.
    pub(super) default: Option<usize>,
}

impl Index<TypeId> for Schema {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id]
    }
}

impl Type {
    pub(super) const fn unnamed(word: &'static str, kind: Kind) -> Self {
        Self {
            name: Cow::Borrowed(word),
            aliases: Vec::new(),
            kind,
            logical: None,
        }
    }

    pub(super) fn is_named(&self) -> bool {
        matches!(self.kind, Kind::Record(_) | Kind::Enum(_) | Kind::Fixed(_))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }

    pub(super) fn record(&self) -> Option<&Record> {
        match &self.kind {
            Kind::Record(record) => Some(record),
            _ => None,
        }
    }

    pub(super) fn has_symbol(&self, symbol: &str) -> bool {
        matches!(&self.kind, Kind::Enum(declared) if declared.positions.contains_key(symbol))
    }

    /// Returns how far a name is from that of this named type: 0 for its full name, 1 without the namespace, and 2 for
    /// an alias.
    pub(super) fn distance(&self, name: &str) -> Option<u8> {
        let is_alias = |alias: &String| alias == name || simple_name(alias) == name;

        if !self.is_named() {
            None
        } else if self.name == name {
            Some(0)
        } else if simple_name(&self.name) == name {
            Some(1)
        } else {
            self.aliases.iter().any(is_alias).then_some(2)
        }
    }

    pub(super) fn is_called(&self, name: &str) -> bool {
        self.distance(name).is_some()
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.logical, &self.kind) {
            (Some(Logical::Decimal { precision, scale }), _) => {
                write!(f, "decimal({precision}, {scale})")
            }
            (Some(Logical::BigDecimal), _) => f.write_str("big-decimal"),
            (Some(Logical::Uuid), _) => write!(f, "uuid ({})", self.name),
            (Some(Logical::Time(name)), _) => f.write_str(name),
            (None, Kind::Record(_)) => write!(f, "record {}", self.name),
            (None, Kind::Enum(_)) => write!(f, "enum {}", self.name),
            (None, Kind::Fixed(size)) => write!(f, "fixed {} of {size} bytes", self.name),
            (None, _) => f.write_str(&self.name),
        }
    }
}

pub(super) fn simple_name(full_name: &str) -> &str {
    full_name
        .rsplit_once('.')
        .map_or(full_name, |(_, name)| name)
}
