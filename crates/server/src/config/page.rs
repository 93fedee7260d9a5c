//! `docs/configuration.md`, generated from the table of keys.

use super::keys::{KEYS, Key, LISTENER_KEYS};
use super::listeners::last_part;

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated: floe reference config > docs/configuration.md -->

A node reads its configuration once, at startup. Command-line flags take precedence over environment
variables, which take precedence over the TOML file (`floe serve --config FILE`) and the defaults. Sizes
and durations are written with a unit, such as `\"512 MiB\"` or `\"30s\"`. An unknown key is an error.
Without a file, `floe serve` runs a single-node cluster in `./floe-data`. It refuses to create
that directory inside another data directory, or a data directory around it.

- `floe config show` prints every value and its source. `floe serve --check` validates the configuration
  and prints the [derived sizes](limits.md#derived-limits).
- Any key can be set with `--set section.key=value` or with the environment variable `FLOE_SECTION__KEY`.
  In both forms, list items are separated by commas. `log.level` can also be set with `FLOE_LOG`.
- [Broker settings](kafka-compatibility.md#broker-settings) maps Kafka's `server.properties` to these keys.
- [Production setup](production.md#2-write-the-configuration) has a complete file.

";

const NAMED_LISTENERS: &str = "\
## [listeners.NAME]

A node can have up to 8 [named listeners](operations.md#listeners) in addition to the default one. A name consists of
lowercase letters, digits and underscores. The keys can also be set as `--set listeners.NAME.kafka=...` and
`FLOE_LISTENERS__NAME__KAFKA`.

";

const PLACEHOLDERS: &str = "\
## Placeholders

With `node.from_host_name`, all nodes of a cluster can share one configuration. The node replaces these
placeholders in the addresses of all listeners and in the names of the `tls` files.

| placeholder | meaning | on the host `floe-2.floe.svc` |
|---|---|---|
| `{host}` | The host name, up to its first dot | `floe-2` |
| `{ordinal}` | The number at the end of `{host}` | `2` |
| `{id}` | The node id, which is the ordinal plus 1 | `3` |
| `{30092+ordinal}` | Any number plus the ordinal, for a port | `30094` |

";

const TABLE_HEAD: &str = "| key | value | default | meaning |\n|---|---|---|---|\n";

const CLOCKS: &str = "\
## Clocks

The retention of records and offsets depends on the nodes' clocks.

- With three or more nodes, the cluster uses the time of the majority. A node whose clock is 10 seconds
  off uses the majority's time instead, and logs this once.
- If the clocks of a two-node cluster differ, retention uses the earlier time.
- If a clock jumps by more than an hour, the jump does not count towards the age of existing data until
  the process restarts.
";

/// The page.
pub fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    let mut section = None;
    for key in KEYS {
        if section != Some(key.section()) {
            section = Some(key.section());
            let title = match key.section() {
                "" => "Top-level keys".to_owned(),
                section => format!("[{section}]"),
            };
            page.push_str(&format!("## {title}\n\n{TABLE_HEAD}"));
        }
        page.push_str(&row(key));
        let last = KEYS.iter().rfind(|other| Some(other.section()) == section);
        if last == Some(key) {
            page.push('\n');
        }
    }
    page.push_str(NAMED_LISTENERS);
    page.push_str(TABLE_HEAD);
    page.extend(LISTENER_KEYS.iter().map(row));
    page.push('\n');
    page.push_str(PLACEHOLDERS);
    page.push_str(CLOCKS);
    page
}

fn row(key: &Key) -> String {
    let default = match key.default {
        "" => "empty".to_owned(),
        text => format!("`{text}`"),
    };
    let (name, kind) = (last_part(key), key.kind.describe());
    format!("| `{name}` | {kind} | {default} | {} |\n", key.doc)
}
