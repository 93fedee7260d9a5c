//! The warnings that `floe acl add` and the console show for an ACL that probably does not match what its author means.

use std::collections::BTreeSet;

use floe_client::{Acl, NamePattern};

/// Describes the names that look like a list, a pattern or another kind of principal. They are valid, so they are not
/// refused.
#[must_use]
pub fn acl_warnings(rules: &[Acl]) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for rule in rules {
        let resource = match &rule.name {
            NamePattern::Exactly(name) | NamePattern::Prefix(name) => Some(name.as_str()),
            NamePattern::Any => None,
        };
        let user = rule.user.as_ref().map(|user| user.as_str());
        for name in resource.into_iter().chain(user) {
            if name.contains('*') {
                warnings.insert(format!("the '*' in '{name}' matches only a literal '*'; it is a wildcard only as a whole name"));
            }
            // The subject of a certificate contains commas.
            if name.contains(',') && !name.contains('=') {
                warnings.insert(format!(
                    "'{name}' is one name, not a list; each name needs its own ACL"
                ));
            }
            if name.trim() != name {
                warnings.insert(format!("the spaces around '{name}' are part of the name"));
            }
            if name.contains(is_invisible) {
                warnings.insert(format!(
                    "'{}' contains an invisible character",
                    name.escape_default()
                ));
            }
        }
        if let Some(name) = user.filter(|name| is_spaced_subject(name)) {
            warnings.insert(format!("'{name}' is not how Floe writes a certificate's subject; omit the spaces, as in 'CN=billing,O=Example'"));
        }
        match user.and_then(|name| Some((name, name.split_once(':')?))) {
            Some((name, ("group" | "GROUP", group))) => {
                warnings.insert(format!(
                    "'{name}' is the name of a user; for a token's group, write 'Group:{group}'"
                ));
            }
            Some((name, ("user" | "USER", user))) => {
                warnings.insert(format!(
                    "the prefix of '{name}' is part of the name; you may mean '{user}'"
                ));
            }
            Some(_) | None => {}
        }
    }
    warnings
}

/// Whether this is one of the characters that copying from a web page or a chat can add unnoticed.
fn is_invisible(character: char) -> bool {
    matches!(character, '\u{a0}' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202f}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Whether a name is a certificate's subject with the spaces that `openssl` and `keytool` print.
fn is_spaced_subject(name: &str) -> bool {
    let mut attributes = name.split(',').filter_map(|part| part.split_once('='));
    attributes.any(|(key, _)| key.trim() != key)
}
