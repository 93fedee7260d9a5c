//! Translates a pattern from RE2's syntax, which Kafka accepts, into that of the `regex` crate.
//!
//! RE2 reads more characters as literals: `-`, `[`, `&` and `~` in a class, a brace that begins no repetition, and
//! everything between `\Q` and `\E`.
//!
//! Invariant: a construct that RE2 lacks is passed on unchanged, so that the compiler accepts it or gives its reason.

use std::fmt::Write as _;

/// What an escape sequence or a member of a class stands for.
enum Item<'a> {
    Literal(char),
    /// Text that means the same in both syntaxes, or is valid in neither.
    Verbatim(&'a str),
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
}

pub(super) fn translate(pattern: &str) -> String {
    let mut translator = Translator {
        rest: pattern,
        out: String::new(),
    };

    while !translator.rest.is_empty() {
        translator.step();
    }
    translator.out
}

impl<'a> Translator<'a> {
    fn step(&mut self) {
        if self.skip(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|it| self.put(&Item::Literal(it)));
        } else if self.skip(r"\C") {
            self.out.push_str("(?s:.)");
        } else if self.skip("[") {
            self.class();
        } else if self.skip("(?") {
            self.group_options();
        } else if self.rest.starts_with('{') {
            let item = match repetition_bytes(self.rest) {
                Some(bytes) => Item::Verbatim(self.take(bytes)),
                None => self.item(),
            };
            self.put(&item);
        } else if self.rest.starts_with('\\') {
            let item = self.item();
            self.put(&item);
        } else {
            let operator_or_literal = self.take_char();
            self.out.extend(operator_or_literal);
        }
    }

    fn class(&mut self) {
        self.out.push('[');
        if self.skip("^") {
            self.out.push('^');
        }

        // A bracket at the start is a member.
        let mut is_first = true;
        while !self.rest.is_empty() {
            if !std::mem::take(&mut is_first) && self.skip("]") {
                return self.out.push(']');
            }

            let low = match named_class_bytes(self.rest) {
                Some(bytes) => Item::Verbatim(self.take(bytes)),
                None => self.item(),
            };
            self.put(&low);

            let has_upper_end = self.rest.len() > 1 && !self.rest.starts_with("-]");
            if matches!(low, Item::Literal(_)) && has_upper_end && self.skip("-") {
                self.out.push('-');
                let high = self.item();
                self.put(&high);
            }
        }
    }

    /// RE2 allows more names for groups, and flags that are repeated or absent.
    fn group_options(&mut self) {
        let named = self.rest.strip_prefix("P<").or(self.rest.strip_prefix('<'));
        if let Some((name, rest)) = named.and_then(|it| it.split_once('>'))
            && !name.is_empty()
            && name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_')
        {
            self.rest = rest;
            return self.out.push('(');
        }
        if self.skip(")") {
            return;
        }

        let after_flags = self.rest.trim_start_matches(['i', 'm', 's', 'U', '-']);
        let flags = self.take(self.rest.len() - after_flags.len());
        self.out.push_str("(?");
        for (index, flag) in flags.char_indices() {
            // The last mention of a flag decides.
            if flag == '-' || !flags[index + 1..].contains(flag) {
                self.out.push(flag);
            }
        }
    }

    /// Takes one character or one escape sequence.
    fn item(&mut self) -> Item<'a> {
        let start = self.rest;
        match self.take_char() {
            Some('\\') => {}
            Some(literal) => return Item::Literal(literal),
            None => return Item::Verbatim(""),
        }

        let code = if let Some(digits) = self.octal_digits() {
            u32::from_str_radix(digits, 8).ok()
        } else {
            match self.take_char() {
                Some('x') => u32::from_str_radix(self.argument(2), 16).ok(),
                Some('p' | 'P') => {
                    self.argument(1);
                    None
                }
                Some(escaped) => escaped_character(escaped).map(u32::from),
                None => None,
            }
        };

        match code.and_then(char::from_u32) {
            Some(literal) => Item::Literal(literal),
            None => Item::Verbatim(&start[..start.len() - self.rest.len()]),
        }
    }

    /// A single digit other than 0 would be a backreference.
    fn octal_digits(&mut self) -> Option<&'a str> {
        let digits = self.rest.bytes().take(3);
        let count = digits.take_while(|it| (b'0'..=b'7').contains(it)).count();

        (count > 1 || self.rest.starts_with('0')).then(|| self.take(count))
    }

    /// Takes the text in braces, or else up to `bytes` of text.
    fn argument(&mut self, bytes: usize) -> &'a str {
        let braced = self
            .rest
            .strip_prefix('{')
            .and_then(|it| it.split_once('}'));
        let Some((inside, rest)) = braced else {
            return self.take(self.rest.floor_char_boundary(bytes));
        };

        self.rest = rest;
        inside
    }

    fn put(&mut self, item: &Item<'_>) {
        match *item {
            Item::Verbatim(text) => self.out.push_str(text),
            Item::Literal(plain) if plain.is_ascii_alphanumeric() || !plain.is_ascii() => {
                self.out.push(plain);
            }
            // Writing to a string cannot fail.
            Item::Literal(other) => _ = write!(self.out, r"\x{:02X}", u32::from(other)),
        }
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let is_next = self.rest.starts_with(prefix);
        if is_next {
            self.take(prefix.len());
        }
        is_next
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn take_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.take(next.len_utf8());
        Some(next)
    }
}

/// The character for which a backslash and `escaped` stand, unless they are a class or an assertion.
fn escaped_character(escaped: char) -> Option<char> {
    match escaped {
        'a' => Some('\x07'),
        'f' => Some('\x0c'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'v' => Some('\x0b'),
        other => (!other.is_ascii_alphanumeric()).then_some(other),
    }
}

/// The length of the `{n}`, `{n,}` or `{n,m}` with which `text` begins.
fn repetition_bytes(text: &str) -> Option<usize> {
    let (bounds, _) = text.strip_prefix('{')?.split_once('}')?;
    let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
    let is_number = |digits: &str| {
        let has_leading_zero = digits.len() > 1 && digits.starts_with('0');
        !has_leading_zero && digits.bytes().all(|it| it.is_ascii_digit())
    };

    (!min.is_empty() && is_number(min) && is_number(max)).then_some(bounds.len() + "{}".len())
}

/// The length of the class such as `[:alpha:]` with which `text` begins.
fn named_class_bytes(text: &str) -> Option<usize> {
    let (name, _) = text.strip_prefix("[:")?.split_once(":]")?;
    Some(name.len() + "[::]".len())
}
