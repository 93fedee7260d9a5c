//! Reads and writes the Avro files in which Iceberg stores manifests and their lists.
//!
//! Iceberg identifies a field by the `field-id` in the file's schema, which Avro's libraries drop. A header therefore gets
//! its schema as literal text, and a record is a list of values by field id.
//!
//! Invariant: damaged bytes cause an error, and never a panic or an unbounded allocation.

use std::io::Read;

use serde_json::Value;

const MAGIC: &[u8] = b"Obj\x01";
const SYNC_BYTES: usize = 16;
/// Blocks are found by their lengths, so the marker need not be random.
const SYNC: &[u8; SYNC_BYTES] = b"floe.avro.marker";
const BLOCK_BYTES_MAX: usize = 64 << 20;

/// Why a file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AvroError {
    #[error("the Avro data is truncated or malformed")]
    Malformed,
    #[error("the Avro codec {0:?} is not supported")]
    Codec(String),
    #[error("a value does not have the Avro type {0}")]
    Type(String),
}

/// A value. Integers of both sizes are `Long`, and strings are `Bytes`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Datum {
    Null,
    Boolean(bool),
    Long(i64),
    Bytes(Vec<u8>),
    Array(Vec<Datum>),
    /// Each field's id and value.
    Record(Vec<(i64, Datum)>),
}

impl Datum {
    /// The field of a record, which is null if it is absent.
    pub(crate) fn field(&self, id: i64) -> &Self {
        let Self::Record(fields) = self else {
            return &Self::Null;
        };
        let found = fields.iter().find(|(own, _)| *own == id);
        found.map_or(&Self::Null, |(_, value)| value)
    }

    pub(crate) fn long(&self) -> Option<i64> {
        match self {
            Self::Long(value) => Some(*value),
            _ => None,
        }
    }

    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        str::from_utf8(self.bytes()?).ok()
    }
}

/// Writes a file without compression. `properties` are the further entries of its header.
pub(crate) fn write(
    schema_text: &str,
    properties: &[[&str; 2]],
    records: &[Datum],
) -> Result<Vec<u8>, AvroError> {
    let schema = serde_json::from_str(schema_text).map_err(|_| AvroError::Malformed)?;
    let mut block = Vec::new();
    for record in records {
        encode(&schema, record, &mut block)?;
    }

    let mut file = MAGIC.to_vec();
    let own = [["avro.schema", schema_text], ["avro.codec", "null"]];
    put_long((own.len() + properties.len()) as i64, &mut file);
    for text in own.iter().chain(properties).flatten() {
        put_bytes(text.as_bytes(), &mut file);
    }
    put_long(0, &mut file);
    file.extend(SYNC);

    if !records.is_empty() {
        put_long(records.len() as i64, &mut file);
        put_bytes(&block, &mut file);
        file.extend(SYNC);
    }
    Ok(file)
}

fn put_long(value: i64, out: &mut Vec<u8>) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn type_name(schema: &Value) -> &str {
    match schema {
        Value::Array(_) => "union",
        Value::String(name) => name,
        _ => schema["type"].as_str().unwrap_or_default(),
    }
}

fn fields(schema: &Value) -> impl Iterator<Item = (i64, &Value)> {
    let fields = schema["fields"].as_array().into_iter().flatten();
    fields.map(|field| (field["field-id"].as_i64().unwrap_or(-1), &field["type"]))
}

/// Each union of Floe's schemas has null as its first branch, and one more.
fn encode(schema: &Value, datum: &Datum, out: &mut Vec<u8>) -> Result<(), AvroError> {
    match (type_name(schema), datum) {
        ("union", Datum::Null) => put_long(0, out),
        ("union", _) => {
            put_long(1, out);
            encode(&schema[1], datum, out)?;
        }
        ("boolean", Datum::Boolean(value)) => out.push(u8::from(*value)),
        ("int" | "long", Datum::Long(value)) => put_long(*value, out),
        ("string" | "bytes", Datum::Bytes(bytes)) => put_bytes(bytes, out),
        ("array", Datum::Array(items)) => {
            if !items.is_empty() {
                put_long(items.len() as i64, out);
            }
            for item in items {
                encode(&schema["items"], item, out)?;
            }
            put_long(0, out);
        }
        ("record", Datum::Record(_)) => {
            for (id, field_type) in fields(schema) {
                encode(field_type, datum.field(id), out)?;
            }
        }
        (name, _) => return Err(AvroError::Type(name.to_owned())),
    }
    Ok(())
}

/// Reads the records of a file with the schema in its header.
pub(crate) fn read(file: &[u8]) -> Result<Vec<Datum>, AvroError> {
    let mut input = Input(file.strip_prefix(MAGIC).ok_or(AvroError::Malformed)?);

    let mut schema = Value::Null;
    let mut codec: &[u8] = b"null";
    input.each_item(|input| {
        match input.bytes()? {
            b"avro.schema" => schema = serde_json::from_slice(input.bytes()?).unwrap_or_default(),
            b"avro.codec" => codec = input.bytes()?,
            _ => _ = input.bytes()?,
        }
        Ok(())
    })?;
    let sync = input.take(SYNC_BYTES)?;

    let mut records = Vec::new();
    while !input.0.is_empty() {
        let count = input.size()?;
        let block = decompress(codec, input.bytes()?)?;
        if input.take(SYNC_BYTES)? != sync || count > block.len() {
            return Err(AvroError::Malformed);
        }

        let mut block = Input(&block);
        for _ in 0..count {
            records.push(block.datum(&schema)?);
        }
    }
    Ok(records)
}

fn decompress(codec: &[u8], block: &[u8]) -> Result<Vec<u8>, AvroError> {
    let read_all = |reader: &mut dyn Read| {
        let mut bytes = Vec::new();
        let read = reader.take(BLOCK_BYTES_MAX as u64).read_to_end(&mut bytes);
        read.ok().map(|_| bytes)
    };

    let bytes = match codec {
        b"null" => Some(block.to_vec()),
        b"deflate" => read_all(&mut flate2::read::DeflateDecoder::new(block)),
        b"zstandard" => zstd::Decoder::new(block)
            .ok()
            .and_then(|mut decoder| read_all(&mut decoder)),
        // A checksum follows the compressed bytes.
        b"snappy" => block.split_last_chunk::<4>().and_then(|(compressed, _)| {
            let len_bytes = snap::raw::decompress_len(compressed).ok()?;
            let fitting = (len_bytes <= BLOCK_BYTES_MAX).then_some(compressed)?;
            snap::raw::Decoder::new().decompress_vec(fitting).ok()
        }),
        other => return Err(AvroError::Codec(String::from_utf8_lossy(other).into())),
    };
    bytes.ok_or(AvroError::Malformed)
}

/// The bytes that are still to be read.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, len_bytes: usize) -> Result<&'a [u8], AvroError> {
        self.0.split_off(..len_bytes).ok_or(AvroError::Malformed)
    }

    fn long(&mut self) -> Result<i64, AvroError> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(AvroError::Malformed)
    }

    fn size(&mut self) -> Result<usize, AvroError> {
        self.long()?.try_into().map_err(|_| AvroError::Malformed)
    }

    fn bytes(&mut self) -> Result<&'a [u8], AvroError> {
        let len_bytes = self.size()?;
        self.take(len_bytes)
    }

    /// Reads the blocks of an array or a map.
    fn each_item(
        &mut self,
        mut read_item: impl FnMut(&mut Self) -> Result<(), AvroError>,
    ) -> Result<(), AvroError> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }

            // The size of the block follows a negative count.
            if count < 0 {
                self.long()?;
            }
            if count.unsigned_abs() > self.0.len() as u64 {
                return Err(AvroError::Malformed);
            }
            for _ in 0..count.unsigned_abs() {
                read_item(self)?;
            }
        }
    }

    fn datum(&mut self, schema: &Value) -> Result<Datum, AvroError> {
        Ok(match type_name(schema) {
            "null" => Datum::Null,
            "boolean" => Datum::Boolean(self.take(1)? != [0]),
            "int" | "long" => Datum::Long(self.long()?),
            "string" | "bytes" => Datum::Bytes(self.bytes()?.to_vec()),
            "union" => {
                let branch = self.size()?;
                self.datum(&schema[branch])?
            }
            "array" => {
                let mut items = Vec::new();
                self.each_item(|input| {
                    items.push(input.datum(&schema["items"])?);
                    Ok(())
                })?;
                Datum::Array(items)
            }
            "record" => {
                let mut values = Vec::new();
                for (id, field_type) in fields(schema) {
                    values.push((id, self.datum(field_type)?));
                }
                Datum::Record(values)
            }
            other => return Err(AvroError::Type(other.to_owned())),
        })
    }
}
