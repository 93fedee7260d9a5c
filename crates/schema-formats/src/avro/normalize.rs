//! Validates an Avro schema, resolves its names and computes its normal form.
//!
//! Invariants:
//! - The normal form has full names, sorted keys and sorted aliases, and spells a primitive without properties as a
//!   string. Unlike Avro's Parsing Canonical Form, it keeps defaults, docs and properties.
//! - A name means an earlier definition, in the same text or in an earlier import, and otherwise a later one in the
//!   same text. The normal form moves such a definition to its first use.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use floe_model::schema::ResolvedSchema;
use serde_json::{Map, Value};

use super::expand::{self, Imported};
use super::{Field, Kind, Logical, Schema, Type, TypeId, namespace_of, simple_name};
use crate::document::Document;
use crate::error::Invalid;
use crate::json_text::{self, kind_of};
use crate::limits::{Limit, NAME_BYTES_MAX};

/// Work on a union is quadratic in its branches.
const BRANCHES_MAX: usize = 1000;

type Object = Map<String, Value>;

/// Returns the schema and its normal form.
pub(crate) fn parse(source: &ResolvedSchema) -> Result<(Schema, String), Invalid> {
    let mut resolver = Resolver::default();
    let imports = resolver.imports(source)?;
    let (root, normal_form) = resolver.document(&source.text)?;

    let schema = Schema {
        types: resolver.types,
        imports,
        root,
    };
    Ok((schema, json_text::canonical(&normal_form)))
}

/// The normal form that the schema would have if it defined its imported types itself.
pub(crate) fn expanded(source: &ResolvedSchema) -> Result<String, Invalid> {
    let mut resolver = Resolver::default();
    resolver.imports(source)?;
    let (_, mut json) = resolver.document(&source.text)?;

    expand::define_at_first_use(&mut json, &resolver.imported, Imported::AreWrittenOut)?;
    Ok(json_text::canonical(&json))
}

/// Its methods rewrite the JSON that they are given into the normal form.
#[derive(Default)]
struct Resolver {
    types: Vec<Type>,
    names: BTreeMap<String, TypeId>,
    /// The normal forms of the imports.
    imported: Vec<Value>,
    /// The types whose definitions are still to come in the current text.
    upcoming: BTreeMap<String, TypeId>,
    /// Whether the current text has used a type before its definition.
    has_early_use: bool,
}

impl Resolver {
    /// Reads the imports, and returns the top-level type of each.
    fn imports(&mut self, source: &ResolvedSchema) -> Result<Vec<TypeId>, Invalid> {
        let mut ids = Vec::new();
        for (name, text) in &source.imports {
            let (id, normal_form) = self.document(text).map_err(|error| error.in_import(name))?;
            ids.push(id);
            self.imported.push(normal_form);
        }

        Ok(ids)
    }

    /// Reads one text, and returns its top-level type and its normal form.
    fn document(&mut self, text: &str) -> Result<(TypeId, Value), Invalid> {
        let uncommented = super::without_comments(text);
        let mut json = json_text::parse(uncommented.as_deref().unwrap_or(text))?;
        self.announce_definitions(&mut json, "");

        let id = self
            .resolve_type(&mut json, "")
            .map_err(Invalid::in_document)?;
        debug_assert!(self.upcoming.is_empty());

        if mem::take(&mut self.has_early_use) {
            expand::define_at_first_use(&mut json, &self.imported, Imported::StayNames)?;
        }
        Ok((id, json))
    }

    /// Notes the names that a type defines. Errors are left to the pass that knows their places.
    fn announce_definitions(&mut self, json: &mut Value, enclosing: &str) {
        let name = match json.as_object() {
            Some(object) if expand::is_definition(json) => full_name(object, enclosing).ok(),
            _ => None,
        };

        let namespace = name.as_deref().map_or(enclosing, namespace_of);
        for inner in expand::inner_types(json) {
            self.announce_definitions(inner, namespace);
        }

        if let Some(name) = name {
            let placeholder = self.add(Type::new(&name, Kind::Record(Vec::new())));
            self.upcoming.insert(name, placeholder);
        }
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    /// Resolves a type in any spelling: a name, a union or an object.
    fn resolve_type(&mut self, json: &mut Value, namespace: &str) -> Result<TypeId, Invalid> {
        let id = match json {
            Value::String(name) => self.lookup(name, namespace)?,
            Value::Array(branches) => return self.union(branches, namespace),
            Value::Object(object) => match string(object, "type")?.to_owned().as_str() {
                word @ ("record" | "error" | "enum" | "fixed") => {
                    return self.definition(word, object, namespace);
                }
                "array" => {
                    let items = self.member(object, "items", namespace)?;
                    return Ok(self.add(Type::new("array", Kind::Array(items))));
                }
                "map" => {
                    let values = self.member(object, "values", namespace)?;
                    return Ok(self.add(Type::new("map", Kind::Map(values))));
                }
                name => {
                    let id = self.lookup(name, namespace)?;
                    let found = &mut self.types[id];

                    // A primitive has no name.
                    object.remove("name");
                    // Properties beside the name of a defined type have no effect.
                    if !found.is_named() && object.len() > 1 {
                        found.logical = Logical::of(object, &found.kind);
                        return Ok(id);
                    }
                    id
                }
            },
            other => {
                return Err(Invalid::new(format_args!(
                    "a type is a name, an object or an array, but this is {}",
                    kind_of(other)
                )));
            }
        };

        // What remains is a reference or a plain primitive, whose normal form is its full name.
        *json = self.types[id].name.as_str().into();
        Ok(id)
    }

    /// Resolves the type in a required attribute.
    fn member(
        &mut self,
        object: &mut Object,
        key: &str,
        namespace: &str,
    ) -> Result<TypeId, Invalid> {
        let json = object.get_mut(key).ok_or_else(|| missing(key))?;
        self.resolve_type(json, namespace)
            .map_err(|error| error.in_field(key))
    }

    fn lookup(&mut self, name: &str, namespace: &str) -> Result<TypeId, Invalid> {
        if let Some(kind) = primitive(name) {
            return Ok(self.add(Type::new(name, kind)));
        }

        let full_name = qualified(name, namespace)?;
        // Java also finds a type without a namespace from inside a namespace.
        let found = self.names.get(&full_name).or_else(|| self.names.get(name));
        if let Some(id) = found {
            return Ok(*id);
        }

        self.has_early_use = true;
        let upcoming = self
            .upcoming
            .get(&full_name)
            .or_else(|| self.upcoming.get(name));
        upcoming.copied().ok_or_else(|| {
            Invalid::new(format_args!(
                "the type '{full_name}' is not defined in the schema or in a reference"
            ))
        })
    }

    fn union(&mut self, branches: &mut [Value], namespace: &str) -> Result<TypeId, Invalid> {
        if branches.len() > BRANCHES_MAX {
            let reason = format!("a union has at most {BRANCHES_MAX} branches");
            return Err(Invalid::new(reason));
        }

        let mut ids = Vec::new();
        let mut seen = BTreeSet::new();
        for (index, json) in branches.iter_mut().enumerate() {
            if json.is_array() {
                return Err(Invalid::new("a union cannot contain a union").in_item(index));
            }

            let id = self
                .resolve_type(json, namespace)
                .map_err(|error| error.in_item(index))?;
            let branch = &self.types[id];
            if !seen.insert(branch.name.clone()) {
                let reason = format!("the union contains {} twice", branch.described());
                return Err(Invalid::new(reason).in_item(index));
            }
            ids.push(id);
        }

        Ok(self.add(Type::new("union", Kind::Union(ids))))
    }

    /// Resolves a record, an enum or a fixed type, and replaces the placeholder that was announced for it.
    fn definition(
        &mut self,
        word: &str,
        object: &mut Object,
        enclosing: &str,
    ) -> Result<TypeId, Invalid> {
        let name = take_full_name(object, enclosing)?;
        // Some tools copy imported definitions into the schema, so only one text must not repeat a name.
        let Some(id) = self.upcoming.remove(&name) else {
            let reason = format!("the type '{name}' is defined twice");
            return Err(Invalid::new(reason).in_field("name"));
        };

        // A record is registered before its fields, which may refer to it.
        self.names.insert(name.clone(), id);

        let namespace = namespace_of(&name);
        let (kind, positions) = match word {
            "enum" => enumeration(object)?,
            "fixed" => (Kind::Fixed(fixed_size(object)?), BTreeMap::new()),
            _ => self.record(object, namespace)?,
        };

        remove_if(object, "doc", &Value::Null);
        self.types[id] = Type {
            aliases: aliases(object, |alias| qualified(alias, namespace))?,
            logical: Logical::of(object, &kind),
            name,
            kind,
            positions,
        };
        Ok(id)
    }

    fn record(
        &mut self,
        object: &mut Object,
        namespace: &str,
    ) -> Result<(Kind, BTreeMap<String, usize>), Invalid> {
        let Some(Value::Array(list)) = object.get_mut("fields") else {
            return Err(Invalid::new("a record needs the array 'fields'"));
        };

        let mut fields = Vec::new();
        for (index, json) in list.iter_mut().enumerate() {
            let field = self.field(json, namespace);
            fields.push(field.map_err(|error| error.in_item(index).in_field("fields"))?);
        }

        let names = fields.iter().map(|field| &field.name);
        let positions = positions(names).map_err(|error| error.in_field("fields"))?;
        Ok((Kind::Record(fields), positions))
    }

    fn field(&mut self, json: &mut Value, namespace: &str) -> Result<Field, Invalid> {
        let Value::Object(object) = json else {
            let reason = "a field is an object with a name and a type";
            return Err(Invalid::new(reason));
        };

        if let Some(order) = object.get_mut("order") {
            let word = order.as_str().unwrap_or_default().to_ascii_lowercase();
            if !["ascending", "descending", "ignore"].contains(&word.as_str()) {
                let reason = "the order is 'ascending', 'descending' or 'ignore'";
                return Err(Invalid::new(reason).in_field("order"));
            }
            *order = word.into();
        }
        remove_if(object, "order", &"ascending".into());
        remove_if(object, "doc", &Value::Null);

        let default = object.get("default").map(Value::to_string);
        Ok(Field {
            name: string(object, "name")?.to_owned(),
            aliases: aliases(object, |alias| Ok(alias.to_owned()))?,
            type_id: self.member(object, "type", namespace)?,
            default: default.as_deref().map(Document::parse).transpose()?,
        })
    }
}

fn primitive(name: &str) -> Option<Kind> {
    Some(match name {
        "null" => Kind::Null,
        "boolean" => Kind::Boolean,
        "int" => Kind::Int,
        "long" => Kind::Long,
        "float" => Kind::Float,
        "double" => Kind::Double,
        "bytes" => Kind::Bytes,
        "string" => Kind::String,
        _ => return None,
    })
}

fn enumeration(object: &Object) -> Result<(Kind, BTreeMap<String, usize>), Invalid> {
    let symbols = strings(object, "symbols")?;
    let positions = positions(symbols.iter()).map_err(|error| error.in_field("symbols"))?;

    let has_default = match object.get("default") {
        None | Some(Value::Null) => false,
        Some(Value::String(symbol)) if positions.contains_key(symbol) => true,
        Some(other) => {
            let reason = format!("{other} is not one of the symbols");
            return Err(Invalid::new(reason).in_field("default"));
        }
    };

    let kind = Kind::Enum {
        symbols,
        has_default,
    };
    Ok((kind, positions))
}

fn fixed_size(object: &Object) -> Result<usize, Invalid> {
    let size = object.get("size").ok_or_else(|| missing("size"))?;

    if let Some(size) = size.as_u64()
        && i32::try_from(size).is_ok()
    {
        return Ok(size as usize);
    }
    Err(Invalid::new("the size must be a non-negative int").in_field("size"))
}

/// Merges the namespace into the name. Namespaces are not checked, because connectors put hyphens into them.
fn take_full_name(object: &mut Object, enclosing: &str) -> Result<String, Invalid> {
    let name = full_name(object, enclosing)?;
    check_name(simple_name(&name)).map_err(|error| error.in_field("name"))?;
    if primitive(&name).is_some() {
        let reason = format!("'{name}' is the name of a primitive type");
        return Err(Invalid::new(reason).in_field("name"));
    }

    object.remove("namespace");
    object.insert("name".into(), name.as_str().into());
    Ok(name)
}

fn full_name(definition: &Object, enclosing: &str) -> Result<String, Invalid> {
    let namespace = match definition.get("namespace") {
        None | Some(Value::Null) => enclosing,
        Some(_) => string(definition, "namespace")?,
    };

    qualified(string(definition, "name")?, namespace)
}

fn qualified(name: &str, namespace: &str) -> Result<String, Invalid> {
    let full_name = if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    };

    if full_name.len() > NAME_BYTES_MAX {
        return Err(Limit::Name.into());
    }
    Ok(full_name)
}

/// Like Java, this accepts the letters of all scripts.
fn check_name(name: &str) -> Result<(), Invalid> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Limit::Name.into());
    }

    let has_valid_start = name.starts_with(|first: char| first.is_alphabetic() || first == '_');
    let is_allowed = |character: char| character.is_alphanumeric() || character == '_';
    if has_valid_start && name.chars().all(is_allowed) {
        return Ok(());
    }

    Err(Invalid::new(format_args!(
        "'{name}' is not a valid name; use letters, digits and underscores, and do not start with a digit"
    )))
}

/// Checks that the names are valid and distinct.
fn positions<'a>(
    names: impl Iterator<Item = &'a String>,
) -> Result<BTreeMap<String, usize>, Invalid> {
    let mut positions = BTreeMap::new();
    for (index, name) in names.enumerate() {
        check_name(name).map_err(|error| error.in_item(index))?;
        if positions.insert(name.clone(), index).is_some() {
            let reason = format!("the name '{name}' is used twice");
            return Err(Invalid::new(reason).in_item(index));
        }
    }
    Ok(positions)
}

/// Returns the qualified and sorted aliases, and rewrites the attribute to match.
fn aliases(
    object: &mut Object,
    qualify: impl Fn(&str) -> Result<String, Invalid>,
) -> Result<Vec<String>, Invalid> {
    remove_if(object, "aliases", &Value::Array(Vec::new()));
    if !object.contains_key("aliases") {
        return Ok(Vec::new());
    }

    let written = strings(object, "aliases")?;
    let sorted: Result<BTreeSet<_>, _> = written.iter().map(|alias| qualify(alias)).collect();
    let sorted = Vec::from_iter(sorted?);

    object.insert("aliases".into(), sorted.clone().into());
    Ok(sorted)
}

/// Removes an attribute that has the same meaning as its absence.
fn remove_if(object: &mut Object, key: &str, default: &Value) {
    if object.get(key) == Some(default) {
        object.remove(key);
    }
}

fn string<'a>(object: &'a Object, key: &str) -> Result<&'a str, Invalid> {
    let value = object.get(key).ok_or_else(|| missing(key))?;
    value.as_str().ok_or_else(|| {
        let reason = format!("expected a string, but found {}", kind_of(value));
        Invalid::new(reason).in_field(key)
    })
}

fn strings(object: &Object, key: &str) -> Result<Vec<String>, Invalid> {
    let value = object.get(key).ok_or_else(|| missing(key))?;
    serde::Deserialize::deserialize(value)
        .map_err(|_| Invalid::new("expected an array of strings").in_field(key))
}

fn missing(key: &str) -> Invalid {
    Invalid::new(format_args!("the attribute '{key}' is missing"))
}
