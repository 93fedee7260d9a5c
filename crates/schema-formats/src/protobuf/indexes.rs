//! The message indexes, by which a record names its message among those of the file.
//!
//! A map has a nested entry message, and clients disagree on whether it counts. Java counts the messages that the text
//! declares, so `map<>` has no index there and an explicit entry has one. Python and Go count all entries, and JavaScript
//! counts none.
//!
//! Invariant: Floe writes the indexes of the text.

use std::collections::BTreeSet;

use prost::encoding::{decode_varint, encode_varint};
use prost_reflect::MessageDescriptor;
use prost_reflect::prost_types::DescriptorProto;
use sha2::{Digest, Sha256};

use super::{Schema, is_marked_as_map_entry};
use crate::limits::PROTO_DEPTH_MAX;

/// The map entries that have an index.
#[derive(Clone, Copy)]
pub(super) enum Counted {
    Declared,
    All,
    None,
}

/// Collects the full names of the entries of `map<>` fields. Before a text is linked, only those are marked as entries.
pub(super) fn find_implied(
    scope: &str,
    messages: &[DescriptorProto],
    found: &mut BTreeSet<String>,
) {
    for message in messages {
        let separator = if scope.is_empty() { "" } else { "." };
        let name = format!("{scope}{separator}{}", message.name());

        find_implied(&name, &message.nested_type, found);
        if is_marked_as_map_entry(message) {
            found.insert(name);
        }
    }
}

/// Reads a count and that many indexes, all as zigzag varints. A count of zero stands for the first message.
pub(super) fn read(payload: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || {
        let zigzag = decode_varint(payload).ok()?;
        let is_negative = zigzag & 1 == 1;
        if is_negative {
            return None;
        }
        usize::try_from(zigzag >> 1).ok()
    };

    match next()? {
        0 => Some(vec![0]),
        count @ ..=PROTO_DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

impl Schema {
    fn has_index(&self, message: &MessageDescriptor, counted: Counted) -> bool {
        match counted {
            Counted::Declared => !self.implied_entries.contains(message.full_name()),
            Counted::All => true,
            Counted::None => !message.is_map_entry(),
        }
    }

    /// The message that the indexes name for a client that counts these map entries.
    pub(super) fn message_at(
        &self,
        indexes: &[usize],
        counted: Counted,
    ) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first()?;

        let mut message = self.file.messages().nth(*first)?;
        for index in nested {
            let child = message
                .child_messages()
                .filter(|child| self.has_index(child, counted))
                .nth(*index)?;
            message = child;
        }

        if message.is_map_entry() {
            return None;
        }
        Some(message)
    }

    /// The bytes with which a record of this message starts.
    pub(super) fn encoded_indexes(&self, message: &MessageDescriptor) -> Vec<u8> {
        let mut indexes = Vec::new();
        let mut inner = message.clone();
        while let Some(parent) = inner.parent_message() {
            let index = parent
                .child_messages()
                .take_while(|sibling| *sibling != inner)
                .filter(|sibling| self.has_index(sibling, Counted::Declared))
                .count();
            indexes.push(index);
            inner = parent;
        }
        let earlier = self.file.messages().take_while(|sibling| *sibling != inner);
        indexes.push(earlier.count());

        // The first message has a short form.
        if indexes == [0] {
            return vec![0];
        }

        // The zigzag encoding of a non-negative number is its double.
        let mut bytes = Vec::new();
        encode_varint(2 * indexes.len() as u64, &mut bytes);
        for index in indexes.into_iter().rev() {
            encode_varint(2 * index as u64, &mut bytes);
        }
        bytes
    }

    /// The SHA-256 of the names and indexes of the messages that follow a map, or `None` if there are none.
    pub(crate) fn numbering(&self) -> Option<[u8; 32]> {
        let mut lines = BTreeSet::new();
        for parent in self.messages() {
            let mut index = 0;
            let mut follows_map = false;
            for child in parent.child_messages() {
                follows_map |= child.is_map_entry();
                if follows_map && !child.is_map_entry() {
                    lines.insert(format!("{} {index}\n", child.full_name()));
                }
                if self.has_index(&child, Counted::Declared) {
                    index += 1;
                }
            }
        }

        if lines.is_empty() {
            return None;
        }
        Some(Sha256::digest(String::from_iter(lines)).into())
    }
}
