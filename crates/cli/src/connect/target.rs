//! Determines the cluster that a command connects to, and the credentials that it uses.
//!
//! `--local` selects a node on this machine and `--profile` a section of the profiles file. Otherwise the
//! flags and environment variables apply, or the selected profile if they name no server.
//!
//! Invariants:
//! - No flag takes a password or a token, because command lines are visible to other users and saved in shell history.
//! - The credentials of a profile are sent only to the servers of that profile.
//! - If a profile overrides the server or the identity that the environment names, a warning says so.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use floe_access::{Secret, credential_in};
use floe_process::failure::CommandError;
use floe_process::secret_file::warn_if_open;
use floe_process::stderr::say;
use floe_server::local_key::LocalKey;

use crate::arguments::{ConnectArgs, DEFAULT_SERVER, is_server_named, typed};
use crate::connect::profiles::{self, Profile, Profiles};
use crate::connect::token::Token;

const PASSWORD: &str = "FLOE_PASSWORD";

/// The addresses of a cluster, and the TLS settings and credentials for it.
pub(crate) struct Target {
    /// The nodes to ask first.
    pub(crate) server: String,
    /// How the server's certificate is verified, or `None` without TLS.
    pub(crate) trust: Option<Trust>,
    /// Whom to log in as.
    pub(crate) login: Option<Login>,
    pub(crate) profile: Option<UsedProfile>,
}

/// How the server's certificate is verified.
pub(crate) enum Trust {
    /// The server's certificate must be issued by a CA in the file `ca`. `own` is the optional client certificate.
    Authority { ca: PathBuf, own: Option<PathBuf> },
    /// The server's certificate must equal this DER-encoded certificate.
    Certificate(Vec<u8>),
}

/// Whom to log in as.
pub(crate) enum Login {
    /// A user of the cluster.
    User(String, Password),
    /// The owner of a node's machine.
    Local(Secret),
    /// The holder of a token.
    Token(Token),
}

/// A user's password.
pub(crate) struct Password {
    /// The password without what an editor has added to its file.
    pub(crate) clean: Secret,
    /// The content of the file without its last line ending, if that differs. Earlier releases stored it as the
    /// password, including a byte order mark and blank lines.
    pub(crate) verbatim: Option<Secret>,
}

impl Password {
    fn exactly(password: impl Into<Vec<u8>>) -> Self {
        Self {
            clean: Secret::new(password),
            verbatim: None,
        }
    }
}

/// The profile that a command uses.
#[derive(Clone)]
pub(crate) struct UsedProfile {
    pub(crate) name: String,
    /// Whether destructive commands ask first.
    pub(crate) confirms: bool,
}

/// Determines the cluster's addresses, TLS settings and credentials from the flags, environment variables and files.
pub(crate) fn find(args: &ConnectArgs) -> Result<Target, CommandError> {
    if let Some(dir) = &args.local {
        let key = LocalKey::read(dir)?;
        warn_of_flags_beside_local(&key.address);
        return Ok(Target {
            server: key.address,
            trust: key.certificate.map(Trust::Certificate),
            login: Some(Login::Local(key.password)),
            profile: None,
        });
    }
    if let Some(name) = &args.profile {
        return of_profile(name, args);
    }

    if args.server == DEFAULT_SERVER
        && !is_server_named()
        && let Some(name) = profiles::selected()?
    {
        return of_profile(&name, args).map_err(|error| {
            error.also(&format!(
                "profile '{name}' is selected; to use none:  floe profile use --none"
            ))
        });
    }

    Ok(Target {
        server: args.server.clone(),
        trust: trust(args.ca.clone(), args.cert.clone())?,
        login: login(args)?,
        profile: None,
    })
}

/// The credentials that the flags and environment variables select. If there are both a user and a token, the one
/// that was given as a flag is used.
fn login(args: &ConnectArgs) -> Result<Option<Login>, CommandError> {
    let is_typed = |flag: &str| typed(flag).is_some();
    let Some(user) = &args.user else {
        return Ok(Token::find(args)?.map(Login::Token));
    };
    match (is_typed("--user"), is_typed("--token-file")) {
        (false, true) => Ok(Token::find(args)?.map(Login::Token)),
        (true, true) => Err(two_logins("--user", "--token-file")),
        (false, false) if Token::is_given(args) => Err(two_logins("FLOE_USER", "a token")),
        (_, false) => Ok(Some(Login::User(user.clone(), password(user, args)?))),
    }
}

fn two_logins(one: &str, other: &str) -> CommandError {
    CommandError::usage(format!("both {one} and {other} are set"))
        .next("choose one:  --user NAME --password-file FILE,  or:  --token-file FILE")
}

fn of_profile(name: &str, args: &ConnectArgs) -> Result<Target, CommandError> {
    let profiles = Profiles::load()?;
    let profile = profiles.get(name)?;
    if profile.password.is_some() {
        warn_if_open(&profiles.path);
    }

    if let Some(server) = typed("--server") {
        if !is_among(&server, &profile.server) {
            let what = format!(
                "profile '{name}' is for {}, not for {server}",
                profile.server
            );
            return Err(CommandError::usage(what)
                .at("the password of a profile is sent only to that profile's servers")
                .next(
                    "pass credentials instead of the profile:  --user NAME --password-file FILE",
                ));
        }
    } else if let Ok(server) = std::env::var("FLOE_SERVER")
        && !server.is_empty()
        && !is_among(&server, &profile.server)
    {
        say(format_args!(
            "warning: using profile '{name}' at {}; FLOE_SERVER={server} is ignored",
            profile.server
        ));
    }

    // Flags take precedence over the profile, and the profile over environment variables.
    let has_flag = typed("--user").or_else(|| typed("--token-file")).is_some();
    if !has_flag && let Some(variable) = overridden_identity(&profile, args) {
        say(format_args!(
            "warning: using the credentials of profile '{name}'; {variable} is ignored"
        ));
    }

    let login = match (profile.user, &profile.token_file) {
        _ if has_flag => login(args)?,
        (Some(_), Some(_)) => return Err(two_logins("user", "token_file")),
        (None, Some(file)) => Some(Login::Token(Token::in_file(file)?)),
        (Some(user), None) => {
            let password = match (&profile.password_file, profile.password) {
                (Some(file), _) => read_password(file)?,
                (None, Some(password)) => Password::exactly(password),
                (None, None) => password(&user, args)?,
            };
            Some(Login::User(user, password))
        }
        (None, None) => None,
    };
    let ca = typed("--ca").map(PathBuf::from).or(profile.ca);
    let cert = typed("--cert").map(PathBuf::from).or(profile.cert);
    Ok(Target {
        server: typed("--server").unwrap_or(profile.server),
        trust: trust(ca.or_else(|| args.ca.clone()), cert)?,
        login,
        profile: Some(UsedProfile {
            name: name.to_owned(),
            confirms: profile.confirm == Some(true),
        }),
    })
}

/// Whether every address in the list `servers` is in the list `known`.
fn is_among(servers: &str, known: &str) -> bool {
    let known: Vec<_> = known.split(',').map(str::trim).collect();
    servers.split(',').all(|one| known.contains(&one.trim()))
}

/// The environment variable that names another identity than the profile does.
fn overridden_identity(profile: &Profile, args: &ConnectArgs) -> Option<&'static str> {
    if args.user.is_some() && args.user != profile.user {
        Some("FLOE_USER")
    } else if args.token_file.is_some() && args.token_file != profile.token_file {
        Some("FLOE_TOKEN_FILE")
    } else if args.token_file.is_none() && Token::is_given(args) {
        Some("FLOE_TOKEN")
    } else if args.cert.is_some() && args.cert != profile.cert && typed("--cert").is_none() {
        Some("FLOE_CERT")
    } else {
        None
    }
}

/// `--local` takes precedence over the other flags that select a cluster.
fn warn_of_flags_beside_local(address: &str) {
    for flag in ["--server", "--profile"] {
        if let Some(value) = typed(flag)
            && value != address
        {
            say(format_args!(
                "warning: using the local node at {address}; {flag} {value} is ignored"
            ));
        }
    }
}

fn trust(ca: Option<PathBuf>, own: Option<PathBuf>) -> Result<Option<Trust>, CommandError> {
    match (ca, own) {
        (Some(ca), own) => Ok(Some(Trust::Authority { ca, own })),
        (None, None) => Ok(None),
        (None, Some(own)) => {
            let what = format!(
                "the client certificate {} can be used only over TLS",
                own.display()
            );
            Err(CommandError::usage(what)
                .next("also pass the CA that issued the nodes' certificates:  --ca FILE"))
        }
    }
}

/// Reads the user's password from `--password-file` or the environment.
fn password(user: &str, args: &ConnectArgs) -> Result<Password, CommandError> {
    if let Some(file) = &args.password_file {
        return read_password(file);
    }
    match std::env::var_os(PASSWORD) {
        Some(password) => Ok(Password::exactly(password.into_encoded_bytes())),
        None => Err(
            CommandError::usage(format!("no password for user '{user}'"))
                .at("there is no password flag, because other users of this machine could see its value")
                .next(format!(
                    "pass a file that contains it:  --password-file FILE,  or set {PASSWORD}"
                )),
        ),
    }
}

/// Reads the file of a password that is about to be set.
pub(crate) fn read_new_password(path: &Path) -> Result<Secret, CommandError> {
    let password = read_password(path)?.clean;
    match password.is_empty() {
        true => Err(no_password_in(path)),
        false => Ok(password),
    }
}

fn no_password_in(path: &Path) -> CommandError {
    CommandError::usage(format!("there is no password in {}", path.display()))
        .next("pass a file that contains it:  --password-file FILE")
}

fn read_password(path: &Path) -> Result<Password, CommandError> {
    let read = match path.to_str() {
        Some("-") => {
            let mut bytes = Vec::new();
            io::Read::read_to_end(&mut io::stdin(), &mut bytes).map(|_| bytes)
        }
        _ => fs::read(path),
    };
    let mut bytes = read.map_err(|error| {
        let what = format!("cannot read the password in {}: {error}", path.display());
        CommandError::usage(what).next("pass a file that contains it:  --password-file FILE")
    })?;
    warn_if_open(path);
    let clean = credential_in(&bytes);
    for end in *b"\n\r" {
        if bytes.last() == Some(&end) {
            bytes.pop();
        }
    }
    let verbatim = Secret::new(bytes);
    if verbatim.is_empty() {
        return Err(no_password_in(path));
    }
    let verbatim = (!verbatim.is_same(&clean)).then_some(verbatim);
    Ok(Password { clean, verbatim })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_ends_where_its_line_does() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        for (written, clean, verbatim) in [
            ("pencil\n", "pencil", None),
            ("pencil\r\n", "pencil", None),
            (" a b ", " a b ", None),
            ("a\n\n", "a", Some("a\n")),
            ("\u{feff}a\r\n", "a", Some("\u{feff}a")),
        ] {
            fs::write(&path, written).unwrap();
            let read = read_password(&path).unwrap_or_else(|error| panic!("{error:?}"));
            assert_eq!(read.clean.expose(), clean.as_bytes());
            assert_eq!(
                read.verbatim.as_ref().map(Secret::expose),
                verbatim.map(str::as_bytes)
            );
        }
        fs::write(&path, "\u{feff}\n\n").unwrap();
        assert!(read_new_password(&path).is_err());
        fs::write(&path, "\n").unwrap();
        let refused = read_password(&path).err().unwrap().message().unwrap();
        assert!(refused.contains("no password in"), "{refused}");
    }
}
