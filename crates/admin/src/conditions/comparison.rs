//! Compares one JSON value or header with the literal of a condition.
//!
//! Invariants:
//! - Integers are compared exactly, also beyond the precision of a floating-point number.
//! - Values of different kinds are unequal, and have no order.

use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Number {
    Integer(i128),
    Real(f64),
}

/// What a condition compares with.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Literal {
    pub(super) text: String,
    /// The text as a number, if it is one.
    pub(super) number: Option<Number>,
    /// Whether a text in the record is compared as a number. Protobuf's 64-bit integers, decimals and headers are such texts.
    pub(super) reads_texts_as_numbers: bool,
}

/// What the record has.
#[derive(Clone, Copy)]
pub(super) enum Found<'a> {
    Null,
    Bool(bool),
    Number(Number),
    Text(&'a str),
    Object,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparison {
    pub(super) operator: Operator,
    pub(super) literal: Literal,
}

impl Operator {
    pub(super) fn is_ordering(self) -> bool {
        !matches!(self, Self::Equal | Self::Unequal)
    }
}

impl Number {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if let Ok(integer) = text.parse() {
            return Some(Self::Integer(integer));
        }

        let real: f64 = text.parse().ok()?;
        real.is_finite().then_some(Self::Real(real))
    }

    fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_real().partial_cmp(&other.to_real()),
        }
    }

    fn to_real(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Real(real) => real,
        }
    }
}

impl Comparison {
    pub(super) fn holds(&self, found: Found<'_>) -> bool {
        let order = self.order_of(found);

        match self.operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::Unequal => order.is_none_or(Ordering::is_ne),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::AtMost => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::AtLeast => order.is_some_and(Ordering::is_ge),
        }
    }

    fn order_of(&self, found: Found<'_>) -> Option<Ordering> {
        let literal = &self.literal;
        let is_word = |word: &str| {
            let is_equal = literal.text == word && !self.operator.is_ordering();
            is_equal.then_some(Ordering::Equal)
        };

        match found {
            Found::Null => is_word("null"),
            Found::Bool(true) => is_word("true"),
            Found::Bool(false) => is_word("false"),
            Found::Number(number) => number.compare(literal.number?),
            Found::Text(text) if literal.reads_texts_as_numbers => {
                Number::parse(text)?.compare(literal.number?)
            }
            Found::Text(text) => Some(text.cmp(&literal.text)),
            Found::Object => None,
        }
    }
}
