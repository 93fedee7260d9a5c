//! Hands the fields of a record to a struct, a map or a tuple. An error names the field in which it occurred.

use serde::de::{DeserializeSeed, Error as _, IntoDeserializer, MapAccess};

use super::{Reader, Shared};
use crate::typed::avro::datum::Datum;
use crate::typed::avro::fault::{Fault, Result};
use crate::typed::avro::schema::{Field, Record};

pub(super) struct Fields<'a> {
    pub(super) shared: &'a Shared<'a>,
    pub(super) record: &'a Record,
    pub(super) values: &'a [Datum<'a>],
    /// The names that the struct knows.
    pub(super) wanted: &'static [&'static str],
    pub(super) position: usize,
}

impl<'a> Fields<'a> {
    fn reader(&self, position: usize) -> Reader<'a> {
        let declared = &self.shared.schema[self.record.fields[position].type_id];
        self.shared.reader(declared, &self.values[position])
    }

    pub(super) fn readers(self) -> impl Iterator<Item = Reader<'a>> {
        (0..self.values.len()).map(move |position| self.reader(position))
    }

    pub(super) fn only(&self) -> Option<Reader<'a>> {
        (self.values.len() == 1).then(|| self.reader(0))
    }

    /// A struct can write a field under an alias, so it must get the field back under that alias.
    fn name_of(&self, field: &'a Field) -> &'a str {
        let is_wanted = |name: &&String| self.wanted.contains(&name.as_str());
        let is_own = |name: &&String| self.record.positions.get(*name) == Some(&self.position);

        let alias = field.aliases.iter().filter(is_own).find(is_wanted);
        alias
            .filter(|_| !is_wanted(&&field.name))
            .unwrap_or(&field.name)
    }
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        let name = self
            .record
            .fields
            .get(self.position)
            .map(|field| self.name_of(field));
        name.map(|name| seed.deserialize(name.into_deserializer()))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        let Some(field) = self.record.fields.get(self.position) else {
            return Err(Fault::custom("a value was requested after the last field"));
        };
        let reader = self.reader(self.position);
        self.position += 1;

        let reader = if reader.selection.is_none() {
            reader.variant_content()
        } else {
            reader
        };
        seed.deserialize(reader)
            .map_err(|fault| fault.in_field(&field.name))
    }
}
