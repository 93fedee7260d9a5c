//! A byte field that contains credentials.

use std::fmt;

use bytes::Bytes;

/// A password or proof on the wire. Its `Debug` output shows only the length.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretBytes(pub Bytes);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SecretBytes").field(&self.0.len()).finish()
    }
}

impl<T: Into<Bytes>> From<T> for SecretBytes {
    fn from(bytes: T) -> Self {
        Self(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_printed() {
        let printed = format!("{:?}", SecretBytes::from("hunter2"));
        assert_eq!(printed, "SecretBytes(7)");
    }
}
