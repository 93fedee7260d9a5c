//! Reads the files that define the sources of mirrors.
//!
//! Invariant: no error repeats the content of a file, which could be a password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_access::{Mechanism, credential_in};
use floe_broker::api::{Endpoint, Login, Sources};
use floe_env::{Env, Port};
use floe_model::MirrorName;
use floe_tls::TlsFiles;
use futures::future::BoxFuture;
use serde::Deserialize;

use super::{Settings, keys};
use crate::ui::failure::CommandError;

const KEYS: &str = "bootstrap and allowed_hosts, which are lists, tls, ca, cert, key, mechanism, user and password_file";

/// The content of `NAME.toml`. Its paths are relative to its directory.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceFile {
    bootstrap: Vec<String>,
    #[serde(default)]
    allowed_hosts: Vec<String>,
    tls: Option<bool>,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    mechanism: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
struct SourceDirectory {
    dir: PathBuf,
    env: Env,
}

impl Sources for SourceDirectory {
    fn read(&self, name: &MirrorName) -> BoxFuture<'_, Result<Endpoint, String>> {
        let (sources, path) = (self.clone(), self.dir.join(format!("{name}.toml")));
        Box::pin(async move {
            self.env
                .spawn
                .blocking(move || sources.endpoint(&path))
                .await
                .map_err(|it| it.to_string())?
        })
    }
}

impl SourceDirectory {
    fn endpoint(&self, path: &Path) -> Result<Endpoint, String> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        self.parse(text.trim_start_matches('\u{feff}'))
            .map_err(|why| format!("{}: {why}", path.display()))
    }

    fn parse(&self, text: &str) -> Result<Endpoint, String> {
        let file: SourceFile = toml::from_str(text).map_err(|error| {
            let before = error
                .span()
                .and_then(|it| text.get(..it.start))
                .unwrap_or_default();
            // The parser's message can quote a value, which might be a password.
            let line = before.matches('\n').count() + 1;
            match error.message() {
                it if it.starts_with("missing field") => "bootstrap is missing".to_owned(),
                it if it.starts_with("unknown field") => {
                    format!("line {line} has an unknown key; the keys are {KEYS}")
                }
                _ => format!("line {line} is invalid"),
            }
        })?;
        let is_address = |it: &String| {
            it.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && !host.contains(['/', ',', '@']) && port.parse::<u16>().is_ok()
            })
        };
        if file.bootstrap.is_empty() || !file.bootstrap.iter().all(is_address) {
            return Err(
                "bootstrap must be a list of addresses in the form \"HOST:PORT\"".to_owned(),
            );
        }
        let (tls, login) = (
            self.tls(&file)?.and_then(|it| it.net.tls(Port::Client)),
            self.login(&file)?,
        );
        if tls.is_none() && login.as_ref().is_some_and(|it| it.mechanism.is_none()) {
            return Err(
                "PLAIN sends the password itself, so it requires TLS; set ca, or tls = true"
                    .to_owned(),
            );
        }
        Ok(Endpoint {
            bootstrap: file.bootstrap,
            allowed_hosts: file.allowed_hosts,
            tls,
            login,
        })
    }

    fn tls(&self, file: &SourceFile) -> Result<Option<Env>, String> {
        let [ca, cert, key] =
            [&file.ca, &file.cert, &file.key].map(|it| it.as_ref().map(|it| self.dir.join(it)));
        let secured = match (file.tls, ca, cert, key) {
            (None | Some(false), None, None, None) => return Ok(None),
            (Some(false), ..) => return Err("tls = false contradicts ca, cert and key".to_owned()),
            (_, None, None, None) => {
                return floe_tls::public_env(&self.env)
                    .map(Some)
                    .ok_or_else(|| "this system has no CAs; set ca".to_owned());
            }
            (_, Some(ca), None, None) => floe_tls::external_env(&self.env, &ca),
            (_, ca @ Some(_), Some(cert), Some(key)) => {
                floe_tls::certified_env(&self.env, &TlsFiles { cert, key, ca })
            }
            _ => return Err("a client certificate needs cert, key and ca".to_owned()),
        };
        secured.map(Some).map_err(|fault| fault.to_string())
    }

    fn login(&self, file: &SourceFile) -> Result<Option<Login>, String> {
        let (name, user, path) = match (&file.mechanism, &file.user, &file.password_file) {
            (None, None, None) => return Ok(None),
            (Some(name), Some(user), Some(path)) => {
                (name.to_ascii_uppercase(), user.clone(), self.dir.join(path))
            }
            _ => return Err("a login needs mechanism, user and password_file".to_owned()),
        };
        let mechanism = [Mechanism::ScramSha256, Mechanism::ScramSha512]
            .into_iter()
            .find(|it| it.name() == name);
        if mechanism.is_none() && name != "PLAIN" {
            return Err("mechanism must be SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN".to_owned());
        }
        let password = credential_in(
            &std::fs::read(path).map_err(|error| format!("cannot read password_file: {error}"))?,
        );
        match password.is_empty() {
            true => Err("password_file is empty".to_owned()),
            false => Ok(Some(Login {
                mechanism,
                user,
                password,
            })),
        }
    }
}

fn directory(settings: &Settings, env: &Env) -> Option<SourceDirectory> {
    settings
        .optional(&keys::MIRROR_SOURCES)
        .map(|dir| SourceDirectory {
            dir: dir.into(),
            env: env.clone(),
        })
}

/// The node's sources. Their files are read only when they are used, so a mistake in one does not stop the node.
pub(crate) fn sources(settings: &Settings, env: &Env) -> Option<Arc<dyn Sources>> {
    directory(settings, env).map(|it| Arc::new(it) as _)
}

/// Reads the files of all sources, without connecting.
pub(crate) fn check(settings: &Settings, env: &Env) -> Result<(), CommandError> {
    let Some(sources) = directory(settings, env) else {
        return Ok(());
    };
    let entries = std::fs::read_dir(&sources.dir).map_err(|error| {
        CommandError::usage(format!(
            "cannot read mirror.sources, {}: {error}",
            sources.dir.display()
        ))
    })?;
    let mut files = entries
        .flatten()
        .map(|it| it.path())
        .filter(|it| it.extension().is_some_and(|it| it == "toml"));
    files.try_for_each(|path| {
        sources
            .endpoint(&path)
            .map(drop)
            .map_err(CommandError::usage)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_file_is_explained_without_its_content() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("p"), "\u{feff}hunter2\r\n").unwrap();
        let sources = SourceDirectory {
            dir: dir.path().to_owned(),
            env: Env::real().unwrap(),
        };
        let parse = |more: &str| sources.parse(&format!("bootstrap = ['a:1']\nuser = 'u'\n{more}"));
        let login = parse("mechanism = 'scram-sha-512'\npassword_file = 'p'")
            .ok()
            .unwrap()
            .login
            .unwrap();
        assert_eq!(login.password.expose(), b"hunter2");
        for (more, expected) in [
            ("password = 'hunter2'", "line 3"),
            ("hunter2", "line 3"),
            ("mechanism = 'PLAIN'\npassword_file = 'p'", "requires TLS"),
            (
                "mechanism = 'SCRAM-SHA-256'\npassword_file = 'hunter2'",
                "cannot read password_file",
            ),
            (
                "mechanism = 'hunter2'\npassword_file = 'p'",
                "must be SCRAM",
            ),
            ("cert = 'p'", "cert, key and ca"),
        ] {
            let error = parse(more).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
