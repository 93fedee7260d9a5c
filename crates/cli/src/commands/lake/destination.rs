//! The options that say where the tables are, and the file with the settings of their bucket and catalog.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use floe_env::{Env, FolderBucket};
use floe_lake::{Access, Destination, Store};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::toml_text;
use floe_server::config::{self, SettingArgs, remote};
use serde::Deserialize;

use super::catalog::CatalogSection;

const S3_SCHEME: &str = "s3://";
/// The keys of a node's `[remote]` that describe how to reach a bucket.
const REMOTE_KEYS: [&str; 7] = [
    "endpoint",
    "region",
    "virtual_hosted",
    "ca",
    "credentials",
    "key_file",
    "kms_key",
];
const ADVICE: &str = "see the file's format:  floe lake run --help";

/// Where the tables are.
#[derive(Args, Debug)]
pub(super) struct DestinationArgs {
    /// The folder or s3://BUCKET/PREFIX that has a subfolder for each table
    #[arg(long, value_name = "URL")]
    to: String,
    /// A TOML file. Its section [remote] describes the bucket with a node's keys endpoint, region, virtual_hosted, ca,
    /// credentials, key_file and kms_key. Its section [catalog] names a REST catalog with url, namespace, warehouse and ca,
    /// and its credentials with token_file, with token_url, client_id, client_secret_file and scope, or with aws_service
    #[arg(short = 'c', long, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigFile {
    remote: BTreeMap<String, toml::Value>,
    catalog: Option<CatalogSection>,
}

impl DestinationArgs {
    pub(super) fn open(&self, access: Access, env: &Env) -> Result<Destination, CommandError> {
        let file = match &self.config {
            Some(path) => read_file(path)?,
            None => ConfigFile::default(),
        };

        let mut s3_bucket = None;
        let store = if self.to.starts_with(S3_SCHEME) {
            let bucket = remote::s3_bucket(&self.remote_settings(&file)?, env);
            let bucket = bucket.map_err(|error| error.next(ADVICE))?;
            s3_bucket = Some(Arc::clone(&bucket));
            Store::new(bucket)
        } else if file.remote.is_empty() {
            Store::new(Arc::new(FolderBucket::new(self.folder(access)?, env)))
        } else {
            let what = format!("[remote] applies only if --to begins with {S3_SCHEME}");
            return Err(CommandError::usage(what));
        };

        let Some(catalog) = file.catalog else {
            return Ok(Destination::without_catalog(store, access, env));
        };
        let invalid = |what: String| CommandError::usage(what).next(ADVICE);
        let settings = catalog.into_settings(s3_bucket);
        let settings = settings.map_err(|what| invalid(what.to_owned()))?;
        Destination::with_catalog(store, settings, env).map_err(|error| invalid(error.to_string()))
    }

    /// Whether the destination is the bucket or folder at `url`, or lies inside it.
    pub(super) fn lies_within(&self, url: &str) -> bool {
        if self.to.starts_with(S3_SCHEME) {
            return Path::new(&self.to).starts_with(url);
        }
        std::path::absolute(self.path()).is_ok_and(|own| own.starts_with(url))
    }

    fn path(&self) -> &Path {
        Path::new(self.to.strip_prefix("file://").unwrap_or(&self.to))
    }

    /// The absolute path of the folder. Only its last part is created, so that a missing mount does not fill the local disk.
    fn folder(&self, access: Access) -> Result<PathBuf, CommandError> {
        let path = self.path();
        if self.to.is_empty() || path.to_string_lossy().contains("://") {
            let what = format!("--to must be a folder or {S3_SCHEME}BUCKET/PREFIX");
            return Err(CommandError::usage(what));
        }

        let unusable = |status, error| {
            CommandError::new(status, format!("cannot use {}: {error}", path.display()))
        };
        if access == Access::Write
            && let Err(error) = fs::create_dir(path)
            && !path.is_dir()
        {
            return Err(unusable(ExitStatus::Failed, error));
        }
        path.canonicalize()
            .map_err(|error| unusable(ExitStatus::NotFound, error))
    }

    fn remote_settings(&self, file: &ConfigFile) -> Result<config::Settings, CommandError> {
        let mut set = vec![format!("remote.url={}", self.to)];
        for (key, value) in &file.remote {
            if !REMOTE_KEYS.contains(&key.as_str()) {
                let what = format!("the exporter has no key remote.{key}");
                return Err(CommandError::usage(what).next(ADVICE));
            }

            let text = match value {
                toml::Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            set.push(format!("remote.{key}={text}"));
        }

        let settings = config::load(&SettingArgs {
            set,
            ..SettingArgs::default()
        });
        settings.map_err(|error| error.at("set by --config or the environment").next(ADVICE))
    }
}

fn read_file(path: &Path) -> Result<ConfigFile, CommandError> {
    let text = fs::read_to_string(path);
    let text = text
        .map_err(|error| CommandError::usage(format!("cannot read {}: {error}", path.display())))?;

    toml::from_str(&text).map_err(|error| {
        let (line, what) = toml_text::locate(&error, &text);
        CommandError::usage(format!("{}:{line}: {what}", path.display())).next(ADVICE)
    })
}
