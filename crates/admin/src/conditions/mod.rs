//! The filter of `floe consume --where` and of the console, such as `courier=42 and speed>=80 and header:source=app`.
//!
//! Invariants:
//! - Text that the grammar does not describe is refused, so that a mistake never looks like a search without results.
//! - A record that cannot be compared is told apart from one that does not match.

mod comparison;
mod json;
mod syntax;

use std::str::FromStr;

use floe_client::Header;

use self::comparison::{Comparison, Found};
pub use self::syntax::SyntaxError;

/// Comparisons that a record must all satisfy.
#[derive(Clone, Debug)]
pub struct Conditions(Vec<Condition>);

#[derive(Clone, Debug, PartialEq)]
struct Condition {
    subject: Subject,
    comparison: Comparison,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    /// A field of the value, by its path.
    Field(String),
    /// The headers with this name.
    Header(String),
}

/// The result for one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It satisfies all conditions.
    Match,
    /// It fails one, or lacks its field.
    Mismatch,
    /// A condition names a field, but the value is not JSON.
    Unreadable,
}

impl FromStr for Conditions {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let mut conditions = syntax::parse(text)?;

        // Headers are cheap to compare, and can decide about a record whose value is unreadable.
        conditions.sort_by_key(|it| matches!(it.subject, Subject::Field(_)));
        Ok(Self(conditions))
    }
}

impl Conditions {
    /// Parses the `PATH=VALUE` of the console's parameter `field`, in which everything after the first `=` is the value.
    ///
    /// # Errors
    /// The text has no path, or its path ends like another comparison.
    pub fn of_field(text: &str) -> Result<Self, SyntaxError> {
        Ok(Self(vec![syntax::parse_field(text)?]))
    }

    /// Adds the conditions of `other`.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Judges a record. `value` is the decoded JSON if the value has a schema, and `None` for a tombstone.
    #[must_use]
    pub fn judge(&self, value: Option<&[u8]>, headers: &[Header]) -> Verdict {
        for Condition {
            subject,
            comparison,
        } in &self.0
        {
            let holds = match (subject, value) {
                (Subject::Header(name), _) => Some(holds_for_header(name, comparison, headers)),
                (Subject::Field(path), Some(json)) => json::holds(json, path, comparison),
                (Subject::Field(_), None) => Some(false),
            };

            match holds {
                Some(true) => {}
                Some(false) => return Verdict::Mismatch,
                None => return Verdict::Unreadable,
            }
        }
        Verdict::Match
    }
}

fn holds_for_header(name: &str, comparison: &Comparison, headers: &[Header]) -> bool {
    let mut named = headers.iter().filter(|it| it.key == name.as_bytes());

    named.any(|header| match &header.value {
        Some(bytes) => comparison.holds(Found::Text(&String::from_utf8_lossy(bytes))),
        None => comparison.holds(Found::Null),
    })
}

#[cfg(test)]
mod tests;
