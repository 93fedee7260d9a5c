//! Notes the top-level properties of JSON values that have no schema, and the types that they have had.
//!
//! Invariant: a property's type holds every value that was noted, so that no cast of the view fails or truncates.

use std::collections::BTreeMap;

use crate::rows::json::{Json, JsonKind};

pub(super) const PROPERTIES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PropertyType {
    /// All values were null.
    Unknown,
    Boolean,
    Integer,
    /// An integer that a floating-point number would round.
    LargeInteger,
    /// An integer beyond 64 bits.
    HugeInteger,
    Number,
    String,
    /// Arrays or objects.
    Nested,
    /// Values of several types.
    Mixed,
}

impl PropertyType {
    fn of(json: Json<'_>) -> Self {
        match json.kind() {
            JsonKind::Null => Self::Unknown,
            JsonKind::Boolean => Self::Boolean,
            JsonKind::String => Self::String,
            JsonKind::Array | JsonKind::Object => Self::Nested,
            JsonKind::Number => match json.text().parse::<i128>().map(i128::unsigned_abs) {
                Ok(size) if size <= 1 << f64::MANTISSA_DIGITS => Self::Integer,
                Ok(size) if size < 1 << 63 => Self::LargeInteger,
                Ok(_) => Self::HugeInteger,
                Err(_) => Self::Number,
            },
        }
    }

    fn join(self, other: Self) -> Self {
        use PropertyType::{HugeInteger, Integer, LargeInteger, Mixed, Number, Unknown};

        match (self, other) {
            _ if self == other => self,
            (Unknown, known) | (known, Unknown) => known,
            (Integer | LargeInteger, Integer | LargeInteger) => LargeInteger,
            (Integer | LargeInteger | HugeInteger, Integer | LargeInteger | HugeInteger) => {
                HugeInteger
            }
            (Integer | Number, Integer | Number) => Number,
            _ => Mixed,
        }
    }
}

pub(super) struct Property {
    pub(super) name: String,
    pub(super) property_type: PropertyType,
}

#[derive(Default)]
pub(super) struct Properties {
    /// In the order of their first appearance.
    pub(super) all: Vec<Property>,
    /// Whether a property was left out because of a limit or its name.
    pub(super) is_incomplete: bool,
    positions: BTreeMap<String, usize>,
}

impl Properties {
    /// Notes the properties of a value that starts like a JSON object.
    ///
    /// # Errors
    /// The value is not valid JSON.
    pub(super) fn note(&mut self, value: &[u8]) -> Result<(), String> {
        if !value.trim_ascii_start().starts_with(b"{") {
            return Ok(());
        }

        for member in Json::parse(value)?.members() {
            let name = member.name.string().unwrap_or_default();
            let property_type = PropertyType::of(member.value);

            match self.positions.get(name.as_ref()) {
                Some(&position) => {
                    let known = &mut self.all[position].property_type;
                    *known = known.join(property_type);
                }
                None => self.add(name.into_owned(), property_type),
            }
        }
        Ok(())
    }

    fn add(&mut self, name: String, property_type: PropertyType) {
        // DuckDB may end a path at a zero byte, and would then extract another property.
        if self.all.len() == PROPERTIES_MAX || name.len() > NAME_BYTES_MAX || name.contains('\0') {
            self.is_incomplete = true;
            return;
        }

        self.positions.insert(name.clone(), self.all.len());
        self.all.push(Property {
            name,
            property_type,
        });
    }
}
