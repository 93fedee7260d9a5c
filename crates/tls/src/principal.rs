//! Maps a client certificate to a user, with the syntax of Kafka's `ssl.principal.mapping.rules`.
//!
//! Invariant: rules match the whole distinguished name in Java's format, which escapes `,` and `=`
//! inside values. A client therefore cannot impersonate a user by hiding `CN=admin` in another
//! attribute.

use std::fmt::Write as _;

use regex::Regex;
use rustls::pki_types::CertificateDer;
use x509_parser::der_parser::oid::Oid;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, X509Certificate};
use x509_parser::x509::X509Name;

/// The attribute keywords of RFC 2253, by object identifier.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The mapping from a certificate's distinguished name to a user name.
#[derive(Clone, Debug)]
pub enum PrincipalRules {
    /// Uses the common name.
    CommonName,
    /// Uses the first rule that matches the whole distinguished name.
    InOrder(Vec<PrincipalRule>),
}

/// One mapping rule.
#[derive(Clone, Debug)]
pub enum PrincipalRule {
    /// Uses the distinguished name unchanged.
    Default,
    /// Rewrites a distinguished name that matches a pattern.
    Rewrite {
        /// The pattern, which must match the whole name.
        pattern: Regex,
        /// The replacement, in which `$1` is the first capture group.
        replacement: String,
        /// Whether to convert the result to lower or upper case.
        case: Option<Case>,
    },
}

/// The letter case of a rewritten name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Lower case.
    Lower,
    /// Upper case.
    Upper,
}

/// Why mapping rules could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPrincipalRules {
    /// The text is not a rule.
    #[error(
        "'{rest}' is not a valid rule: expected CN, or a comma-separated list of DEFAULT and RULE:PATTERN/REPLACEMENT/"
    )]
    NoRule {
        /// The input from the point of failure.
        rest: String,
    },
    /// The pattern is not a valid regular expression.
    #[error("'{pattern}' is not a valid regular expression")]
    Pattern {
        /// The pattern.
        pattern: String,
    },
}

impl PrincipalRules {
    /// Parses `CN`, or a list of rules in Kafka's syntax.
    ///
    /// # Errors
    /// A rule or its pattern is invalid.
    pub fn parse(text: &str) -> Result<Self, InvalidPrincipalRules> {
        if text.trim() == "CN" {
            return Ok(Self::CommonName);
        }
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() || rules.is_empty() {
            let (rule, after) = PrincipalRule::parse(rest)?;
            rules.push(rule);
            rest = after.trim_start();
            rest = match rest.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if rest.is_empty() => rest,
                None => return Err(no_rule(rest)),
            };
        }
        Ok(Self::InOrder(rules))
    }

    /// Returns the user that a certificate maps to, if any.
    pub(crate) fn user_of(&self, certificate: &CertificateDer<'_>) -> Option<String> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let subject = parsed.subject();
        let name = match self {
            Self::CommonName => {
                // Use the last common name, as Kafka does.
                let common = subject.iter_common_name().last()?;
                common.as_str().ok()?.to_owned()
            }
            Self::InOrder(rules) => {
                let name = written(subject)?;
                rules.iter().find_map(|rule| rule.apply(&name))?
            }
        };
        (!name.is_empty()).then_some(name)
    }
}

fn no_rule(rest: &str) -> InvalidPrincipalRules {
    InvalidPrincipalRules::NoRule {
        rest: rest.to_owned(),
    }
}

impl PrincipalRule {
    /// Parses one rule, and returns it with the remaining text.
    fn parse(text: &str) -> Result<(Self, &str), InvalidPrincipalRules> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((Self::Default, rest));
        }
        let parts = text.strip_prefix("RULE:").and_then(|rule| {
            let (pattern, rest) = split_at_slash(rule)?;
            let (replacement, rest) = split_at_slash(rest)?;
            Some((pattern, replacement, rest))
        });
        let (pattern, replacement, rest) = parts.ok_or_else(|| no_rule(text))?;
        let (case, rest) = match rest.as_bytes().first() {
            Some(b'L') => (Some(Case::Lower), &rest[1..]),
            Some(b'U') => (Some(Case::Upper), &rest[1..]),
            _ => (None, rest),
        };
        let whole = Regex::new(&format!("^(?:{pattern})$"));
        let rule = Self::Rewrite {
            pattern: whole.map_err(|_| InvalidPrincipalRules::Pattern {
                pattern: pattern.to_owned(),
            })?,
            replacement: braced(replacement),
            case,
        };
        Ok((rule, rest))
    }

    fn apply(&self, name: &str) -> Option<String> {
        match self {
            Self::Default => Some(name.to_owned()),
            Self::Rewrite {
                pattern,
                replacement,
                case,
            } => {
                let mut made = String::new();
                pattern.captures(name)?.expand(replacement, &mut made);
                Some(match case {
                    Some(Case::Lower) => made.to_lowercase(),
                    Some(Case::Upper) => made.to_uppercase(),
                    None => made,
                })
            }
        }
    }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (at, '/') => return Some((&text[..at], &text[at + 1..])),
            (_, '\\') => drop(characters.next()),
            _ => {}
        }
    }
}

/// Translates a regex replacement string from Java's syntax to that of the `regex` crate. In Java's syntax, `$1x`
/// is the first capture group followed by `x`, and a backslash makes the next character literal.
fn braced(replacement: &str) -> String {
    let mut text = String::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        let literal = match character {
            '$' if characters.peek().is_some_and(char::is_ascii_digit) => {
                text.push_str("${");
                text.extend(std::iter::from_fn(|| {
                    characters.next_if(char::is_ascii_digit)
                }));
                '}'
            }
            '\\' => characters.next().unwrap_or('\\'),
            other => other,
        };
        match literal {
            '$' => text.push_str("$$"),
            other => text.push(other),
        }
    }
    text
}

/// Formats a distinguished name like Java's `X500Principal.getName()`.
fn written(name: &X509Name<'_>) -> Option<String> {
    let sets: Vec<_> = name.iter_rdn().collect();
    let mut text = String::new();
    for (index, set) in sets.into_iter().rev().enumerate() {
        if index > 0 {
            text.push(',');
        }
        for (index, attribute) in set.iter().enumerate() {
            if index > 0 {
                text.push('+');
            }
            write_attribute(&mut text, attribute)?;
        }
    }
    Some(text)
}

fn write_attribute(text: &mut String, attribute: &AttributeTypeAndValue<'_>) -> Option<()> {
    let oid: &Oid<'_> = attribute.attr_type();
    let oid = oid.to_id_string();
    let keyword = KEYWORDS.iter().find(|(id, _)| *id == oid);
    let Some((_, keyword)) = keyword else {
        // For an attribute without a keyword, Java writes the DER encoding of the value in hex.
        let value = attribute.attr_value();
        write!(text, "{oid}=#{:02x}", value.tag().0).ok()?;
        match value.data.len() {
            length @ 0..128 => write!(text, "{length:02x}").ok()?,
            length @ 128..256 => write!(text, "81{length:02x}").ok()?,
            length => write!(text, "82{length:04x}").ok()?,
        }
        for byte in value.data {
            write!(text, "{byte:02x}").ok()?;
        }
        return Some(());
    };
    let value = attribute.as_str().ok()?;
    text.push_str(keyword);
    text.push('=');
    let first = value.len() - value.trim_start_matches(' ').len();
    let last = value.trim_end_matches(' ').len();
    for (index, character) in value.char_indices() {
        let is_outer_space = index < first || index >= last;
        if is_outer_space || ",=+<>#;\"\\".contains(character) {
            text.push('\\');
        }
        match character {
            '\0' => text.push_str("\\00"),
            character => text.push(character),
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(parts: &[(DnType, &str)]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in parts {
            params.distinguished_name.push(kind.clone(), *value);
        }
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    fn user(rules: &str, certificate: &CertificateDer<'_>) -> Option<String> {
        PrincipalRules::parse(rules).unwrap().user_of(certificate)
    }

    #[test]
    fn rules_make_users_as_kafka_does() {
        let alice = certificate(&[
            (DnType::CountryName, "FI"),
            (DnType::OrganizationName, "Acme, Inc."),
            (DnType::CommonName, "Alice"),
        ]);
        let user = |rules| user(rules, &alice);
        assert_eq!(
            user("DEFAULT").as_deref(),
            Some("CN=Alice,O=Acme\\, Inc.,C=FI")
        );
        assert_eq!(user("CN").as_deref(), Some("Alice"));
        assert_eq!(user("RULE:^CN=([^,]+),.*$/$1/L").as_deref(), Some("alice"));
        assert_eq!(user("RULE:^CN=(.*?),.*$/$1x/U").as_deref(), Some("ALICEX"));
        assert_eq!(
            user("RULE:^OU=(.*)$/$1/, DEFAULT").as_deref(),
            user("DEFAULT").as_deref()
        );
        assert_eq!(user("RULE:^OU=(.*)$/$1/"), None, "no rule matches");
    }

    #[test]
    fn a_backslash_escapes_a_slash_in_patterns_and_replacements() {
        let service = certificate(&[(DnType::CommonName, "kafka/db1")]);
        let user = |rules| user(rules, &service);
        assert_eq!(user(r"RULE:^CN=(.*)\/.*$/$1/").as_deref(), Some("kafka"));
        let swapped = user(r"RULE:^CN=(.*)\/(.*)$/$2\/\$$1/U, DEFAULT");
        assert_eq!(swapped.as_deref(), Some("DB1/$KAFKA"));
    }

    #[test]
    fn a_name_inside_another_attribute_is_nobodys() {
        let sly = certificate(&[
            (DnType::OrganizationName, "x,CN=admin"),
            (DnType::CommonName, "bob"),
        ]);
        for rules in ["CN", "RULE:.*CN=([^,]+).*/$1/"] {
            assert_eq!(user(rules, &sly).as_deref(), Some("bob"), "{rules}");
        }
        let nameless = certificate(&[(DnType::OrganizationName, "x,CN=admin")]);
        for rules in ["CN", "RULE:.*CN=([^,]+).*/$1/"] {
            assert_eq!(user(rules, &nameless), None, "{rules}");
        }
    }

    #[test]
    fn what_is_no_rule_is_refused() {
        for wrong in [
            "",
            "cn",
            "RULE:a",
            "RULE:a/b",
            "RULE:(/b/",
            "DEFAULT x",
            "DEFAULT,,",
        ] {
            assert!(PrincipalRules::parse(wrong).is_err(), "{wrong}");
        }
    }
}
