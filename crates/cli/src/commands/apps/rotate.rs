//! `floe apps rotate`: replaces the signing key, or removes the earlier ones from the key set.
//!
//! Invariant: the key set has the public key of the signing key at every moment, also if the command is interrupted.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use floe_apps::{SigningError, SigningKey};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_token::{CANDIDATES_MAX, KeySource};
use serde_json::{Value, json};

use super::init::{self, SIGNING_KEY_FILE};
use super::settings::{AppSettingArgs, invalid};
use crate::arguments::OutputArgs;

/// Arguments of `floe apps rotate`.
#[derive(Args, Debug)]
pub(crate) struct RotateArgs {
    /// Keep the signing key, and remove all other keys from the key set. Their tokens stop working
    #[arg(long)]
    retire: bool,
    /// The private key [default: signing.pem beside the settings]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    settings: AppSettingArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The two files of a rotation, and the public keys in one of them.
struct KeyFiles {
    signing_key: PathBuf,
    key_set: PathBuf,
    document: Value,
    keys: Vec<Value>,
}

pub(super) fn run(args: &RotateArgs) -> Result<(), CommandError> {
    let mut files = KeyFiles::read(args)?;
    let current = files.current_public_key()?;

    if args.retire {
        files.retire_all_but(current)?;
    } else {
        files.add_key()?;
    }

    let key_ids: Vec<_> = files.keys.iter().map(|key| &key["kid"]).collect();
    args.output.json_only(&json!({
        "key_set": files.key_set.display().to_string(),
        "signing_key": files.signing_key.display().to_string(),
        "key_ids": key_ids,
    }))
}

impl KeyFiles {
    fn read(args: &RotateArgs) -> Result<Self, CommandError> {
        let source = args.settings.load()?.oauth.key_source().map_err(invalid)?;
        let KeySource::File(key_set) = source else {
            let what = format!("the keys come from {source}, so they must be rotated there");
            return Err(CommandError::usage(what));
        };

        let text = read(&key_set)?;
        let document: Value =
            serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default();
        let Some(keys) = document["keys"].as_array().cloned() else {
            let what = format!("{} is not a JSON Web Key Set", key_set.display());
            return Err(CommandError::failed(what));
        };

        let beside_settings = || args.settings.file.config.with_file_name(SIGNING_KEY_FILE);
        Ok(Self {
            signing_key: args.key.clone().unwrap_or_else(beside_settings),
            key_set,
            document,
            keys,
        })
    }

    /// Fails unless the files belong together, so that a mistaken path destroys no other key.
    fn current_public_key(&self) -> Result<Value, CommandError> {
        let public = SigningKey::from_pem(&read(&self.signing_key)?).map(|key| key.public_key());
        if let Ok(public) = public
            && let Some(found) = self
                .keys
                .iter()
                .find(|key| key["x"] == public["x"] && key["y"] == public["y"])
        {
            return Ok(found.clone());
        }

        let what = format!(
            "{} is not the P-256 private key of a key in {}",
            self.signing_key.display(),
            self.key_set.display()
        );
        Err(CommandError::failed(what).next("name the current private key:  --key FILE"))
    }

    fn add_key(&mut self) -> Result<(), CommandError> {
        // A server tries only this many keys for a token without a key id.
        if self.keys.len() >= CANDIDATES_MAX {
            let what = format!("the key set already has {} keys", self.keys.len());
            return Err(CommandError::failed(what)
                .next("remove the earlier ones first:  floe apps rotate --retire"));
        }

        let failed = |error: SigningError| CommandError::failed(error.to_string());
        let key = SigningKey::generate().map_err(failed)?;
        let pem = key.to_pem().map_err(failed)?;

        self.keys.insert(0, key.public_key());
        self.write_key_set()?;
        replace(&self.signing_key, &pem)?;

        say(format_args!(
            "wrote a new key; give {} to all app servers, and 10 s later {} to your backend",
            self.key_set.display(),
            self.signing_key.display()
        ));
        say("when the old tokens have expired:  floe apps rotate --retire");
        Ok(())
    }

    fn retire_all_but(&mut self, current: Value) -> Result<(), CommandError> {
        let earlier_count = self.keys.len() - 1;
        self.keys = vec![current];
        self.write_key_set()?;

        say(format_args!(
            "earlier keys removed: {earlier_count}; give {} to all app servers",
            self.key_set.display()
        ));
        Ok(())
    }

    fn write_key_set(&mut self) -> Result<(), CommandError> {
        self.document["keys"] = json!(self.keys);
        replace(&self.key_set, &format!("{:#}\n", self.document))
    }
}

fn read(path: &Path) -> Result<String, CommandError> {
    std::fs::read_to_string(path).map_err(|error| unreadable(path, &error))
}

/// Follows links and keeps the mode, so that those who could read the file still can.
fn replace(path: &Path, text: &str) -> Result<(), CommandError> {
    let target = path
        .canonicalize()
        .map_err(|error| unreadable(path, &error))?;
    let metadata = target
        .metadata()
        .map_err(|error| unreadable(path, &error))?;

    init::write(&target, text, metadata.permissions().mode())
}

fn unreadable(path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::failed(format!("cannot read {}: {error}", path.display()))
}
