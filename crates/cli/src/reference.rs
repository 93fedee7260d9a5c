//! Generated pages of the documentation: `docs/cli.md` and `docs/configuration.md`.

mod command_sections;

use clap::{Command, Subcommand};
use floe_process::failure::CommandError;
use floe_server::config;

use crate::ui::output::Stdout;

/// Subcommands of the hidden `floe reference`.
#[derive(Debug, Subcommand)]
pub(crate) enum ReferenceCommand {
    /// docs/cli.md
    Cli,
    /// docs/configuration.md
    Config,
}

const INTRODUCTION: &str = "\
# Command line

<!-- Generated: floe reference cli > docs/cli.md -->

This page describes every `floe` command. For examples, run the command with `--help`.

Commands write only data to stdout. With `-o json`, that is exactly one JSON document, or one object
per line for `produce`, `consume`, `get`, `watch` and `queue dead`. All messages go to stderr. If a command fails
before it has a result, stdout stays empty, even with `-o json`. During an outage, a report may be
[incomplete](troubleshooting.md#incomplete-reports).

If the reader of stdout exits early, as in `floe consume t | head -1`, a command that only prints exits
with code 0. Any other command continues, and its exit code reports the result. For example,
`floe produce t -o json | head -1` still sends every line.

| exit code | meaning |
|---|---|
| 0 | success |
| 1 | failure |
| 2 | invalid usage or input |
| 3 | not found |
| 4 | unavailable or timed out |
| 5 | partial success, or unknown outcome |

These conventions hold for all commands:

| Subject | Convention |
|---|---|
| Verbs | `create` (`add`), `list` (`ls`), `describe` (`show`), `alter` and `delete` (`remove`, `rm`) |
| Settings | `--set KEY=VALUE` and `--unset KEY` |
| Durations | `250ms`, `30s`, `10m`, `1h` or `7d` |
| Sizes | Bytes, powers of 1024 such as `64KiB` or `2Gi`, or powers of 1000 such as `2GB` |
| The cluster | The [shared options](#shared-options), before or after the command, or a [profile](profiles.md) |
| Repeatable changes | `--if-exists` and `--if-not-exists` succeed if there is nothing to do. |
| Previews | `--dry-run` checks a change and shows its effects, without making it. |
| Destructive changes | They name the cluster on stderr. `-y` or `--yes` skips the [confirmation](profiles.md#confirmations), if there is one. |

If you know Kafka's tools, these are the equivalent commands. `--bootstrap-server` is another name for
`--server`, and takes a node's client port (9192 by default), not its Kafka port.

| Kafka | Floe |
|---|---|
| `kafka-topics.sh --create` | `floe topic create orders -p 6 -r 3 --config retention.ms=7d` |
| `kafka-topics.sh --describe`, `kafka-configs.sh --describe --all` | `floe topic describe orders` |
| `kafka-configs.sh --alter` | `floe topic alter orders --config retention.bytes=10GiB` |
| `kafka-log-dirs.sh` | `floe topic list --sort size` |
| `kafka-delete-records.sh` | `floe topic delete-records orders --before @-7d` |
| `kafka-console-producer.sh` | `floe produce orders --acks all` |
| `kafka-console-consumer.sh` | `floe consume orders payments --from-beginning` |
| `kafka-consumer-groups.sh --describe` | `floe group describe billing` |
| `kafka-consumer-groups.sh --reset-offsets` | `floe group reset billing --topic orders --to earliest` |

Two defaults differ from Kafka's. `floe consume` starts at the oldest record unless you pass
`--offset latest`, and `floe group reset` changes the offsets unless you pass `--dry-run`.
";

/// Prints a generated page. `tree` is the program's command tree.
pub(crate) fn run(command: &ReferenceCommand, tree: Command) -> Result<(), CommandError> {
    let page = match command {
        ReferenceCommand::Cli => cli_page(tree),
        ReferenceCommand::Config => config::page::page(),
    };
    let mut out = Stdout::new();
    out.bytes(page.as_bytes())?;
    out.flush()
}

fn cli_page(tree: Command) -> String {
    format!("{INTRODUCTION}{}", command_sections::render(tree))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::command_tree;

    fn compare(name: &str, page: &str) {
        let path = format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"));
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            written == page,
            "docs/{name} is out of date; write it again: floe reference {} > docs/{name}",
            if name == "cli.md" { "cli" } else { "config" }
        );
    }

    #[test]
    fn the_pages_in_docs_are_what_the_code_says() {
        compare("cli.md", &cli_page(command_tree()));
        compare("configuration.md", &config::page::page());
    }

    #[test]
    fn the_command_tree_is_consistent() {
        command_tree().debug_assert();
    }
}
