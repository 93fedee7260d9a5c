//! Gives equal operations the same verbs and flags, by adding their synonyms to the whole command tree.
//!
//! Invariant: a synonym is only added, and never replaces a name that has another meaning in the same command.

use clap::{Arg, Command};

/// The verbs in each row mean the same.
const VERBS: &[&[&str]] = &[
    &["create", "add"],
    &["list", "ls"],
    &["describe", "show"],
    &["delete", "remove", "rm"],
    &["reset", "seek"],
];

/// The flags in each row mean the same, and so does the letter.
const FLAGS: &[(&[&str], Option<char>)] = &[
    (&["format"], Some('f')),
    (&["group"], Some('g')),
    (&["key"], Some('k')),
    (&["number", "count", "limit"], Some('n')),
    (&["partition"], Some('p')),
    (&["replication", "replication-factor"], Some('r')),
    (&["set", "config"], Some('c')),
    (&["topic"], Some('t')),
    (&["unset", "reset"], None),
    (&["wait", "within"], None),
];

/// Adds the synonyms to `command` and to everything below it.
pub(crate) fn with_synonyms(command: Command) -> Command {
    let noun = command.get_name().to_owned();
    let mut verbs = Vec::new();
    for inner in command.get_subcommands() {
        verbs.push(inner.get_name().to_owned());
        verbs.extend(inner.get_all_aliases().map(str::to_owned));
    }

    with_flag_synonyms(command).mut_subcommands(|mut inner| {
        for &synonym in verb_synonyms(&noun, inner.get_name()) {
            if verbs.iter().all(|taken| taken != synonym) {
                verbs.push(synonym.to_owned());
                inner = inner.visible_alias(synonym);
            }
        }
        with_synonyms(inner)
    })
}

fn verb_synonyms(noun: &str, verb: &str) -> &'static [&'static str] {
    match (noun, verb) {
        ("cluster", "status") => &["describe", "show", "health"],
        ("mirror", "status") => &["describe", "show", "list", "ls"],
        (_, "status") => &["describe", "show"],
        ("quota", "set") => &["create", "add", "alter"],
        ("access", "set") | ("schema", "config") => &["alter"],
        _ => {
            let row = VERBS.iter().find(|row| row.contains(&verb));
            row.copied().unwrap_or_default()
        }
    }
}

fn with_flag_synonyms(command: Command) -> Command {
    let mut names = Vec::new();
    let mut letters = Vec::new();
    for arg in command.get_arguments() {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        names.extend(aliases.into_iter().chain(arg.get_long()).map(str::to_owned));
        letters.extend(arg.get_short());
    }

    command.mut_args(|mut arg| {
        let Some(&(synonyms, letter)) = flag_row(&arg) else {
            return arg;
        };

        for &synonym in synonyms {
            if names.iter().all(|taken| taken != synonym) {
                names.push(synonym.to_owned());
                arg = arg.visible_alias(synonym);
            }
        }

        if let Some(letter) = letter
            && arg.get_short().is_none()
            && !letters.contains(&letter)
        {
            letters.push(letter);
            arg = arg.short(letter);
        }
        arg
    })
}

fn flag_row(arg: &Arg) -> Option<&'static (&'static [&'static str], Option<char>)> {
    let name = arg.get_long()?;

    // For a node, `--config` is a file and differs from `--set`.
    let values = arg.get_value_names().unwrap_or_default();
    if matches!(name, "set" | "config") && values.iter().all(|it| it.as_str() != "KEY=VALUE") {
        return None;
    }

    FLAGS.iter().find(|(names, _)| names.contains(&name))
}
