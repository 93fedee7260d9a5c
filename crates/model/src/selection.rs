//! The patterns with which a mirror selects topics and groups.
//!
//! `*` stands for any text, and a leading `!` excludes. The order of the patterns does not matter: an exact name takes
//! precedence over a pattern with `*`, and otherwise an exclusion wins.

use crate::matches_any;

/// By convention, topics with this prefix belong to the brokers or their tools.
const HIDDEN_PREFIX: &str = "__";

/// What a pattern excludes, if it is an exclusion.
#[must_use]
pub fn excluded_by(pattern: &str) -> Option<&str> {
    pattern.strip_prefix('!')
}

/// Whether the patterns select `name`.
pub fn selects<'a>(patterns: impl IntoIterator<Item = &'a String>, name: &str) -> bool {
    let mut is_named = false;
    let mut is_matched = false;
    let mut is_excluded = false;

    for pattern in patterns {
        match excluded_by(pattern) {
            Some(excluded) if excluded == name => return false,
            Some(excluded) => is_excluded |= matches_any([&excluded.to_owned()], name),
            None if pattern == name => is_named = true,
            None => is_matched |= matches_any([pattern], name),
        }
    }

    is_named || (is_matched && !is_excluded)
}

/// Like [`selects`], but only a pattern that starts with `__` selects a topic that does.
pub fn selects_topic<'a>(patterns: impl IntoIterator<Item = &'a String>, name: &str) -> bool {
    let applies = |pattern: &&String| {
        !name.starts_with(HIDDEN_PREFIX)
            || pattern.starts_with(HIDDEN_PREFIX)
            || excluded_by(pattern).is_some()
    };

    selects(patterns.into_iter().filter(applies), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_precede_exclusions_which_precede_wildcards_in_any_order() {
        for (patterns, name, expected) in [
            ("*,!tmp*", "orders", true),
            ("*,!tmp*", "tmp1", false),
            ("*,!tmp*,tmp1", "tmp1", true),
            ("tmp1,!tmp1", "tmp1", false),
            ("!tmp*", "orders", false),
            ("*", "_schemas", true),
            ("*,_*", "__beat", false),
            ("__beat", "__beat", true),
            ("__b*", "__beat", true),
            ("__b*,!*t", "__beat", false),
        ] {
            let list = Vec::from_iter(patterns.split(',').map(str::to_owned));

            assert_eq!(selects_topic(&list, name), expected, "{patterns} {name}");
            assert_eq!(selects_topic(list.iter().rev(), name), expected);
        }
    }
}
