//! Walks the command tree, and checks that equal operations share their verbs, flags and units.

use std::any::TypeId;
use std::time::Duration;

use clap::{Arg, Command};

use crate::help::command_tree;

/// Calls `check` with the path of each visible command, and fails with everything that it finds missing.
fn walk(check: impl Fn(&str, &Command) -> Vec<String>) {
    let tree = command_tree();
    let mut pending = vec![("floe".to_owned(), &tree)];
    let mut faults = Vec::new();

    while let Some((path, command)) = pending.pop() {
        faults.extend(
            check(&path, command)
                .iter()
                .map(|it| format!("{path} lacks {it}")),
        );
        for inner in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            pending.push((format!("{path} {}", inner.get_name()), inner));
        }
    }

    assert!(faults.is_empty(), "{faults:#?}");
}

fn flag<'a>(command: &'a Command, typed: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| match typed.strip_prefix("--") {
            Some(name) => {
                arg.get_long() == Some(name)
                    || arg.get_all_aliases().unwrap_or_default().contains(&name)
            }
            None => arg.get_short() == typed.chars().last(),
        })
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().map_or("", |names| names[0].as_str())
}

fn missing(command: &Command, flags: &[&str]) -> Vec<String> {
    let absent = flags.iter().filter(|it| flag(command, it).is_none());
    absent.map(ToString::to_string).collect()
}

#[test]
fn equal_operations_share_their_verbs() {
    walk(|path, command| {
        let resolve = |verb: &str| command.find_subcommand(verb).map(Command::get_name);
        let mut faults = Vec::new();

        for verbs in ["create add", "list ls", "describe show", "delete remove rm"] {
            let meanings = Vec::from_iter(verbs.split(' ').map(resolve));
            if meanings.iter().any(|it| *it != meanings[0]) {
                faults.push(format!("one meaning of '{verbs}'"));
            }
        }

        // Whatever can be created can be found and deleted again.
        if path != "floe" && resolve("create").is_some() {
            let absent = ["list", "delete"]
                .into_iter()
                .filter(|it| resolve(it).is_none());
            faults.extend(absent.map(str::to_owned));
        }
        faults
    });
}

#[test]
fn equal_options_share_their_flags() {
    let rows: [&[&str]; 9] = [
        &["--format", "-f"],
        &["--group", "-g"],
        &["--number", "--count", "--limit", "-n"],
        &["--partition", "-p"],
        &["--set", "--config", "-c"],
        &["--topic", "-t"],
        &["--unset", "--reset"],
        &["--wait", "--within"],
        &["--yes", "-y"],
    ];

    walk(|_, command| {
        let mut faults = match command.get_name() {
            "create" => missing(command, &["--if-not-exists"]),
            "delete" => missing(command, &["--if-exists"]),
            _ => Vec::new(),
        };

        for row in rows {
            let mut long = row.iter().filter(|it| it.starts_with("--"));
            if let Some(arg) = long.find_map(|it| flag(command, it))
                && !["FILE", "SECTION.KEY=VALUE"].contains(&value_name(arg))
                && row
                    .iter()
                    .any(|it| flag(command, it).map(Arg::get_id) != Some(arg.get_id()))
            {
                faults.push(format!("one meaning of {row:?}"));
            }
        }
        faults
    });
}

#[test]
fn every_result_is_available_as_json() {
    // A node has no result, a worker's stdout belongs to its commands, and completions are a script.
    let exempt = ["floe serve", "floe queue work", "floe completions"];

    walk(|path, command| {
        if command.has_subcommands() || exempt.contains(&path) {
            return Vec::new();
        }
        missing(command, &["-o", "--output"])
    });
}

#[test]
fn every_destructive_command_can_be_confirmed() {
    let verbs =
        "abort apply defaults delete delete-records failover open purge remove reset take-over";

    walk(|path, command| {
        // That benchmark only measures a failover.
        let is_destructive =
            verbs.split(' ').any(|it| it == command.get_name()) && path != "floe bench failover";
        if !is_destructive || flag(command, "--profile").is_none() {
            return Vec::new();
        }
        missing(command, &["--yes"])
    });
}

#[test]
fn sizes_and_durations_are_spelled_alike() {
    walk(|_, command| {
        let mut faults = Vec::new();

        for arg in command.get_arguments() {
            let parser = arg.get_value_parser();
            let last_word = arg.get_id().as_str().rsplit('_').next().unwrap_or_default();
            let is_time = value_name(arg) == "TIME"
                || parser.type_id() == TypeId::of::<Duration>()
                || ["ms", "seconds", "days", "timeout", "interval"].contains(&last_word);
            let is_size = value_name(arg) == "SIZE" || ["bytes", "size"].contains(&last_word);

            let spellings: &[&str] = match (is_time, is_size) {
                (true, _) => &["1d", "24h", "1440 m", "86400s", "86400000ms"],
                (_, true) => &["1024", "2Ki", "2KiB", "2 MB", "1Gi"],
                _ => &[],
            };
            for &spelling in spellings {
                let alone =
                    Command::new("floe").arg(Arg::new("value").value_parser(parser.clone()));
                if alone.try_get_matches_from(["floe", spelling]).is_err() {
                    faults.push(format!("'{spelling}' for {}", arg.get_id()));
                }
            }
        }
        faults
    });
}

#[test]
fn the_habits_of_other_tools_are_understood() {
    for line in [
        "floe cluster health",
        "floe mirror list",
        "floe topic consume orders -f json --offset -2",
        "floe topic produce orders -k a",
        "floe chaos --duration 2m",
    ] {
        let parsed = super::isolated::matches(line.split(' '));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}
