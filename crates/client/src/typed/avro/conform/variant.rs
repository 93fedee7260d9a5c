//! Selects the branch of a union for a variant of a Rust enum.
//!
//! Invariants:
//! - A variant that has the name of a branch selects it, wherever it is.
//! - Any other variant selects the branch at its own position, unless a name or a type points to another branch.

use super::branch::{EXACT, ambiguous, distance};
use super::{Conformer, Context, mismatch, unfit};
use crate::typed::avro::datum::Datum;
use crate::typed::avro::fault::{Fault, Result};
use crate::typed::avro::schema::{Kind, Type};
use crate::typed::avro::tree::{Content, Tree, Variant};
use crate::typed::avro::union::{Branch, Union};

/// A variant with the branches that its name and its position point to.
struct Choice<'a> {
    union: Union<'a>,
    variant: &'a Variant,
    tree: &'a Tree,
    called: Vec<Branch<'a>>,
    placed: Option<Branch<'a>>,
}

impl<'a> Conformer<'a, '_> {
    /// `tree` is the variant itself.
    pub(super) fn variant(
        &mut self,
        union: Union<'a>,
        variant: &'a Variant,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        let choice = Choice {
            union,
            variant,
            tree,
            called: union.called(variant.name),
            placed: union.branches().nth(variant.position),
        };

        match &variant.content {
            Content::Unit => self.unit_variant(&choice, context),
            Content::Fields(fields) => self.branch(choice.by_name()?, fields, context),
            Content::Newtype(inner) => self.newtype_variant(&choice, inner, context),
        }
    }

    fn unit_variant(&mut self, choice: &Choice<'a>, context: Context) -> Result<Datum<'a>> {
        let Choice {
            union,
            variant,
            tree,
            ..
        } = *choice;

        let mut enums = union.called(variant.enum_name);
        enums.retain(|it| it.declared.has_symbol(variant.name));
        match enums[..] {
            [] => {}
            [only] => return self.branch(only, tree, context),
            [first, second, ..] => return Err(ambiguous(tree, first, second)),
        }

        if !choice.called.is_empty() {
            let branch = choice.by_name()?;
            if branch
                .declared
                .record()
                .is_some_and(|it| it.fields.is_empty())
            {
                return Ok(Datum::Union(
                    branch.index,
                    Box::new(Datum::Record(Vec::new())),
                ));
            }
            return Err(unfit(tree, branch.declared));
        }

        let is_null = |branch: &Branch<'_>| branch.declared.is_null();
        let placed = choice
            .placed
            .filter(|_| !union.may_be_symbol(variant.enum_name, variant.name));
        let null = union
            .spelled(variant.name)
            .filter(is_null)
            .or(placed.filter(is_null));

        let Some(null) = null else {
            return Err(mismatch(format_args!(
                "{tree} names no branch of {union}; wrap the enum in an Option, or rename the variant to \"null\" if it means that"
            )));
        };
        Ok(Datum::Union(null.index, Box::new(Datum::Null)))
    }

    fn newtype_variant(
        &mut self,
        choice: &Choice<'a>,
        inner: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        if let Some(branch) = choice.named_branch(inner)? {
            return match branch.declared.record() {
                Some(record) if record.is_variant => {
                    let value = self.positional(record, std::slice::from_ref(inner), context)?;
                    Ok(Datum::Union(branch.index, Box::new(value)))
                }
                _ => self.branch(branch, inner, context),
            };
        }

        let placed = choice
            .placed
            .ok_or_else(|| unfit(choice.tree, choice.union))?;
        if let Some(closer) = closer_branch(choice.union, placed, inner) {
            return Err(choice.contradiction(placed, closer));
        }

        // If no name confirms the position, the fields must.
        if matches!(inner, Tree::Struct(name, _) if !placed.declared.is_called(name)) {
            let trial = Context {
                is_trial: true,
                ..context
            };
            for other in choice.union.branches().filter(|it| *it != placed) {
                if self.attempt(other, inner, trial)?.is_some() {
                    return Err(choice.contradiction(placed, other));
                }
            }
        }
        self.branch(placed, inner, context)
    }
}

impl<'a> Choice<'a> {
    /// The position decides only between types whose names differ in nothing but the namespace.
    fn by_name(&self) -> Result<Branch<'a>> {
        match (&self.called[..], self.placed) {
            ([], _) => Err(unfit(self.tree, self.union)),
            ([only], _) => Ok(*only),
            (several, Some(placed)) if several.contains(&placed) => Ok(placed),
            ([first, second, ..], _) => Err(ambiguous(self.tree, *first, *second)),
        }
    }

    /// Returns the branch that a newtype variant selects by its name.
    fn named_branch(&self, inner: &Tree) -> Result<Option<Branch<'a>>> {
        let is_exact = |branch: &Branch<'_>| {
            content_distance(self.union, inner, branch.declared) == Some(EXACT)
        };
        if self.called.is_empty() {
            return Ok(self.union.spelled(self.variant.name).filter(is_exact));
        }

        let branch = self.by_name()?;
        if self.placed == Some(branch) || branch.declared.record().is_some_and(|it| it.is_variant) {
            return Ok(Some(branch));
        }

        // The name is a coincidence, as in `Status(String)` for `["string", Status]`.
        if !is_exact(&branch)
            && self
                .placed
                .is_some_and(|it| !it.declared.is_named() && is_exact(&it))
        {
            return Ok(None);
        }

        match closer_branch(self.union, branch, inner) {
            Some(closer) if closer.declared.is_named() => Err(self.contradiction(branch, closer)),
            _ => Ok(Some(branch)),
        }
    }

    fn contradiction(&self, selected: Branch<'_>, other: Branch<'_>) -> Fault {
        mismatch(format_args!(
            "{} selects {} in a union, but its content fits {}; give the variant the name of its branch",
            self.tree, selected.declared, other.declared
        ))
    }
}

/// Returns a branch that the content of a variant resembles more than the selected one.
fn closer_branch<'a>(union: Union<'a>, selected: Branch<'a>, inner: &Tree) -> Option<Branch<'a>> {
    // A map has no name, and the variant's position is all that makes it a record.
    if matches!(inner, Tree::Map { .. }) {
        return None;
    }

    let distance_to =
        |branch: &Branch<'_>| content_distance(union, inner, branch.declared).unwrap_or(u8::MAX);
    let closest = union.branches().min_by_key(distance_to)?;
    (distance_to(&closest) < distance_to(&selected)).then_some(closest)
}

/// Like [`distance`], but through the wrappers that the union would remove first.
fn content_distance(union: Union<'_>, tree: &Tree, declared: &Type) -> Option<u8> {
    let content: &Tree = match tree {
        Tree::Newtype(name, inner) if union.called(name).is_empty() => inner,
        Tree::Either { compact, .. } if !matches!(declared.kind, Kind::String) => compact,
        Tree::Either { readable, .. } => readable,
        Tree::Some(inner) | Tree::Json(inner) => inner,
        _ => return distance(tree, declared),
    };
    content_distance(union, content, declared)
}
