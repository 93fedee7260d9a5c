//! Selects the branch of a union for a value that is not an enum's variant.
//!
//! Invariants:
//! - A struct selects the branch that has its name.
//! - Any other value selects the branch that is closest to its type and holds it. If that leaves several, it is an error.

use super::{Conformer, Context, Source, mismatch, unfit};
use crate::typed::avro::datum::Datum;
use crate::typed::avro::fault::{Cause, Fault, Result};
use crate::typed::avro::library::BytesHint;
use crate::typed::avro::schema::{Kind, Type};
use crate::typed::avro::tree::{Content, Tree};
use crate::typed::avro::union::{Branch, Union};

/// The distance of a type that is Avro's counterpart of the Rust type.
pub(super) const EXACT: u8 = 0;

struct Fit<'a> {
    branch: Branch<'a>,
    datum: Datum<'a>,
}

impl<'a> Conformer<'a, '_> {
    pub(super) fn union(
        &mut self,
        union: Union<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        match tree {
            _ if context.is_default() => self.first_branch(union, tree, context),
            Tree::Json(inner) => self.union(union, inner, context.in_json()),
            Tree::Either { compact, readable } => {
                let datum = self.union(union, compact, context);
                datum.or_else(|fault| self.union(union, readable, context).map_err(|_| fault))
            }
            Tree::Some(inner) => match union.optional().branches().next() {
                Some(only) if !union.has_alternatives() && !has_content(inner) => {
                    self.branch(only, inner, context)
                }
                _ => self.union(union.optional(), inner, context),
            },
            Tree::Newtype(name, inner) if union.called(name).is_empty() => {
                self.union(union, inner, context)
            }
            Tree::Tuple(None, items) if items.len() == 1 => self.union(union, &items[0], context),
            Tree::Variant(variant) => self.variant(union, variant, tree, context),
            _ => match self.tagged_branch(union, tree, context) {
                Some(datum) => Ok(datum),
                None => self.closest_branch(union, tree, context),
            },
        }
    }

    pub(super) fn branch(
        &mut self,
        branch: Branch<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        let value = self.value(branch.declared, tree, context)?;
        Ok(Datum::Union(branch.index, Box::new(value)))
    }

    /// Returns the value in this branch, or `None` if it does not fit. Only a limit is an error.
    pub(super) fn attempt(
        &mut self,
        branch: Branch<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Option<Datum<'a>>> {
        match self.branch(branch, tree, context) {
            Err(fault) if fault.cause == Cause::Limit => Err(fault),
            outcome => Ok(outcome.ok()),
        }
    }

    /// The specification gives a default the first branch that accepts it.
    fn first_branch(
        &mut self,
        union: Union<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        for branch in union.branches() {
            if let Some(datum) = self.attempt(branch, tree, context)? {
                return Ok(datum);
            }
        }
        Err(unfit(tree, union))
    }

    /// Reads a JSON object as `{"BRANCH": value}`, if it is one.
    fn tagged_branch(
        &mut self,
        union: Union<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Option<Datum<'a>> {
        if context.source == Source::Json
            && let Tree::Map { entries, .. } = tree
            && let [(Tree::String(key), value)] = &entries[..]
        {
            return self.branch(union.tagged(key)?, value, context).ok();
        }
        None
    }

    fn closest_branch(
        &mut self,
        union: Union<'a>,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        let distance_to = |branch: &Branch<'_>| {
            let distance = distance(tree, branch.declared)?;

            // JSON does not say whether a number is a date or a count, so neither is closer.
            let is_number = matches!(tree, Tree::Long(_) | Tree::Double(_));
            let is_vague = context.source == Source::Json && is_number && union.has_rival(*branch);
            Some(if is_vague { EXACT } else { distance })
        };
        let mut candidates =
            Vec::from_iter(union.branches().filter(|it| distance_to(it).is_some()));
        candidates.sort_by_key(distance_to);

        let mut first_fault = None;
        for group in candidates.chunk_by(|left, right| distance_to(left) == distance_to(right)) {
            let is_trial = context.is_trial || group.len() > 1;

            let mut fits = Vec::new();
            for &branch in group {
                match self.branch(
                    branch,
                    tree,
                    Context {
                        is_trial,
                        ..context
                    },
                ) {
                    Ok(datum) => fits.push(Fit { branch, datum }),
                    Err(fault) if fault.cause == Cause::Limit => return Err(fault),
                    Err(fault) => first_fault = first_fault.or(Some(fault)),
                }
            }

            if !fits.is_empty() {
                return only_fit(fits, tree);
            }
        }
        Err(first_fault.unwrap_or_else(|| unfit(tree, union)))
    }
}

fn has_content(tree: &Tree) -> bool {
    matches!(tree, Tree::Variant(variant) if variant.content != Content::Unit)
}

fn only_fit<'a>(mut fits: Vec<Fit<'a>>, tree: &Tree) -> Result<Datum<'a>> {
    // Between `bytes` and a `fixed`, a helper of `apache-avro` decides, and otherwise their order.
    if let Tree::Bytes(_, hint) = tree
        && fits.len() > 1
    {
        let is_fixed = |fit: &Fit<'_>| fit.branch.declared.is_named();
        let wants_fixed = hint.map_or(is_fixed(&fits[0]), |it| it == BytesHint::Fixed);

        if fits.iter().any(|it| is_fixed(it) == wants_fixed) {
            fits.retain(|it| is_fixed(it) == wants_fixed);
        }
    }

    match &fits[..] {
        [first, second, ..] => Err(ambiguous(tree, first.branch, second.branch)),
        _ => Ok(fits.swap_remove(0).datum),
    }
}

pub(super) fn ambiguous(tree: &Tree, first: Branch<'_>, second: Branch<'_>) -> Fault {
    mismatch(format_args!(
        "{tree} fits both {} and {} in a union; name the branch with a variant or a struct, or in JSON with {{\"{}\": value}}",
        first.declared, second.declared, first.declared.name
    ))
}

/// Returns how far a type is from the value's own, or `None` if the value cannot select it in a union.
pub(super) fn distance(tree: &Tree, declared: &Type) -> Option<u8> {
    let among = |preferred: &[Kind]| {
        let position = preferred.iter().position(|it| *it == declared.kind);
        position.map(|it| it as u8)
    };

    match (tree, &declared.kind) {
        (Tree::Null, Kind::Null)
        | (Tree::Boolean(_), Kind::Boolean)
        | (Tree::String(_), Kind::String)
        | (Tree::Bytes(..), Kind::Bytes | Kind::Fixed(_))
        | (Tree::Seq(_), Kind::Array(_))
        | (Tree::Map { .. }, Kind::Map(_)) => Some(EXACT),
        (Tree::Int(_), _) => among(&[Kind::Int, Kind::Long, Kind::Double, Kind::Float]),
        (Tree::Wide(wide), Kind::Fixed(_)) => (declared.name == wide.fixed_name).then_some(EXACT),
        (Tree::Wide(_), _) => distance(&Tree::Long(0), declared).map(|it| it + 1),
        (Tree::Long(_), _) => among(&[Kind::Long, Kind::Int, Kind::Double, Kind::Float]),
        (Tree::Float(_), _) => among(&[Kind::Float, Kind::Double]),
        (Tree::Double(_), _) => among(&[Kind::Double, Kind::Float, Kind::Long, Kind::Int]),
        (Tree::Map { is_sized, .. }, Kind::Record(_)) => Some(u8::from(*is_sized)),
        (Tree::Tuple(None, items), _) if items.len() == 1 => distance(&items[0], declared),
        (Tree::Tuple(None, items), Kind::Null) => items.is_empty().then_some(EXACT),
        (Tree::Tuple(None, items), Kind::Record(_)) => Some(u8::from(items.is_empty())),
        (Tree::String(_), Kind::Enum(_))
        | (Tree::Seq(_), Kind::Bytes | Kind::Fixed(_) | Kind::Record(_))
        | (Tree::Tuple(None, _), Kind::Array(_) | Kind::Bytes | Kind::Fixed(_)) => Some(1),
        (Tree::Struct(name, _) | Tree::Tuple(Some(name), _) | Tree::Newtype(name, _), _) => {
            declared.distance(name)
        }
        (Tree::Variant(variant), Kind::Enum(_)) => declared.distance(variant.enum_name),
        _ => None,
    }
}
