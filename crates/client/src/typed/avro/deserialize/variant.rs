//! Reads an Avro enum, a string or a union as a Rust enum.
//!
//! Invariant: a branch goes to the variant that has its name, and otherwise to the one at its position. Serde reveals a
//! variant's content only after it is chosen, so a position that any name contradicts is a doubt.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess, Visitor,
};

use super::{ChosenBy, Fields, Reader, Selection};
use crate::typed::avro::datum::Datum;
use crate::typed::avro::fault::{Fault, Result};
use crate::typed::avro::schema::Kind;

/// A branch of a union as a variant, which has either a name or a position.
struct Chosen<'a> {
    reader: Reader<'a>,
    name: Option<&'static str>,
    position: usize,
}

impl Reader<'_> {
    pub(super) fn visit_enum<'de, V: Visitor<'de>>(
        self,
        enum_name: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if let Some(selection) = self.selection
            && selection.variant.is_none()
            && !self.is_symbol(selection, enum_name, variants)
        {
            return visitor.visit_enum(self.choose(selection, enum_name, variants));
        }

        // The enum may belong to another branch that has the same symbol.
        if let Some(selection) = self.selection {
            let called = selection.union.called(enum_name);
            let is_own = called.is_empty() || called.contains(&selection.branch);
            self.expect(is_own && matches!(self.datum, Datum::Enum(_)));
        }

        let symbol = self
            .text()
            .ok_or_else(|| self.unfit(format_args!("the enum {enum_name}")))?;
        visitor.visit_enum(symbol.into_deserializer())
    }

    /// Returns whether the Rust enum stands for the symbols of this branch, and not for the branches of the union.
    fn is_symbol(&self, selection: Selection<'_>, enum_name: &str, variants: &[&str]) -> bool {
        let Some(symbol) = self.text() else {
            return false;
        };

        if selection.union.is_optional && !selection.union.has_alternatives() {
            return variants.contains(&symbol)
                || !variants.iter().any(|it| self.declared.is_called(it));
        }
        self.declared.is_called(enum_name) && variants.contains(&symbol)
    }

    /// Returns the content of a record that `apache-avro` has derived from a newtype variant, or else the value itself.
    pub(super) fn variant_content(self) -> Self {
        let wrapper = self.record().filter(|it| it.record.is_variant);
        wrapper.and_then(|it| it.only()).unwrap_or(self)
    }
}

impl<'a> Reader<'a> {
    fn choose(
        mut self,
        mut selection: Selection<'a>,
        enum_name: &str,
        variants: &'static [&'static str],
    ) -> Chosen<'a> {
        let Selection { union, branch, .. } = selection;
        let position = union.branches().take_while(|it| *it != branch).count();
        let name =
            variant_called(selection, variants).or_else(|| variant_spelled(selection, variants));

        // Serde lists aliases among the variants, so the one at the position is only a good guess.
        if let Some(variant) = name.or(variants.get(position).copied()) {
            let called = union.called(variant);
            let names_other = match union.spelled(variant) {
                Some(spelled) if called.is_empty() => spelled != branch,
                _ => !called.is_empty() && !called.contains(&branch),
            };

            if names_other || branch.declared.is_null() && union.may_be_symbol(enum_name, variant) {
                self.shared.doubts.add(selection.node);
            }
        }

        selection.variant = Some(if name.is_some() {
            ChosenBy::Name
        } else {
            ChosenBy::Position
        });
        self.selection = Some(selection);
        Chosen {
            reader: self,
            name,
            position,
        }
    }
}

/// Returns the variant that has the name of a record, an enum or a `fixed`.
fn variant_called(selection: Selection<'_>, variants: &[&'static str]) -> Option<&'static str> {
    let Selection { union, branch, .. } = selection;

    // The name can be a coincidence, as in `Status(String)` for `["string", Status]`.
    let is_coincidence = |position: usize| {
        let placed = union.branches().nth(position).map(|it| &it.declared.kind);
        let is_scalar = matches!(
            placed,
            Some(
                Kind::Boolean | Kind::Int | Kind::Long | Kind::Float | Kind::Double | Kind::String
            )
        );
        is_scalar
            && variants.len() == union.branches().count()
            && !are_all_named(selection, variants)
    };

    let named = variants
        .iter()
        .copied()
        .enumerate()
        .filter(|&(position, variant)| {
            branch.declared.is_called(variant)
                && union.called(variant) == [branch]
                && !is_coincidence(position)
        });
    named
        .map(|(_, variant)| variant)
        .min_by_key(|it| branch.declared.distance(it))
}

/// Returns the variant that is called after an unnamed type. Apart from null, that counts only in an enum whose
/// variants are all called after branches, because `Int` can well hold a `long`.
fn variant_spelled(selection: Selection<'_>, variants: &[&'static str]) -> Option<&'static str> {
    let Selection { union, branch, .. } = selection;

    let is_spelled = |it: &&str| union.spelled(it) == Some(branch) && union.called(it).is_empty();
    let variant = variants.iter().copied().find(is_spelled)?;
    (branch.declared.is_null() || are_all_named(selection, variants)).then_some(variant)
}

fn are_all_named(selection: Selection<'_>, variants: &[&str]) -> bool {
    let union = selection.union;
    variants
        .iter()
        .all(|it| union.spelled(it).is_some() || !union.called(it).is_empty())
}

impl<'de, 'a> EnumAccess<'de> for Chosen<'a> {
    type Error = Fault;
    type Variant = Reader<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Reader<'a>)> {
        let variant: Result<V::Value> = match self.name {
            Some(name) => seed.deserialize(name.into_deserializer()),
            None => seed.deserialize((self.position as u32).into_deserializer()),
        };

        let variant = variant.map_err(|_| self.reader.unfit("any variant of the enum"))?;
        Ok((variant, self.reader))
    }
}

impl<'de> VariantAccess<'de> for Reader<'_> {
    type Error = Fault;

    fn unit_variant(self) -> Result<()> {
        if !self.declared.is_null() && self.record().is_none_or(|it| !it.values.is_empty()) {
            return Err(self.unfit("a unit variant"));
        }

        self.expect_no_rival();
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        if self.declared.record().is_some_and(|it| it.is_variant) {
            self.expect_no_rival();
        }
        seed.deserialize(self.variant_content())
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        wanted: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let fields = self
            .record()
            .ok_or_else(|| self.unfit("a struct variant"))?;

        self.expect_no_rival();
        visitor.visit_map(Fields { wanted, ..fields })
    }
}
