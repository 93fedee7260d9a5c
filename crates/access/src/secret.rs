//! A password, a key or a token in memory.
//!
//! Invariant: it is never printed, serialized or compared byte by byte, and its bytes are wiped when it is
//! dropped. Whoever needs the bytes says so by [`Secret::expose`].

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Bytes that nobody else may learn. It has no `Debug`, `Serialize` and `==`, so that a struct with one in it
/// cannot have them by accident.
#[derive(Clone)]
pub struct Secret(Zeroizing<Vec<u8>>);

impl Secret {
    /// Takes the bytes over; the allocation that they came in is the one that is wiped.
    #[must_use]
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(Zeroizing::new(bytes.into()))
    }

    /// The bytes, for a computation.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// How many bytes it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `other` has the same bytes, in a time that tells nothing but the lengths.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Does not compile once `Secret` has one of the traits: then two implementations fit.
    #[test]
    fn it_cannot_be_printed_serialized_or_compared() {
        trait LacksTrait<Marker> {
            fn holds() {}
        }
        struct DebugMarker;
        struct SerializeMarker;
        struct PartialEqMarker;
        impl<T> LacksTrait<()> for T {}
        impl<T: std::fmt::Debug> LacksTrait<DebugMarker> for T {}
        impl<T: serde::Serialize> LacksTrait<SerializeMarker> for T {}
        impl<T: PartialEq> LacksTrait<PartialEqMarker> for T {}
        <Secret as LacksTrait<_>>::holds();
    }

    #[test]
    fn only_the_same_bytes_are_the_same() {
        let secret = Secret::new("pencil");
        assert!(secret.is_same(&Secret::new("pencil")));
        assert!(!secret.is_same(&Secret::new("pencil ")));
        assert!(!secret.is_same(&Secret::new("Pencil")));
        assert_eq!((secret.len(), secret.is_empty()), (6, false));
    }
}
