//! `floe apps init`: writes the settings, the private key and the public key set.
//!
//! Invariant: no existing file is replaced, because that could invalidate every token.

use std::path::Path;

use clap::{Arg, Args};
use floe_apps::{ANY, Config, SigningError, SigningKey};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_process::whole_file;
use serde_json::json;
use toml::Value;

use super::settings::{self, AppConfigArg};
use crate::arguments::OutputArgs;

pub(super) const SIGNING_KEY_FILE: &str = "signing.pem";
const KEY_SET_FILE: &str = "keys.json";

/// Arguments of `floe apps init`.
#[derive(Args, Debug)]
#[command(mut_args(reword_config_help))]
pub(crate) struct InitArgs {
    #[command(flatten)]
    file: AppConfigArg,
    #[command(flatten)]
    exposure: Exposure,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug, Default)]
struct Exposure {
    /// Expose this topic; can be repeated [default: all topics]
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Allow the pages of this origin; can be repeated [default: all origins]
    #[arg(long, value_name = "URL")]
    origin: Vec<String>,
    /// Read each key only from the partition that Floe's and Java's producers choose, which makes watches cheaper
    #[arg(long)]
    assume_default_partitioner: bool,
}

/// The other commands read the file that `--config` names, but this one writes it.
fn reword_config_help(arg: Arg) -> Arg {
    if arg.get_id() != "config" {
        return arg;
    }

    arg.help("The file to write. The keys are written beside it")
}

pub(super) fn run(args: &InitArgs) -> Result<(), CommandError> {
    let path = &args.file.config;
    write_files(path, &args.exposure)?;

    let config = path.display().to_string();
    let key_set = path.with_file_name(KEY_SET_FILE).display().to_string();
    let key = path.with_file_name(SIGNING_KEY_FILE).display().to_string();
    say(format_args!(
        "wrote {config}, {key_set} and {key}; give {SIGNING_KEY_FILE} only to your backend"
    ));

    args.output
        .json_only(&json!({ "config": config, "key_set": key_set, "signing_key": key }))
}

/// Writes the files for all topics and origins, unless `config` exists.
pub(crate) fn write_if_missing(config: &Path) -> Result<(), CommandError> {
    if config.exists() {
        return Ok(());
    }

    write_files(config, &Exposure::default())
}

fn write_files(config: &Path, exposure: &Exposure) -> Result<(), CommandError> {
    let text = exposure.to_toml();
    settings::parse(&text, &[])?;

    let key_path = config.with_file_name(SIGNING_KEY_FILE);
    let key_set_path = config.with_file_name(KEY_SET_FILE);
    if let Some(path) = [config, key_path.as_path(), key_set_path.as_path()]
        .iter()
        .find(|path| path.exists())
    {
        return Err(
            CommandError::failed(format!("{} already exists", path.display()))
                .next("for a new key:  floe apps rotate"),
        );
    }

    let failed = |error: SigningError| CommandError::failed(error.to_string());
    let key = SigningKey::generate().map_err(failed)?;
    write(&key_path, &key.to_pem().map_err(failed)?, 0o600)?;
    write(&key_set_path, &key.key_set(), 0o644)?;
    write(config, &text, 0o644)
}

pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), CommandError> {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let written = created.and_then(|()| whole_file::replace(path, text.as_bytes(), mode));

    written
        .map_err(|error| CommandError::failed(format!("cannot write {}: {error}", path.display())))
}

impl Exposure {
    fn to_toml(&self) -> String {
        let Config {
            listen,
            private_listen,
            ..
        } = Config::default();
        let origins = Value::from(or_any(&self.origin));

        let mut text = format!(
            r#"# Any address beyond loopback needs [tls] or behind_proxy = true.
listen = "{listen}"
# Probes and metrics.
private_listen = "{private_listen}"
# The other sites whose pages may use this server.
origins = {origins}

# [tls]
# cert = "live.pem"
# key = "live.key"

[oauth]
issuer = "floe-apps"
audience = "floe-apps"
jwks_file = "{KEY_SET_FILE}"
"#
        );

        for topic in or_any(&self.topic) {
            text.push_str(&format!(
                r"
[topics.{}]
# True makes watches cheaper, but misses the records of librdkafka's default partitioner.
assume_default_partitioner = {}
",
                Value::from(topic),
                self.assume_default_partitioner
            ));
        }
        text
    }
}

fn or_any(names: &[String]) -> Vec<String> {
    if names.is_empty() {
        vec![ANY.to_owned()]
    } else {
        names.to_vec()
    }
}
