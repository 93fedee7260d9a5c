//! Topic subscriptions by regular expression.
//!
//! As in Kafka, the pattern has RE2's syntax, and must match the whole topic name. Topic names are ASCII, so classes such
//! as `\w` match ASCII only.
//!
//! A *dormant* pattern is stored with its member, but matches nothing. It is wrapped in a regular expression that no name
//! satisfies, so older releases treat it in the same way.
//!
//! Invariant: no pattern can stall the coordinator. Matching takes linear time, and both the
//! pattern's length and its compiled size are limited.

mod re2;

use std::fmt;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

/// The maximum length of a pattern in bytes, which bounds the time to parse it. It holds four of the longest topic
/// names.
const PATTERN_BYTES_MAX: usize = 1024;
/// The maximum size of a compiled pattern, in bytes. Counted repetitions can make even a short pattern huge.
const PROGRAM_BYTES_MAX: usize = 64 << 10;
/// The deepest nesting of groups, which bounds the stack that compiling a pattern takes.
const NESTING_MAX: u32 = 32;
/// The wrapper of a dormant pattern, which requires a character after the end of the name.
const DORMANT: (&str, &str) = (r"\z.(?:", ")");

/// A regular expression of names of topics.
#[derive(Clone)]
pub struct TopicPattern {
    text: String,
    /// `None` if the pattern is dormant. A clone of a `Regex` would have a cache of its own.
    program: Option<Arc<Regex>>,
}

/// The pattern is not a valid regular expression or exceeds the size limits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    /// The text or its compiled form exceeds a limit.
    #[error("it exceeds 1 KiB, or 64 KiB when it is compiled")]
    TooLarge,
    /// The parser's reason.
    #[error("{0}")]
    Syntax(String),
}

impl TopicPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Fails if the text is not a valid regular expression or is too large.
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        // The limits apply without the wrapper, so that every valid pattern can be dormant.
        match Self::inside_dormant(text).map(Self::active) {
            Some(Ok(_)) => Ok(Self {
                text: text.to_owned(),
                program: None,
            }),
            Some(Err(_)) | None => Self::active(text),
        }
    }

    /// Like [`Self::new`], but applies the limits to the whole text.
    ///
    /// # Errors
    /// See [`Self::new`].
    pub fn active(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(InvalidPattern::TooLarge);
        }

        // Earlier releases accepted the additional syntax of the `regex` crate, which the translation can spoil.
        let program = compile_anchored(&re2::translate(text))
            .or_else(|error| compile_anchored(text).map_err(|_| error))?;
        Ok(Self {
            text: text.to_owned(),
            program: Some(Arc::new(program)),
        })
    }

    /// Whether coordinators below feature level 19 can compile this text, which they need to load its member.
    #[must_use]
    pub fn suits_older_releases(text: &str) -> bool {
        text.len() <= PATTERN_BYTES_MAX && compile_anchored(text).is_ok()
    }

    /// The pattern as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The text of this pattern's dormant form.
    #[must_use]
    pub fn to_dormant(&self) -> String {
        [DORMANT.0, &self.text, DORMANT.1].concat()
    }

    /// The original text, if `text` has the form of a dormant pattern.
    #[must_use]
    pub fn inside_dormant(text: &str) -> Option<&str> {
        text.strip_prefix(DORMANT.0)?.strip_suffix(DORMANT.1)
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.program.is_none()
    }

    /// The pattern as the member gave it.
    pub(super) fn original(&self) -> &str {
        let inside = Self::inside_dormant(&self.text).filter(|_| self.is_dormant());
        inside.unwrap_or(&self.text)
    }

    /// Whether the whole name matches.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        let program = self.program.as_ref();
        program.is_some_and(|it| it.is_match(topic.as_bytes()))
    }
}

fn compile_anchored(text: &str) -> Result<Regex, InvalidPattern> {
    // A pattern with unbalanced parentheses could become valid inside another pair.
    compile(text)?;
    compile(&format!(r"\A(?:{text})\z"))
}

fn compile(text: &str) -> Result<Regex, InvalidPattern> {
    RegexBuilder::new(text)
        .unicode(false)
        .size_limit(PROGRAM_BYTES_MAX)
        .dfa_size_limit(PROGRAM_BYTES_MAX)
        .nest_limit(NESTING_MAX)
        .build()
        .map_err(|error| match error {
            regex::Error::Syntax(report) => {
                // The lines before the reason quote the translated pattern.
                let reason = report.rsplit("error: ").next().unwrap_or_default();
                InvalidPattern::Syntax(reason.to_owned())
            }
            _ => InvalidPattern::TooLarge,
        })
}

impl fmt::Debug for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TopicPattern").field(&self.text).finish()
    }
}

impl PartialEq for TopicPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for TopicPattern {}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_whole_name_must_match() {
        let pattern = TopicPattern::new(r"orders-\d+|t.*").unwrap();
        for name in ["orders-1", "orders-42", "t", "trips"] {
            assert!(pattern.matches(name), "{name}");
        }
        for name in ["orders-", "my-orders-1", "orders-1a", "a-t"] {
            assert!(!pattern.matches(name), "{name}");
        }
        assert!(TopicPattern::new("(?i)ORDERS").unwrap().matches("orders"));
    }

    #[test]
    fn the_forms_of_re2_mean_what_they_mean_in_kafka() {
        for (text, matching, other) in [
            (r"[\w-.]+", "a-b.c_", "a+"),
            (r"[\w-_]+", "a-b_", "a.b"),
            (r"[\d-z]+", "1-z", "a"),
            (r"[a-z--]+", "a-b", "a.b"),
            (r"[a-c-e]+", "b-e", "d"),
            (r"[a&&b~~c[]+", "abc", "d"),
            (r"[]a]+", "a", "b"),
            (r"[^]a]", "b", "a"),
            (r"[[:alpha:]-.]+", "a-.", "1"),
            (r"[\x41-\103]", "B", "D"),
            (r"\Qorders.eu\E-.*", "orders.eu-1", "ordersxeu-1"),
            (r"\Qa.b", "a.b", "axb"),
            (r"\Qab\E+", "abb", "abab"),
            (r"a\_b\-\056\x2e\x{2E}", "a_b-...", "a_b-xxx"),
            (r"a{2}|b{|c{,2}|\<d", "aa", "d"),
            (r"a{1,}b{1,2}", "aab", "abbb"),
            (r"a{01}a|b", "b", "aa"),
            (r"(?P<1st>a)(?<b>b)(?)\C", "abc", "ab"),
            (r"(?ii)a(?i-i:b)", "Ab", "AB"),
            (r"(?x) a b", "ab", "a"),
        ] {
            let pattern = TopicPattern::new(text).unwrap();
            assert!(
                pattern.matches(matching) && !pattern.matches(other),
                "{text}"
            );

            let dormant = TopicPattern::new(&pattern.to_dormant()).unwrap();
            assert!(dormant.is_dormant() && dormant.original() == text, "{text}");
        }
        assert!(!TopicPattern::suits_older_releases(r"[\w-.]+"));
        assert!(TopicPattern::suits_older_releases(r"[\w.-]+"));
    }

    #[test]
    fn a_refusal_has_the_reason() {
        for (text, reason) in [
            ("(a", "unclosed group"),
            ("[a", "unclosed character class"),
            ("(?=a)", "look-around"),
            (r"(a)\1", "backreferences"),
            ("(a{1000}){1000}", "64 KiB"),
        ] {
            let error = TopicPattern::new(text).unwrap_err().to_string();
            assert!(
                error.contains(reason) && !error.contains('\n'),
                "{text}: {error}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_makes_the_translation_panic(text in r"[\\\[\]{}()?:^,xpQE0-9aé<>P-]{0,12}") {
            drop(TopicPattern::new(&text));
        }
    }

    #[test]
    fn a_dormant_pattern_matches_nothing_in_any_release() {
        for text in ["a|.*".to_owned(), "a".repeat(PATTERN_BYTES_MAX)] {
            let dormant = TopicPattern::new(&text).unwrap().to_dormant();
            let dormant = TopicPattern::new(&dormant).unwrap();
            assert!(dormant.original() == text && !dormant.matches(&text));
        }
        let dormant = TopicPattern::new("a|.*").unwrap().to_dormant();
        assert!(!TopicPattern::active(&dormant).unwrap().matches("a"));
    }

    #[test]
    fn what_is_no_pattern_or_too_large_is_refused() {
        let long = "a".repeat(PATTERN_BYTES_MAX + 1);
        let deep = format!("{}a{}", "(".repeat(100), ")".repeat(100));
        for text in [
            "(",
            "a)|(b",
            "[",
            "*",
            r"\p{Greek}",
            "(a{1000}){1000}",
            &long,
            &deep,
        ] {
            assert!(TopicPattern::new(text).is_err(), "{text}");
        }
    }
}
