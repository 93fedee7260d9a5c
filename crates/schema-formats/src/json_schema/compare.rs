//! Checks whether the reader's schema accepts every document that the writer's schema accepts.
//!
//! Invariants:
//! - What cannot be proven is refused. Keywords that are not understood must be unchanged.
//! - Three exceptions follow Confluent: `format` is ignored, a property with a default may become required, and a
//!   branch may be added to `oneOf` without a proof that it excludes the others.
//! - The place of a finding is in the reader's schema.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Validator;

use super::node::{ALL_TYPES, ANYTHING, ARRAY, Form, Node, NodeId, OBJECT, ROOT, Types, described};
use super::{Schema, scalars};
use crate::findings::{Findings, Memo};
use crate::limits::Limit;

/// Groups of keywords that are compared only for equality. A group has no effect without its first keyword.
const OPAQUE: [&[&str]; 2] = [
    &["if", "then", "else"],
    &["contains", "minContains", "maxContains"],
];

pub(crate) fn compare(reader: &Schema, writer: &Schema) -> Result<Findings, Limit> {
    let mut comparison = Comparison {
        reader: &reader.nodes,
        writer: &writer.nodes,
        is_swapped: false,
        memo: Memo::default(),
        patterns: BTreeMap::new(),
    };
    comparison.check(ROOT, ROOT, ALL_TYPES)
}

/// The arguments of one check, by which its result is memoized.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemoKey {
    reader: NodeId,
    writer: NodeId,
    types: Types,
    is_swapped: bool,
}

pub(super) struct Comparison<'a> {
    pub(super) reader: &'a [Node],
    pub(super) writer: &'a [Node],
    /// Inside `not`, the schemas change roles.
    is_swapped: bool,
    pub(super) memo: Memo<MemoKey>,
    /// The compiled patterns of `patternProperties`.
    pub(super) patterns: BTreeMap<&'a str, Option<Validator>>,
}

impl<'a> Comparison<'a> {
    /// Compares two nodes for the writer's values of the given types.
    pub(super) fn check(
        &mut self,
        reader: NodeId,
        writer: NodeId,
        types: Types,
    ) -> Result<Findings, Limit> {
        let reader = dereferenced(self.reader, reader);
        let writer = dereferenced(self.writer, writer);
        let types = types & self.writer[writer].types;
        if types == 0 || self.reader[reader].accepts_everything() {
            self.memo.budget.spend(1)?;
            return Ok(Findings::default());
        }

        let key = MemoKey {
            reader,
            writer,
            types,
            is_swapped: self.is_swapped,
        };
        if let Some(known) = self.memo.start(key)? {
            return Ok(known);
        }

        let findings = self.by_form(reader, writer, types)?;
        self.memo.finish(key, findings)
    }

    /// Takes `allOf`, `anyOf` and `oneOf` apart until both nodes have only keywords. The first rule that matches decides.
    fn by_form(&mut self, read: NodeId, written: NodeId, types: Types) -> Result<Findings, Limit> {
        let reader = &self.reader[read];
        let writer = &self.writer[written];

        let mut findings = Findings::default();
        match (reader.form, writer.form) {
            _ if reader.is_rigid && self.are_equal(read, written)? => {}
            (Form::AllOf, _) if !reader.is_rigid => {
                for part in &reader.parts {
                    findings.merge(self.check(*part, written, types)?);
                }
            }
            (Form::OneOf, Form::AnyOf)
                if self.may_overlap(&reader.parts)
                    && !self.any_branch(reader, written, types)?.is_empty() =>
            {
                let reason = "the writer's schema has 'anyOf', so a value may match several branches, which 'oneOf' in the reader's schema refuses";
                findings.add(&reader.place, reason);
            }
            (_, Form::AnyOf | Form::OneOf) => {
                for branch in &writer.parts {
                    findings.merge(self.check(read, *branch, types)?);
                }
            }
            (Form::AnyOf | Form::OneOf, Form::Keywords) => {
                findings = self.any_branch(reader, written, types)?;
            }
            (Form::AnyOf | Form::OneOf, Form::AllOf)
                if self.any_branch(reader, written, types)?.is_empty() => {}
            // The writer's values satisfy all of its parts, so one readable part is enough.
            (_, Form::AllOf) => {
                let pairs = writer.parts.iter().map(|part| (read, *part));
                findings = self.first_success(pairs, types)?.unwrap_or_default();
            }
            _ if reader.is_rigid => {
                let reason = "the reader's schema uses unevaluatedProperties, unevaluatedItems or a dynamic reference here, so it must equal the writer's schema";
                findings.add(&reader.place, reason);
            }
            _ => findings = self.keywords(reader, writer, types)?,
        }
        Ok(findings)
    }

    /// Succeeds if one pair is compatible, and otherwise returns the findings of the first pair, if there is one.
    pub(super) fn first_success(
        &mut self,
        pairs: impl IntoIterator<Item = (NodeId, NodeId)>,
        types: Types,
    ) -> Result<Option<Findings>, Limit> {
        let mut first = None;
        for (reader, writer) in pairs {
            let findings = self.check(reader, writer, types)?;
            if findings.is_empty() {
                return Ok(Some(findings));
            }
            first.get_or_insert(findings);
        }
        Ok(first)
    }

    /// Each type of the writer may be read by a different branch.
    fn any_branch(
        &mut self,
        reader: &Node,
        writer: NodeId,
        types: Types,
    ) -> Result<Findings, Limit> {
        let mut findings = Findings::default();
        let mut unmatched = 0;

        for bit in 0..Types::BITS {
            let single_type = types & (1 << bit);
            if single_type == 0 {
                continue;
            }
            self.memo.budget.spend(reader.parts.len() / 8)?;

            let mut branches = reader.parts.clone();
            branches.retain(|branch| self.reader[*branch].types & single_type != 0);
            // The branch at the same place is the likeliest match, and has the most relevant findings.
            let place = &self.writer[writer].place;
            branches.sort_by_key(|branch| {
                self.reader[dereferenced(self.reader, *branch)].place != *place
            });

            let pairs = branches.into_iter().map(|branch| (branch, writer));
            match self.first_success(pairs, single_type)? {
                Some(closest) => findings.merge(closest),
                None => unmatched |= single_type,
            }
        }

        if unmatched != 0 {
            let unmatched = described(unmatched);
            let reason = format!(
                "the writer's schema allows the type {unmatched}, but no branch of the reader's schema does"
            );
            findings.add(&reader.place, reason);
        }
        Ok(findings)
    }

    /// Whether two of the reader's branches allow the same type.
    fn may_overlap(&self, branches: &[NodeId]) -> bool {
        let mut seen: Types = 0;
        for branch in branches {
            let types = self.reader[*branch].types;
            if seen & types != 0 {
                return true;
            }
            seen |= types;
        }
        false
    }

    fn keywords(
        &mut self,
        reader: &'a Node,
        writer: &'a Node,
        types: Types,
    ) -> Result<Findings, Limit> {
        self.memo.budget.spend(reader.weight() + writer.weight())?;
        let mut findings = scalars::compare(reader, writer, types);

        let shared = types & reader.types;
        if shared & OBJECT != 0 {
            findings.merge(self.objects(reader, writer)?);
        }
        if shared & ARRAY != 0 {
            findings.merge(self.arrays(reader, writer)?);
        }

        findings.merge(self.negation(reader, writer, types)?);
        findings.merge(self.opaque(reader, writer)?);
        Ok(findings)
    }

    fn arrays(&mut self, reader: &Node, writer: &Node) -> Result<Findings, Limit> {
        let tuple_length = |node: &Node| node.children("prefixItems").count();
        let length_max = writer.plain.get("maxItems").and_then(|max| max.as_u64());

        let mut findings = Findings::default();
        // The last position stands for all items after the tuples.
        for position in 0..=tuple_length(reader).max(tuple_length(writer)) {
            if length_max.is_some_and(|max| position as u64 >= max) {
                break;
            }
            findings.merge(self.check(reader.item(position), writer.item(position), ALL_TYPES)?);
        }
        Ok(findings)
    }

    /// Checks that the writer produces no value that the reader's `not` excludes.
    fn negation(&mut self, reader: &Node, writer: &Node, types: Types) -> Result<Findings, Limit> {
        let Some(excluded) = reader.link("not", "") else {
            return Ok(Findings::default());
        };

        let is_covered = match writer.link("not", "") {
            Some(already_excluded) => {
                self.swap();
                let findings = self.check(already_excluded, excluded, types)?;
                self.swap();
                findings.is_empty()
            }
            None => self.reader[excluded].types & types == 0,
        };
        if is_covered {
            return Ok(Findings::default());
        }

        let reason =
            "'not' in the reader's schema may exclude values that the writer's schema allows";
        Ok(Findings::at(&reader.place, reason))
    }

    fn swap(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_swapped = !self.is_swapped;
    }

    /// Checks that the [`OPAQUE`] keywords that the reader uses are unchanged.
    fn opaque(&mut self, reader: &Node, writer: &Node) -> Result<Findings, Limit> {
        let mut findings = Findings::default();
        for group in OPAQUE {
            if !reader.links.contains_key(group[0]) {
                continue;
            }

            for keyword in group {
                let is_equal = match (reader.link(keyword, ""), writer.link(keyword, "")) {
                    (Some(read), Some(written)) => self.are_equal(read, written)?,
                    (None, None) => reader.plain.get(keyword) == writer.plain.get(keyword),
                    _ => false,
                };
                if !is_equal {
                    let reason = format!(
                        "'{keyword}' differs between the reader's schema and the writer's schema, and such a change cannot be checked"
                    );
                    findings.add(&reader.place, reason);
                }
            }
        }
        Ok(findings)
    }

    /// Whether two nodes differ at most in annotations and in the use of references.
    fn are_equal(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Limit> {
        let mut pending = vec![(reader, writer)];
        let mut seen = BTreeSet::new();

        while let Some((read, written)) = pending.pop() {
            let read = dereferenced(self.reader, read);
            let written = dereferenced(self.writer, written);
            if !seen.insert((read, written)) {
                continue;
            }

            let reader = &self.reader[read];
            let writer = &self.writer[written];
            self.memo.budget.spend(reader.weight() + writer.weight())?;
            if !reader.has_same_keywords(writer) {
                return Ok(false);
            }

            pending.extend(reader.subschemas().zip(writer.subschemas()));
        }

        Ok(true)
    }
}

/// Skips references and other nodes that only wrap one node. The guards have ruled out cycles of them.
pub(super) fn dereferenced(nodes: &[Node], mut id: NodeId) -> NodeId {
    while let [only] = nodes[id].parts[..]
        && !nodes[id].is_rigid
    {
        id = only;
    }

    if nodes[id].accepts_everything() {
        ANYTHING
    } else {
        id
    }
}
