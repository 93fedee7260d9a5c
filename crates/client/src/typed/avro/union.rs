//! Finds the branches of a union by the names that Rust and JSON give them. Writing and reading share these rules.

use super::schema::{Kind, Schema, Type, TypeId};

#[derive(Clone, Copy)]
pub(super) struct Union<'a> {
    schema: &'a Schema,
    ids: &'a [TypeId],
    /// Inside an `Option`, the branch `null` is taken.
    pub(super) is_optional: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Branch<'a> {
    /// Its position in the schema.
    pub(super) index: usize,
    pub(super) declared: &'a Type,
}

/// What a value looks like without its schema.
#[derive(PartialEq)]
enum Look {
    Number,
    Text,
    List,
    Object,
    Unique,
}

impl PartialEq for Branch<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl<'a> Union<'a> {
    pub(super) fn new(schema: &'a Schema, ids: &'a [TypeId]) -> Self {
        Self {
            schema,
            ids,
            is_optional: false,
        }
    }

    pub(super) fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    pub(super) fn branches(self) -> impl Iterator<Item = Branch<'a>> {
        let all = self.ids.iter().enumerate().map(move |(index, id)| Branch {
            index,
            declared: &self.schema[*id],
        });
        all.filter(move |it| !(self.is_optional && it.declared.is_null()))
    }

    /// Returns whether several branches are not `null`.
    pub(super) fn has_alternatives(self) -> bool {
        self.optional().branches().nth(1).is_some()
    }

    /// Returns the named types that are closest to this name. Several can differ only in their namespaces.
    pub(super) fn called(self, name: &str) -> Vec<Branch<'a>> {
        let distance = |branch: &Branch<'_>| branch.declared.distance(name);
        let Some(least) = self.branches().filter_map(|it| distance(&it)).min() else {
            return Vec::new();
        };

        self.branches()
            .filter(|it| distance(it) == Some(least))
            .collect()
    }

    /// Returns the unnamed type that a variant such as `Long` or `None` is called after.
    pub(super) fn spelled(self, variant: &str) -> Option<Branch<'a>> {
        let is_none = variant.eq_ignore_ascii_case("none");
        let word = if is_none { "null" } else { variant };

        let mut unnamed = self.branches().filter(|it| !it.declared.is_named());
        unnamed.find(|it| it.declared.name.eq_ignore_ascii_case(word))
    }

    /// Returns whether a unit variant may stand for its name, as a symbol of one of the enums or as an optional string.
    pub(super) fn may_be_symbol(self, enum_name: &str, variant: &str) -> bool {
        self.branches().any(|it| match it.declared.kind {
            Kind::Enum(_) => it.declared.is_called(enum_name) || it.declared.has_symbol(variant),
            // Among alternatives, a Rust enum is needed to tell the branches apart, so its variants are not text.
            Kind::String => !self.has_alternatives() && self.spelled(variant).is_none(),
            _ => false,
        })
    }

    /// Returns whether a value of this branch looks like one of another branch that means something else.
    pub(super) fn has_rival(self, branch: Branch<'_>) -> bool {
        let look = look_of(branch.declared);
        let mut others = self
            .branches()
            .filter(|it| *it != branch && look_of(it.declared) == look);

        match look {
            Look::Unique => false,
            Look::Number => others.any(|it| it.declared.logical != branch.declared.logical),
            Look::Text | Look::List | Look::Object => others.next().is_some(),
        }
    }

    /// Returns the branch that the JSON object `{"KEY": value}` selects.
    pub(super) fn tagged(self, key: &str) -> Option<Branch<'a>> {
        let branch = match self.called(key)[..] {
            [only] => Some(only),
            _ => self.branches().find(|it| it.declared.name == key),
        };
        branch.filter(|it| self.has_rival(*it))
    }
}

impl std::fmt::Display for Union<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = Vec::from_iter(self.ids.iter().map(|id| &*self.schema[*id].name));
        write!(f, "the union [{}]", names.join(", "))
    }
}

fn look_of(declared: &Type) -> Look {
    match &declared.kind {
        Kind::Int | Kind::Long | Kind::Float | Kind::Double => Look::Number,
        Kind::String | Kind::Enum(_) => Look::Text,
        Kind::Array(_) | Kind::Bytes | Kind::Fixed(_) => Look::List,
        Kind::Record(record) if record.is_tuple => Look::List,
        Kind::Record(_) | Kind::Map(_) => Look::Object,
        Kind::Null | Kind::Boolean | Kind::Union(_) => Look::Unique,
    }
}
