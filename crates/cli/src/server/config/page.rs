//! `docs/configuration.md`, generated from the table of keys.

use super::keys::KEYS;

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated: floe reference config > docs/configuration.md -->

A node reads its configuration once, at startup. Command-line flags take precedence over environment
variables, which take precedence over the TOML file (`floe serve --config FILE`) and the defaults. Sizes
and durations are written with a unit, such as `\"512 MiB\"` or `\"30s\"`. An unknown key is an error.
Without a file, `floe serve` runs a single-node cluster in `./floe-data`.

- `floe config show` prints every value and its source. `floe serve --check` validates the configuration
  and exits.
- Any key can be set with `--set section.key=value` or with the environment variable `FLOE_SECTION__KEY`.
  In both forms, list items are separated by commas. `log.level` can also be set with `FLOE_LOG`.

";

const CLOCKS: &str = "\
## Clocks

The retention of records and offsets depends on the nodes' clocks.

- With three or more nodes, the cluster uses the time of the majority. A node whose clock is 10 seconds
  off uses the majority's time instead, and logs this once.
- If the clocks of a two-node cluster differ, retention uses the earlier time.
- If a clock jumps by more than an hour, the jump does not count towards the age of existing data until
  the process restarts.

";

const EXAMPLE: &str = "\
## Example: the first of three nodes

```toml
[node]
id = 1

[cluster]
name = \"orders\"
seeds = [\"1@db1:9292\", \"2@db2:9292\", \"3@db3:9292\"]

[listeners]
client = \"0.0.0.0:9192\"
client_advertised = \"db1:9192\"
peer = \"0.0.0.0:9292\"
peer_advertised = \"db1:9292\"
kafka = \"0.0.0.0:9092\"
kafka_advertised = \"db1:9092\"

[storage]
data_dir = \"/var/lib/floe\"
```
";

/// The page.
pub(crate) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    let mut section = None;
    for key in KEYS {
        if section != Some(key.section()) {
            section = Some(key.section());
            let title = match key.section() {
                "" => "Top-level keys".to_owned(),
                section => format!("[{section}]"),
            };
            let head = format!("## {title}\n\n| key | value | default | meaning |\n");
            page.push_str(&head);
            page.push_str("|---|---|---|---|\n");
        }
        let default = match key.default {
            "" => "empty".to_owned(),
            text => format!("`{text}`"),
        };
        let row = format!(
            "| `{}` | {} | {default} | {} |\n",
            key.name(),
            key.kind.describe(),
            key.doc
        );
        page.push_str(&row);
        let last = KEYS.iter().rfind(|other| Some(other.section()) == section);
        if last == Some(key) {
            page.push('\n');
        }
    }
    page.push_str(CLOCKS);
    page.push_str(EXAMPLE);
    page
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_example_of_the_page_is_a_legal_file() {
        let toml = super::EXAMPLE
            .split("```")
            .nth(1)
            .unwrap()
            .strip_prefix("toml")
            .unwrap();
        assert!(crate::server::config::file::read(toml).is_ok());
    }
}
