//! The name of a mirror, and the patterns with which it selects topics, groups and hosts.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The name of a mirror and of its source. It is also the stem of a file name, so it has no separators or dots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct MirrorName(String);

/// A text that is not a [`MirrorName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the name of a mirror has 1 to 64 letters, digits, dashes or underscores")]
pub struct InvalidMirrorName;

impl MirrorName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for MirrorName {
    type Error = InvalidMirrorName;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
        match (1..=64).contains(&name.len()) && name.bytes().all(is_allowed) {
            true => Ok(Self(name)),
            false => Err(InvalidMirrorName),
        }
    }
}

impl FromStr for MirrorName {
    type Err = InvalidMirrorName;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for MirrorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether `name` matches one of the patterns, in which `*` stands for any text.
pub fn matches_any<'a>(patterns: impl IntoIterator<Item = &'a String>, name: &str) -> bool {
    let matches = |pattern: &String| {
        let Some((prefix, rest)) = pattern.split_once('*') else {
            return pattern == name;
        };
        let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
        let inner = name
            .strip_prefix(prefix)
            .and_then(|it| it.strip_suffix(suffix));
        let after = |text: &'_ str, part| text.find(part).map(|at| at + str::len(part));
        inner.is_some_and(|inner| {
            middle
                .split('*')
                .try_fold(0, |at, part| Some(at + after(&inner[at..], part)?))
                .is_some()
        })
    };
    patterns.into_iter().any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        let matches = |pattern: &str, name| matches_any([&pattern.to_owned()], name);
        assert!(matches("*", "") && matches("pay*", "payouts") && matches("a*b*c*d", "abxcd"));
        assert!(
            !matches("pay", "payouts") && !matches("ab*ba", "aba") && !matches("a*c*b*d", "abcd")
        );
        assert!(
            !matches("*.example.com", "example.com")
                && !matches("*.example.com", "a.example.com.net")
        );
    }

    #[test]
    fn a_name_cannot_leave_its_directory() {
        assert!("old_2-a".parse::<MirrorName>().is_ok());
        for name in ["", "..", "a/b", "a.toml", "a\0"] {
            assert_eq!(name.parse::<MirrorName>(), Err(InvalidMirrorName));
        }
    }
}
