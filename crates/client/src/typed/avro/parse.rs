//! Parses an Avro schema with its imports.
//!
//! Invariants:
//! - It accepts whatever the registry accepts, because any such schema can be a writer's. The spelling of names and the
//!   types of defaults are therefore not checked.
//! - As in the registry, a name means an earlier definition, and otherwise a later one in the same text. A text may
//!   define an imported type again.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::fault::{Cause, Fault, Result};
use super::schema::{Enum, Field, Kind, Logical, Record, Schema, Type, TypeId};
use super::tree::Tree;

const INT_TIMES: [&str; 2] = ["date", "time-millis"];
const LONG_TIMES: [&str; 7] = [
    "time-micros",
    "timestamp-millis",
    "timestamp-micros",
    "timestamp-nanos",
    "local-timestamp-millis",
    "local-timestamp-micros",
    "local-timestamp-nanos",
];

/// Each import must follow those that it needs.
pub(super) fn parse<'a>(text: &str, imports: impl IntoIterator<Item = &'a str>) -> Result<Schema> {
    let mut parser = Parser::default();
    for import in imports {
        parser.document(import)?;
    }
    let root = parser.document(text)?;

    // Confluent's serializers write such a value without its length.
    if matches!(parser.types[root].kind, Kind::Bytes) {
        return Err(invalid(
            "a value of the schema \"bytes\" is not encoded as Avro",
        ));
    }
    Ok(Schema {
        types: parser.types,
        root,
    })
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    defined: BTreeMap<String, TypeId>,
    /// Placeholders for the definitions that are still to come in the current text.
    upcoming: BTreeMap<String, TypeId>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId> {
        // `serde_json` limits the nesting, and with it the recursion of this parser.
        let json: Json = serde_json::from_str(text).map_err(invalid)?;
        self.announce(&json, "")?;
        self.any_type(&json, "")
    }

    fn announce(&mut self, json: &Json, namespace: &str) -> Result<()> {
        if let Json::Array(branches) = json {
            return branches
                .iter()
                .try_for_each(|it| self.announce(it, namespace));
        }

        match json.get("type").map(Json::as_str) {
            Some(Some("record" | "error" | "enum" | "fixed")) => {}
            Some(Some("array")) => return self.announce(&json["items"], namespace),
            Some(Some("map")) => return self.announce(&json["values"], namespace),
            Some(None) => return self.announce(&json["type"], namespace),
            _ => return Ok(()),
        }

        let name = full_name(json, namespace)?;
        if matches!(json["type"].as_str(), Some("record" | "error")) {
            for field in list(json, "fields")? {
                self.announce(&field["type"], namespace_of(&name))?;
            }
        }

        let placeholder = self.add(Type {
            name: name.clone().into(),
            ..Type::unnamed("", Kind::Null)
        });
        self.upcoming.insert(name, placeholder);
        Ok(())
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    fn any_type(&mut self, json: &Json, namespace: &str) -> Result<TypeId> {
        let word = match json {
            Json::String(word) => return self.by_name(word, json, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) if !json["type"].is_string() => {
                return self.any_type(&json["type"], namespace);
            }
            Json::Object(_) => text(json, "type")?,
            _ => return Err(invalid(format_args!("{json} is not a type"))),
        };

        match word {
            "record" | "error" | "enum" | "fixed" => self.definition(word, json, namespace),
            "array" => {
                let items = self.any_type(&json["items"], namespace)?;
                Ok(self.add(Type::unnamed("array", Kind::Array(items))))
            }
            "map" => {
                let values = self.any_type(&json["values"], namespace)?;
                Ok(self.add(Type::unnamed("map", Kind::Map(values))))
            }
            _ => self.by_name(word, json, namespace),
        }
    }

    fn by_name(&mut self, name: &str, json: &Json, namespace: &str) -> Result<TypeId> {
        if let Some(mut primitive) = primitive(name) {
            primitive.logical = logical(json, &primitive.kind);
            return Ok(self.add(primitive));
        }

        // Java also finds a type without a namespace from inside a namespace.
        let full_name = qualified(name, namespace);
        let find =
            |ids: &BTreeMap<String, TypeId>| ids.get(&full_name).or_else(|| ids.get(name)).copied();

        let found = find(&self.defined).or_else(|| find(&self.upcoming));
        found.ok_or_else(|| invalid(format_args!("the type '{full_name}' is not defined")))
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<TypeId> {
        let mut ids = Vec::new();
        let mut names = BTreeSet::new();
        for json in branches {
            let id = self.any_type(json, namespace)?;
            let branch = &self.types[id];

            if matches!(branch.kind, Kind::Union(_)) {
                return Err(invalid("a union cannot contain a union"));
            }
            if !names.insert(branch.name.clone()) {
                return Err(invalid(format_args!(
                    "a union contains {} twice",
                    branch.name
                )));
            }
            ids.push(id);
        }

        Ok(self.add(Type::unnamed("union", Kind::Union(ids))))
    }

    fn definition(&mut self, word: &str, json: &Json, enclosing: &str) -> Result<TypeId> {
        let name = full_name(json, enclosing)?;
        let Some(id) = self.upcoming.remove(&name) else {
            return Err(invalid(format_args!("the type '{name}' is defined twice")));
        };
        self.defined.insert(name.clone(), id);

        let namespace = namespace_of(&name);
        let kind = match word {
            "enum" => Kind::Enum(enumeration(json)?),
            "fixed" => Kind::Fixed(fixed_size(json)?),
            _ => Kind::Record(self.record(json, namespace)?),
        };

        self.types[id] = Type {
            aliases: aliases(json).map(|it| qualified(it, namespace)).collect(),
            logical: logical(json, &kind),
            name: name.into(),
            kind,
        };
        Ok(id)
    }

    fn record(&mut self, json: &Json, namespace: &str) -> Result<Record> {
        let mut fields = Vec::new();
        for field in list(json, "fields")? {
            let name = text(field, "name")?;
            let type_id = self.any_type(&field["type"], namespace);

            fields.push(Field {
                name: name.to_owned(),
                aliases: aliases(field).map(str::to_owned).collect(),
                type_id: type_id.map_err(|fault| fault.in_field(name))?,
                default: field.get("default").cloned().map(Tree::from),
            });
        }

        let mut positions = positions(fields.iter().map(|field| &field.name))?;
        for (position, field) in fields.iter().enumerate() {
            for alias in &field.aliases {
                positions.entry(alias.clone()).or_insert(position);
            }
        }

        Ok(Record {
            is_tuple: json["org.apache.avro.rust.tuple"] == true,
            is_variant: json["org.apache.avro.rust.union_of_records"] == true && fields.len() == 1,
            fields,
            positions,
        })
    }
}

fn primitive(name: &str) -> Option<Type> {
    Some(match name {
        "null" => Type::unnamed("null", Kind::Null),
        "boolean" => Type::unnamed("boolean", Kind::Boolean),
        "int" => Type::unnamed("int", Kind::Int),
        "long" => Type::unnamed("long", Kind::Long),
        "float" => Type::unnamed("float", Kind::Float),
        "double" => Type::unnamed("double", Kind::Double),
        "bytes" => Type::unnamed("bytes", Kind::Bytes),
        "string" => Type::unnamed("string", Kind::String),
        _ => return None,
    })
}

/// The specification requires ignoring a logical type that is unknown or invalid.
fn logical(json: &Json, kind: &Kind) -> Option<Logical> {
    match (json["logicalType"].as_str()?, kind) {
        ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
            let precision = json["precision"].as_u64()?;
            let scale = json.get("scale").map_or(Some(0), Json::as_u64)?;
            (precision > 0 && scale <= precision).then_some(Logical::Decimal { precision, scale })
        }
        ("big-decimal", Kind::Bytes) => Some(Logical::BigDecimal),
        ("uuid", Kind::String | Kind::Bytes | Kind::Fixed(16)) => Some(Logical::Uuid),
        (name, Kind::Int) => INT_TIMES
            .into_iter()
            .find(|it| *it == name)
            .map(Logical::Time),
        (name, Kind::Long) => LONG_TIMES
            .into_iter()
            .find(|it| *it == name)
            .map(Logical::Time),
        _ => None,
    }
}

fn enumeration(json: &Json) -> Result<Enum> {
    let symbols: Vec<String> = serde::Deserialize::deserialize(&json["symbols"])
        .map_err(|_| invalid("the attribute 'symbols' must be an array of strings"))?;
    let positions = positions(symbols.iter())?;

    let default = json["default"].as_str().and_then(|it| positions.get(it));
    if default.is_none() && !json["default"].is_null() {
        return Err(invalid("the default of an enum must be one of its symbols"));
    }

    Ok(Enum {
        default: default.copied(),
        symbols,
        positions,
    })
}

fn fixed_size(json: &Json) -> Result<usize> {
    let size = json["size"]
        .as_u64()
        .and_then(|it| usize::try_from(it).ok());
    size.ok_or_else(|| invalid("the attribute 'size' must be a non-negative integer"))
}

fn positions<'a>(names: impl Iterator<Item = &'a String>) -> Result<BTreeMap<String, usize>> {
    let mut positions = BTreeMap::new();
    for (position, name) in names.enumerate() {
        if positions.insert(name.clone(), position).is_some() {
            return Err(invalid(format_args!("the name '{name}' is used twice")));
        }
    }
    Ok(positions)
}

fn full_name(definition: &Json, enclosing: &str) -> Result<String> {
    let namespace = definition["namespace"].as_str().unwrap_or(enclosing);
    Ok(qualified(text(definition, "name")?, namespace))
}

fn qualified(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        return name.strip_prefix('.').unwrap_or(name).to_owned();
    }
    format!("{namespace}.{name}")
}

fn namespace_of(full_name: &str) -> &str {
    full_name
        .rsplit_once('.')
        .map_or("", |(namespace, _)| namespace)
}

fn aliases(json: &Json) -> impl Iterator<Item = &str> {
    let aliases = json["aliases"].as_array().into_iter().flatten();
    aliases.filter_map(Json::as_str)
}

fn text<'a>(json: &'a Json, key: &str) -> Result<&'a str> {
    let text = json[key].as_str();
    text.ok_or_else(|| invalid(format_args!("the attribute '{key}' must be a string")))
}

fn list<'a>(json: &'a Json, key: &str) -> Result<&'a Vec<Json>> {
    let list = json[key].as_array();
    list.ok_or_else(|| invalid(format_args!("the attribute '{key}' must be an array")))
}

fn invalid(reason: impl std::fmt::Display) -> Fault {
    Cause::Schema.because(reason)
}
