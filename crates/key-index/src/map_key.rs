//! A key in the key map. Short keys are stored in the map's nodes, so that inserting one allocates nothing and
//! comparing one follows no pointer.
//!
//! Invariant: keys compare exactly like their bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;

/// The longest key that is stored inline. It makes the type as small as its other variant allows.
const SHORT_BYTES_MAX: usize = 22;

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum MapKey {
    Short {
        len_bytes: u8,
        /// Padded with zeros.
        bytes: [u8; SHORT_BYTES_MAX],
    },
    Long(Box<[u8]>),
}

impl From<&[u8]> for MapKey {
    fn from(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES_MAX];
        match (bytes.get_mut(..key.len()), u8::try_from(key.len())) {
            (Some(start), Ok(len_bytes)) => {
                start.copy_from_slice(key);
                Self::Short { len_bytes, bytes }
            }
            _ => Self::Long(key.into()),
        }
    }
}

impl Deref for MapKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short { len_bytes, bytes } => &bytes[..usize::from(*len_bytes)],
            Self::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for MapKey {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for MapKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let head =
            |bytes: &[u8; SHORT_BYTES_MAX]| bytes.first_chunk().copied().map(u128::from_be_bytes);
        let by_head = match (self, other) {
            (Self::Short { bytes: one, .. }, Self::Short { bytes: two, .. }) => {
                head(one).cmp(&head(two))
            }
            _ => Ordering::Equal,
        };
        by_head.then_with(|| self[..].cmp(&other[..]))
    }
}

impl PartialOrd for MapKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_compare_like_their_bytes(
            shared in vec(0..2_u8, 0..24),
            one in vec(0..2_u8, 0..4),
            two in vec(0..2_u8, 0..4),
        ) {
            let (one, two) = ([&shared[..], &one].concat(), [&shared[..], &two].concat());
            let (first, second) = (MapKey::from(&one[..]), MapKey::from(&two[..]));
            prop_assert_eq!(&first[..], &one[..]);
            prop_assert_eq!(first.cmp(&second), one.cmp(&two));
            prop_assert_eq!(first == second, one == two);
        }
    }
}
