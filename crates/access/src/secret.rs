//! Holds a password, key or token in memory.
//!
//! Invariants:
//! - A secret is never printed or serialized, and is compared only in constant time.
//! - Its bytes are wiped when it is dropped, and can be read only through [`Secret::expose`].

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Confidential bytes. The type does not implement `Debug`, `Serialize` or `PartialEq`, so a struct that contains
/// it cannot derive those traits by accident.
#[derive(Clone)]
pub struct Secret(Zeroizing<Vec<u8>>);

impl Secret {
    /// Takes ownership of the bytes. Their allocation is wiped when the secret is dropped.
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

    /// Compares two secrets in constant time. Only their lengths can be inferred from the timing.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This stops compiling if `Secret` implements one of the traits, because the marker type becomes ambiguous.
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
