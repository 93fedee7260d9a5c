//! Reads the files that define the sources of mirrors.
//!
//! Invariant: no error repeats the content of a file, which could be a password.

mod certificates;
mod registry;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_access::{Mechanism, Secret, credential_in};
use floe_broker::api::{Endpoint, Login, Sources};
use floe_env::{Env, Port};
use floe_model::MirrorName;
use floe_process::failure::CommandError;
use floe_tls::TlsFiles;
use futures::future::BoxFuture;
use serde::Deserialize;

pub(crate) use self::certificates::certificate_expiries;
pub(crate) use self::registry::registries;
use super::{Settings, keys};

const KEYS: &str = "bootstrap and allowed_hosts, which are lists, registry, registry_ca, registry_user, registry_password_file, tls, ca, cert, key, mechanism, token_file, token_extensions, user and password_file";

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
    registry: Option<String>,
    registry_ca: Option<PathBuf>,
    registry_user: Option<String>,
    registry_password_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    #[serde(default)]
    token_extensions: BTreeMap<String, String>,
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
        if let Some(login) = &login
            && login.sends_secret()
            && tls.is_none()
        {
            let name = login.mechanism_name();
            return Err(format!(
                "{name} sends the secret itself, so it requires TLS; set ca, or tls = true"
            ));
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
                floe_tls::external_certified_env(&self.env, &TlsFiles { cert, key, ca })
            }
            _ => return Err("a client certificate needs cert, key and ca".to_owned()),
        };
        secured.map(Some).map_err(|fault| fault.to_string())
    }

    fn login(&self, file: &SourceFile) -> Result<Option<Login>, String> {
        let name = file.mechanism.as_deref().map(str::to_ascii_uppercase);
        if name.as_deref() == Some("OAUTHBEARER") {
            return self.token_login(file).map(Some);
        }
        if file.token_file.is_some() || !file.token_extensions.is_empty() {
            return Err("a token needs mechanism = \"OAUTHBEARER\"".to_owned());
        }

        match (name, &file.user, &file.password_file) {
            (None, None, None) => Ok(None),
            (Some(name), Some(user), Some(path)) => {
                self.password_login(&name, user.clone(), path).map(Some)
            }
            _ => Err("a login needs mechanism, user and password_file".to_owned()),
        }
    }

    fn password_login(&self, name: &str, user: String, path: &Path) -> Result<Login, String> {
        let scram = [Mechanism::ScramSha256, Mechanism::ScramSha512]
            .into_iter()
            .find(|it| it.name() == name);
        if scram.is_none() && name != "PLAIN" {
            return Err(
                "mechanism must be SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER".to_owned(),
            );
        }

        let password = self.secret("password_file", path)?;
        Ok(match scram {
            Some(mechanism) => Login::Scram {
                mechanism,
                user,
                password,
            },
            None => Login::Plain { user, password },
        })
    }

    fn token_login(&self, file: &SourceFile) -> Result<Login, String> {
        let (Some(path), None, None) = (&file.token_file, &file.user, &file.password_file) else {
            return Err(
                "OAUTHBEARER needs token_file, and neither user nor password_file".to_owned(),
            );
        };

        let content = self.secret("token_file", path)?;
        let token = content.expose().trim_ascii();
        let is_allowed = |it: &u8| it.is_ascii_alphanumeric() || b"-._~+/=".contains(it);
        if token.is_empty() || !token.iter().all(is_allowed) {
            return Err(
                "token_file must contain only the token, without \"Bearer\" or JSON around it"
                    .to_owned(),
            );
        }

        for (name, value) in &file.token_extensions {
            let is_name = !name.is_empty()
                && name != "auth"
                && name.bytes().all(|it| it.is_ascii_alphabetic());
            let is_value = !value.is_empty() && value.bytes().all(|it| matches!(it, b' '..=b'~'));
            if !is_name || !is_value {
                return Err("token_extensions needs names of letters, other than auth, and printable values".to_owned());
            }
        }

        Ok(Login::Token {
            token: Secret::new(token),
            extensions: file.token_extensions.clone(),
        })
    }

    fn secret(&self, key: &str, path: &Path) -> Result<Secret, String> {
        let content = std::fs::read(self.dir.join(path))
            .map_err(|error| format!("cannot read {key}: {error}"))?;

        let secret = credential_in(&content);
        if secret.is_empty() {
            return Err(format!("{key} is empty"));
        }
        Ok(secret)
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
            .and_then(|_| sources.registry(&path))
            .map(drop)
            .map_err(CommandError::usage)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_needs_tls_and_cannot_add_fields_to_its_message() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("good"), "hunter2.e30.\n").unwrap();
        std::fs::write(dir.path().join("bad"), "hunter2\u{1}a=b").unwrap();
        let sources = SourceDirectory {
            dir: dir.path().to_owned(),
            env: Env::real().unwrap(),
        };

        for (more, expected) in [
            ("", "needs token_file"),
            ("token_file = 'good'", "requires TLS"),
            ("token_file = 'bad'", "only the token"),
            ("token_file = 'good'\nuser = 'u'", "neither user"),
            (
                "token_file = 'good'\ntoken_extensions.auth = 'hunter2'",
                "other than auth",
            ),
        ] {
            let text = format!("bootstrap = ['a:1']\nmechanism = 'oauthbearer'\n{more}");
            let error = sources.parse(&text).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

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
        assert!(matches!(login, Login::Scram { password, .. } if password.expose() == b"hunter2"));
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
