//! Reads `apps.toml`, and applies `--set`.

use std::path::{Path, PathBuf};

use clap::Args;
use floe_apps::Config;
use floe_process::failure::CommandError;
use toml::{Table, Value};

/// The option that names an app server's settings file.
#[derive(Args, Debug)]
pub(crate) struct AppConfigArg {
    /// The settings of the app server
    #[arg(
        short,
        long,
        env = "FLOE_APPS_CONFIG",
        hide_env_values = true,
        default_value = "apps.toml",
        value_name = "FILE"
    )]
    pub(crate) config: PathBuf,
}

/// The options that select an app server's settings.
#[derive(Args, Debug)]
pub(crate) struct AppSettingArgs {
    #[command(flatten)]
    pub(crate) file: AppConfigArg,
    /// Override one setting, such as limits.memory=1GiB; can be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

impl AppSettingArgs {
    pub(crate) fn load(&self) -> Result<Config, CommandError> {
        let path = &self.file.config;
        let file = path.display();
        let text = std::fs::read_to_string(path).map_err(|error| {
            CommandError::usage(format!("cannot read {file}: {error}"))
                .next("name another file with --config, or create it:  floe apps init")
        })?;

        let mut config =
            parse(&text, &self.set).map_err(|error| error.at(format!("in {file} or --set")))?;
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(config)
    }
}

pub(super) fn parse(text: &str, overrides: &[String]) -> Result<Config, CommandError> {
    let mut table: Table = text.parse().map_err(invalid)?;
    check_topic_sections(&table)?;

    for pair in overrides {
        let Some(parsed) = parse_override(pair) else {
            return Err(invalid(format!(
                "'{pair}' does not have the form SECTION.KEY=VALUE"
            )));
        };
        merge(&mut table, parsed);
    }

    let config: Config = table.try_into().map_err(invalid)?;
    config.validate().map_err(invalid)?;
    Ok(config)
}

/// Topic names often have dots, at which TOML would nest a section.
fn check_topic_sections(table: &Table) -> Result<(), CommandError> {
    let Some(topics) = table.get("topics").and_then(Value::as_table) else {
        return Ok(());
    };

    for (name, section) in topics {
        if section
            .as_table()
            .is_some_and(|settings| settings.values().any(Value::is_table))
        {
            return Err(invalid(format!("[topics.{name}] contains another section"))
                .next(r#"quote a name that has dots:  [topics."courier.location"]"#));
        }
    }
    Ok(())
}

pub(super) fn invalid(error: impl std::fmt::Display) -> CommandError {
    CommandError::usage(format!("invalid settings: {}", error.to_string().trim()))
}

/// The value is TOML, or else a string.
fn parse_override(pair: &str) -> Option<Table> {
    let (key, value) = pair.split_once('=')?;
    let quoted = format!("{key} = {}", Value::from(value));

    pair.parse::<Table>()
        .or_else(|_| quoted.parse::<Table>())
        .ok()
}

fn merge(table: &mut Table, changes: Table) {
    for (key, change) in changes {
        let merged = match (table.remove(&key), change) {
            (Some(Value::Table(mut section)), Value::Table(changes)) => {
                merge(&mut section, changes);
                Value::Table(section)
            }
            (_, change) => change,
        };
        table.insert(key, merged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "[topics.a]\n[limits]\nuser_streams = 3\n";

    #[test]
    fn an_override_keeps_the_rest_of_its_section() {
        let overrides = [
            "limits.memory=1 GiB",
            "listen=[::]:1",
            "origins=['capacitor://localhost']",
        ];
        let config = parse(FILE, &overrides.map(str::to_owned)).unwrap();

        assert_eq!(
            (config.limits.memory_bytes, config.limits.user_streams),
            (1 << 30, 3)
        );
        assert_eq!(config.listen, "[::]:1");
        assert_eq!(config.origins, ["capacitor://localhost"]);
    }

    #[test]
    fn a_mistake_is_named() {
        for (pair, cause) in [
            ("limits.user_stream=1", "unknown field `user_stream`"),
            ("limits.user_requests=0", "must not be 0"),
            ("limits.token_lifetime=60", "expected a time"),
            ("limits.request_size=4MiB", "twice"),
            ("origins=['https://a.example/']", "not an origin"),
            ("origins=['https://*.example']", "not an origin"),
            ("topics.a.message=M", "needs a subject"),
            ("listen", "SECTION.KEY=VALUE"),
        ] {
            let message = parse(FILE, &[pair.to_owned()])
                .unwrap_err()
                .message()
                .unwrap();
            assert!(message.contains(cause), "{pair}: {message}");
        }
    }
}
