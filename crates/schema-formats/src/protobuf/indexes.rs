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

use super::Schema;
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
        if message.options.as_ref().is_some_and(|it| it.map_entry()) {
            found.insert(name);
        }
    }
}

/// Reads a count and that many indexes, all as zigzag varints. A count of zero stands for the first message.
pub(super) fn read(payload: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || {
        let zigzag = decode_varint(payload).ok().filter(|it| it & 1 == 0)?;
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

    pub(super) fn message_at(
        &self,
        indexes: &[usize],
        counted: Counted,
    ) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first()?;
        let top = self.file.messages().nth(*first)?;

        let found = nested.iter().try_fold(top, |parent, index| {
            parent
                .child_messages()
                .filter(|it| self.has_index(it, counted))
                .nth(*index)
        });
        found.filter(|it| !it.is_map_entry())
    }

    /// The bytes with which a record of this message starts.
    pub(super) fn encoded_indexes(&self, message: &MessageDescriptor) -> Vec<u8> {
        let mut indexes = Vec::new();
        let mut inner = message.clone();
        while let Some(parent) = inner.parent_message() {
            let earlier = parent.child_messages().take_while(|it| *it != inner);
            indexes.push(
                earlier
                    .filter(|it| self.has_index(it, Counted::Declared))
                    .count(),
            );
            inner = parent;
        }
        indexes.push(self.file.messages().take_while(|it| *it != inner).count());

        if indexes == [0] {
            return vec![0];
        }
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
                index += usize::from(self.has_index(&child, Counted::Declared));
            }
        }

        if lines.is_empty() {
            return None;
        }
        Some(Sha256::digest(String::from_iter(lines)).into())
    }
}
