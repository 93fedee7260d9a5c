//! Parses conditions.
//!
//! ```text
//! conditions = condition { "and" condition }
//! condition  = [ "header:" ] term ( "=" | "==" | "!=" | "<" | "<=" | ">" | ">=" ) term
//! term       = word | JSON string | text in single quotes
//! ```
//!
//! Invariant: a word has no character that SQL, jq, JSONPath or a shell pattern would give a meaning.

use super::comparison::{Comparison, Literal, Number, Operator};
use super::{Condition, Subject};

/// Each condition scans the value once.
const CONDITIONS_MAX: usize = 32;
/// An error quotes this many characters.
const EXCERPT_CHARACTERS: usize = 40;
const HEADER_PREFIX: &str = "header:";
const RESERVED: &str = "=<>!~&|()[]{}*%$,;\"'`";

/// Longer operators come before their prefixes.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

/// Why a filter is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// The grammar allows something else at this place.
    #[error(
        "expected {wanted}, but found {found}; a filter looks like:  speed>=80 and city=\"New York\" and header:source=app"
    )]
    Unexpected {
        /// What is allowed.
        wanted: &'static str,
        /// The beginning of the rest.
        found: String,
    },
    /// There are too many.
    #[error("a filter may have at most {CONDITIONS_MAX} conditions")]
    TooLong,
    /// The parameter `field` has no path or no value.
    #[error("field must be PATH=VALUE, such as customer.city=Paris")]
    NoEquation,
    /// The parameter `field` has another comparison.
    #[error("field compares only with =; for other comparisons, use where, as in where=speed>=80")]
    NoEquality,
}

struct Term {
    text: String,
    is_quoted: bool,
}

struct Parser<'a> {
    rest: &'a str,
}

pub(super) fn parse(text: &str) -> Result<Vec<Condition>, SyntaxError> {
    let mut parser = Parser { rest: text };
    let mut conditions = vec![parser.condition()?];

    while !parser.rest.trim_start().is_empty() {
        let is_conjunction = |word: &Term| !word.is_quoted && word.text.eq_ignore_ascii_case("and");
        parser.term_if("'and' or the end", is_conjunction)?;

        conditions.push(parser.condition()?);
        if conditions.len() > CONDITIONS_MAX {
            return Err(SyntaxError::TooLong);
        }
    }
    Ok(conditions)
}

pub(super) fn parse_field(text: &str) -> Result<Condition, SyntaxError> {
    let (path, value) = text.split_once('=').ok_or(SyntaxError::NoEquation)?;
    let path = path.trim();
    if path.is_empty() {
        return Err(SyntaxError::NoEquation);
    }
    if path.ends_with(['<', '>', '!']) {
        return Err(SyntaxError::NoEquality);
    }

    let text = serde_json::from_str(value).unwrap_or_else(|_| value.trim().to_owned());
    let literal = Literal {
        number: Number::parse(&text),
        text,
        reads_texts_as_numbers: false,
    };
    Ok(Condition {
        subject: Subject::Field(path.to_owned()),
        comparison: Comparison {
            operator: Operator::Equal,
            literal,
        },
    })
}

impl Parser<'_> {
    fn condition(&mut self) -> Result<Condition, SyntaxError> {
        let subject = self.subject()?;
        let operator = self.operator()?;
        let literal = self.literal(operator)?;

        Ok(Condition {
            subject,
            comparison: Comparison { operator, literal },
        })
    }

    fn subject(&mut self) -> Result<Subject, SyntaxError> {
        if let Some(rest) = self.rest.trim_start().strip_prefix(HEADER_PREFIX) {
            self.rest = rest;
            let name = self.term_if("the name of a header", |_| true)?;
            return Ok(Subject::Header(name.text));
        }

        let is_path = |path: &Term| path.is_quoted || !path.text.split('.').any(str::is_empty);
        let path = self.term_if("a field such as customer.city", is_path)?;
        Ok(Subject::Field(path.text))
    }

    fn operator(&mut self) -> Result<Operator, SyntaxError> {
        for (sign, operator) in OPERATORS {
            if let Some(rest) = self.rest.trim_start().strip_prefix(sign) {
                self.rest = rest;
                return Ok(operator);
            }
        }
        Err(self.unexpected("=, !=, <, <=, > or >="))
    }

    fn literal(&mut self, operator: Operator) -> Result<Literal, SyntaxError> {
        // A word such as 80km would be ordered as text, which nobody means.
        let has_order = |term: &Term| term.is_quoted || Number::parse(&term.text).is_some();
        let Term { text, is_quoted } = if operator.is_ordering() {
            self.term_if("a number or a text in quotes", has_order)?
        } else {
            self.term_if("a number, a word or a text in quotes", |_| true)?
        };

        // A code such as 007 is equal only to the same characters.
        let is_json_number = serde_json::from_str::<serde_json::Number>(&text).is_ok();
        Ok(Literal {
            number: Number::parse(&text),
            text,
            reads_texts_as_numbers: !is_quoted && (is_json_number || operator.is_ordering()),
        })
    }

    fn term_if(
        &mut self,
        wanted: &'static str,
        is_allowed: impl FnOnce(&Term) -> bool,
    ) -> Result<Term, SyntaxError> {
        match split_term(self.rest.trim_start()) {
            Some((term, rest)) if is_allowed(&term) => {
                self.rest = rest;
                Ok(term)
            }
            Some(_) | None => Err(self.unexpected(wanted)),
        }
    }

    fn unexpected(&self, wanted: &'static str) -> SyntaxError {
        let excerpt = String::from_iter(self.rest.trim().chars().take(EXCERPT_CHARACTERS));
        let found = match excerpt.as_str() {
            "" => "the end".to_owned(),
            text => format!("'{}'", text.replace(char::is_control, " ")),
        };

        SyntaxError::Unexpected { wanted, found }
    }
}

/// The term with which `text` begins, and the text after it.
fn split_term(text: &str) -> Option<(Term, &str)> {
    let quoted = |text: String| Term {
        text,
        is_quoted: true,
    };

    if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        let string = strings.next()?.ok()?;
        return Some((quoted(string), text.get(strings.byte_offset()..)?));
    }
    if let Some(opened) = text.strip_prefix('\'') {
        let (inside, rest) = opened.split_once('\'')?;
        return Some((quoted(inside.to_owned()), rest));
    }

    // A word processor's quotes would otherwise be searched for as a part of the word.
    let ends_word = |it: char| it.is_whitespace() || RESERVED.contains(it) || "“”„‘’".contains(it);
    let (word, rest) = text.split_at(text.find(ends_word).unwrap_or(text.len()));
    let term = Term {
        text: word.to_owned(),
        is_quoted: false,
    };
    (!word.is_empty()).then_some((term, rest))
}
