//! Translates the parts of Java's regular expressions that `jsonschema` does not read.
//!
//! JSON Schema prescribes JavaScript's syntax, but Confluent's registry compiles patterns with Java.
//!
//! Invariant: a pattern that is valid in JavaScript keeps its meaning, and unknown syntax is copied for the library to
//! judge.

/// Stands in for half of a surrogate pair, which no valid text contains. It is unassigned and directly precedes the
/// surrogates, so a range that starts or ends among them keeps its other characters.
const LONE_SURROGATE: char = '\u{d7ff}';

/// Java's names for sets of characters, each with the content of an equal class.
const CLASSES: [(&str, &str); 6] = [
    (r"\h", r"\t\p{Zs}"),
    (r"\p{Alnum}", "0-9A-Za-z"),
    (r"\p{Blank}", r"\t\x20"),
    (r"\p{Graph}", r"\x21-\x7e"),
    (r"\p{Print}", r"\x20-\x7e"),
    (r"\p{XDigit}", "0-9A-Fa-f"),
];
/// Java's other escapes, and their translations.
const ESCAPES: [(&str, &str); 4] = [
    (r"\a", r"\x07"),
    (r"\e", r"\x1b"),
    (r"\R", r"(?:\r\n|[\n-\r\x85\u2028\u2029])"),
    (r"\Z", r"(?=(?:\r?\n)?\z)"),
];

pub(super) fn translate(pattern: &str) -> String {
    let mut translator = Translator {
        rest: pattern,
        ..Translator::default()
    };

    while !translator.rest.is_empty() {
        if translator.rest.starts_with('\\') {
            translator.escape();
        } else {
            translator.unescaped();
        }
    }

    translator.out
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    out: String,
    in_class: bool,
    /// The flag `s`, which the library ignores.
    dot_matches_all: bool,
    open_groups: Vec<Group>,
}

struct Group {
    is_atomic: bool,
    /// The flag `s` outside the group.
    dot_matched_all: bool,
}

impl Translator<'_> {
    /// Consumes `prefix` if the rest starts with it, and returns whether it did.
    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else {
            return false;
        };

        self.rest = rest;
        true
    }

    fn copy_character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        self.out.push(character);
        Some(character)
    }

    fn unescaped(&mut self) {
        if self.dot_matches_all && !self.in_class && self.skip(".") {
            self.out.push_str(r"[\s\S]");
            return;
        }

        match self.copy_character() {
            Some('[') => self.in_class = true,
            Some(']') => self.in_class = false,
            Some('(') if !self.in_class => self.open_group(),
            Some(')') if !self.in_class => self.close_group(),
            _ => {}
        }
    }

    /// Handles what follows a `(`. An atomic group `(?>X)` becomes `(?:(?:X){1}+)`.
    fn open_group(&mut self) {
        let group = Group {
            is_atomic: self.skip("?>"),
            dot_matched_all: self.dot_matches_all,
        };
        if group.is_atomic {
            self.out.push_str("?:(?:");
        }

        if let Some(header) = self.rest.strip_prefix('?') {
            let after = header.trim_start_matches(|it: char| it.is_ascii_alphabetic() || it == '-');
            let flags = &header[..header.len() - after.len()];
            if let Some((before, _)) = flags.split_once('s') {
                self.dot_matches_all = !before.contains('-');
            }

            // Flags without a pattern of their own apply to the rest of the enclosing group.
            if let Some(rest) = after.strip_prefix(')') {
                self.out.extend(["?", flags, ")"]);
                self.rest = rest;
                return;
            }
        }

        self.open_groups.push(group);
    }

    fn close_group(&mut self) {
        let Some(group) = self.open_groups.pop() else {
            return;
        };

        self.dot_matches_all = group.dot_matched_all;
        if group.is_atomic {
            // A possessive repetition does not backtrack either.
            self.out.push_str("{1}+)");
        }
    }

    fn escape(&mut self) {
        if self.skip(r"\Q") {
            self.quotation();
        } else if let Some(first @ 0xd800..=0xdfff) = code_unit(self.rest) {
            self.surrogate(first);
        } else if let Some((_, translation)) = ESCAPES.iter().find(|(name, _)| self.skip(name)) {
            self.out.push_str(translation);
        } else if let Some((_, content)) = CLASSES.iter().find(|(name, _)| self.skip(name)) {
            self.class(content);
        } else {
            let _backslash = self.copy_character();
            let escaped = self.copy_character();
            if matches!(escaped, Some('d' | 'D' | 's' | 'S' | 'w' | 'W')) {
                self.literal_hyphen();
            }
        }
    }

    /// Translates the literal text between `\Q` and `\E`.
    fn quotation(&mut self) {
        let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        self.rest = rest;

        for character in quoted.chars() {
            if character.is_ascii_punctuation() || character == ' ' {
                self.out
                    .push_str(&format!(r"\x{:02x}", u32::from(character)));
            } else {
                self.out.push(character);
            }
        }
    }

    /// Replaces the two escapes of a UTF-16 surrogate pair with their character.
    fn surrogate(&mut self, first: u16) {
        let escape_bytes = r"\ud800".len();
        self.rest = &self.rest[escape_bytes..];

        let units = [first].into_iter().chain(code_unit(self.rest));
        if let Some(Ok(character)) = char::decode_utf16(units).next() {
            self.rest = &self.rest[escape_bytes..];
            self.out.push(character);
        } else {
            self.out.push(LONE_SURROGATE);
        }
    }

    fn class(&mut self, content: &str) {
        if self.in_class {
            self.out.push_str(content);
            self.literal_hyphen();
        } else {
            self.out.extend(["[", content, "]"]);
        }
    }

    /// Escapes the hyphen in a class like `[\w-.]`, which Java reads as a character and not as a range.
    fn literal_hyphen(&mut self) {
        if self.in_class && self.skip("-") {
            self.out.push_str(r"\-");
        }
    }
}

/// The value of an escape like `\ud83d` at the start of the text.
fn code_unit(text: &str) -> Option<u16> {
    let digits = text.strip_prefix(r"\u")?.get(..4)?;
    u16::from_str_radix(digits, 16).ok()
}
