//! Reads and writes Avro's binary encoding with `apache-avro`.
//!
//! The library gets a reduced schema with the same encoding. It has generated names and no logical types or defaults,
//! so the library refuses nothing that the registry accepted. A map becomes a record around an array of entries,
//! because the library's maps are hash tables, which would reorder the entries at random.
//!
//! Invariant: decoding one record allocates at most [`RECORD_BYTES_MAX`], also for items that occupy no bytes.

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::Schema as Reduced;
use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{
    ArraySchema, EnumSchema, FixedSchema, Name, RecordField, RecordSchema, UnionSchema,
};
use apache_avro::types::Value as Datum;
use apache_avro::writer::datum::GenericDatumWriter;

use super::{Kind, Schema, TypeId, decode, encode};
use crate::document::Document;
use crate::error::Invalid;
use crate::limits::{JSON_DEPTH_MAX, Limit, RECORD_BYTES_MAX};

/// One level of JSON takes at most a union and the three levels of a map.
const LIBRARY_DEPTH_MAX: usize = 4 * JSON_DEPTH_MAX + 4;

/// A schema together with its reduced form.
pub(crate) struct Wire<'a> {
    schema: &'a Schema,
    imports: Vec<Reduced>,
    root: Reduced,
}

/// Converts between payloads and JSON.
pub(crate) struct Codec<'a> {
    schema: &'a Schema,
    reader: GenericDatumReader<'a>,
    writer: GenericDatumWriter<'a>,
}

impl<'a> Wire<'a> {
    pub(crate) fn new(schema: &'a Schema) -> Result<Self, Invalid> {
        // These settings are global, and the first call fixes them.
        apache_avro::util::max_allocation_bytes(RECORD_BYTES_MAX);
        apache_avro::util::max_decode_recursion_depth(LIBRARY_DEPTH_MAX);

        // Visiting the types in the order of their texts keeps the recursion as shallow as their normal forms.
        let mut defined = BTreeSet::new();
        let mut imports = Vec::new();
        for import in &schema.imports {
            imports.push(reduce(schema, *import, &mut defined)?);
        }
        let root = reduce(schema, schema.root, &mut defined)?;

        Ok(Self {
            schema,
            imports,
            root,
        })
    }

    pub(crate) fn codec(&self) -> Result<Codec<'_>, Invalid> {
        let all = || self.imports.iter().chain([&self.root]).collect();
        let reader = GenericDatumReader::builder(&self.root).writer_schemata(all())?;
        let writer = GenericDatumWriter::builder(&self.root).schemata(all())?;

        Ok(Codec {
            schema: self.schema,
            reader: reader.build()?,
            // `encode` has checked the value, and reports better errors.
            writer: writer.validate(false).build()?,
        })
    }
}

impl Codec<'_> {
    pub(crate) fn decode(&self, mut payload: &[u8]) -> Result<String, Invalid> {
        if self.is_raw() {
            return decode::to_json(self.schema, &Datum::Bytes(payload.to_vec()));
        }

        let length = payload.len();
        let datum = self.reader.read_value(&mut payload);
        let place = format!("byte {}", length - payload.len());
        let datum = datum.map_err(|error| Invalid::from(error).or_at(&place))?;
        if !payload.is_empty() {
            return Err(Invalid::at(place, "the payload continues after the record"));
        }

        decode::to_json(self.schema, &datum)
    }

    pub(crate) fn encode(&self, document: &str) -> Result<Vec<u8>, Invalid> {
        match encode::to_datum(self.schema, &Document::parse(document)?)? {
            Datum::Bytes(bytes) if self.is_raw() => Ok(bytes),
            datum => Ok(self.writer.write_value_to_vec(datum)?),
        }
    }

    /// Confluent's serializers write a record of the schema `"bytes"` without its length.
    fn is_raw(&self) -> bool {
        matches!(self.schema.types[self.schema.root].kind, Kind::Bytes)
    }
}

impl From<apache_avro::Error> for Invalid {
    fn from(error: apache_avro::Error) -> Self {
        match error.details() {
            Details::MemoryAllocation { .. } | Details::IntegerOverflow => Self::new(format_args!(
                "a length is invalid, or {}",
                Limit::RecordSize
            )),
            Details::DecodeRecursionLimit { .. } => Limit::Depth(JSON_DEPTH_MAX).into(),
            _ => Self::new(error),
        }
    }
}

/// Builds the library's schema of a type. A named type that is in `defined` becomes a reference.
fn reduce(schema: &Schema, id: TypeId, defined: &mut BTreeSet<TypeId>) -> Result<Reduced, Invalid> {
    let name = |prefix: &str| Name::new(format!("{prefix}{id}").as_str());
    let original = &schema.types[id];
    if original.is_named() && !defined.insert(id) {
        return Ok(Reduced::Ref { name: name("T")? });
    }

    let mut inner = |id: &TypeId| reduce(schema, *id, defined);
    Ok(match &original.kind {
        Kind::Null => Reduced::Null,
        Kind::Boolean => Reduced::Boolean,
        Kind::Int => Reduced::Int,
        Kind::Long => Reduced::Long,
        Kind::Float => Reduced::Float,
        Kind::Double => Reduced::Double,
        Kind::Bytes => Reduced::Bytes,
        Kind::String => Reduced::String,
        Kind::Array(items) => array(inner(items)?),
        Kind::Map(values) => {
            let entry = record(name("Entry")?, vec![Reduced::String, inner(values)?]);
            record(name("T")?, vec![array(entry)])
        }
        Kind::Union(branches) => {
            let branches = branches.iter().map(inner).collect::<Result<_, _>>()?;
            Reduced::Union(UnionSchema::new(branches)?)
        }
        Kind::Record(fields) => {
            let fields = fields.iter().map(|field| inner(&field.type_id));
            record(name("T")?, fields.collect::<Result<_, _>>()?)
        }
        Kind::Enum { symbols, .. } => Reduced::Enum(EnumSchema {
            name: name("T")?,
            aliases: None,
            doc: None,
            symbols: symbols.clone(),
            default: None,
            attributes: BTreeMap::new(),
        }),
        Kind::Fixed(size) => Reduced::Fixed(FixedSchema {
            name: name("T")?,
            aliases: None,
            doc: None,
            size: *size,
            attributes: BTreeMap::new(),
        }),
    })
}

fn array(items: Reduced) -> Reduced {
    Reduced::Array(ArraySchema {
        items: Box::new(items),
        attributes: BTreeMap::new(),
    })
}

/// A record whose fields are named by their positions.
fn record(name: Name, fields: Vec<Reduced>) -> Reduced {
    let field = |(position, schema): (usize, Reduced)| {
        let field = RecordField::builder().name(position.to_string());
        field.schema(schema).build()
    };

    Reduced::Record(RecordSchema {
        name,
        aliases: None,
        doc: None,
        fields: fields.into_iter().enumerate().map(field).collect(),
        lookup: BTreeMap::new(),
        attributes: BTreeMap::new(),
    })
}

/// The value of a reduced record.
pub(super) fn record_datum(fields: Vec<Datum>) -> Datum {
    let names = (0usize..).map(|position| position.to_string());
    Datum::Record(names.zip(fields).collect())
}

/// The value of a reduced map.
pub(super) fn map_datum(entries: Vec<(String, Datum)>) -> Datum {
    let entry = |(key, value)| record_datum(vec![Datum::String(key), value]);
    record_datum(vec![Datum::Array(entries.into_iter().map(entry).collect())])
}

/// The entries in the fields of a reduced map.
pub(super) fn map_entries(fields: &[(String, Datum)]) -> impl Iterator<Item = (&str, &Datum)> {
    let entries = match fields {
        [(_, Datum::Array(entries))] => entries.as_slice(),
        _ => &[],
    };

    entries.iter().filter_map(|entry| match entry {
        Datum::Record(pair) => match pair.as_slice() {
            [(_, Datum::String(key)), (_, value)] => Some((key.as_str(), value)),
            _ => None,
        },
        _ => None,
    })
}
