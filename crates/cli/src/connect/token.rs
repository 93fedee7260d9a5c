//! Finds the single sign-on token that a command authenticates with.
//!
//! Invariant: a regular file is read again for every connection, so a long-running command outlives its first token.

use std::fs;
use std::path::{Path, PathBuf};

use floe_access::{Secret, credential_in};
use floe_client::ClientBuilder;
use floe_process::failure::CommandError;

use crate::arguments::ConnectArgs;

const VARIABLE: &str = "FLOE_TOKEN";

/// Where a command's token comes from.
pub(crate) enum Token {
    /// A regular file.
    File(PathBuf),
    /// The environment, or a pipe, which can be read only once.
    Fixed(Secret),
}

impl Token {
    /// Whether the flags or the environment name a token.
    pub(super) fn is_given(args: &ConnectArgs) -> bool {
        args.token_file.is_some() || Self::in_environment().is_some()
    }

    /// The token from `--token-file`, or else from the environment.
    pub(super) fn find(args: &ConnectArgs) -> Result<Option<Self>, CommandError> {
        match &args.token_file {
            Some(path) => Self::in_file(path).map(Some),
            None => Ok(Self::in_environment()),
        }
    }

    fn in_environment() -> Option<Self> {
        let token = std::env::var_os(VARIABLE).filter(|token| !token.is_empty())?;
        Some(Self::Fixed(Secret::new(token.into_encoded_bytes())))
    }

    /// Reads the file once, so that a wrong path is not reported as an unreachable cluster.
    pub(super) fn in_file(path: &Path) -> Result<Self, CommandError> {
        let refused = |what: String| {
            CommandError::usage(what).next("pass a file that contains it:  --token-file FILE")
        };
        let shown = path.display();
        let read = fs::read(path).map(|file| credential_in(&file));
        let token =
            read.map_err(|error| refused(format!("cannot read the token in {shown}: {error}")))?;
        if token.expose().trim_ascii().is_empty() {
            return Err(refused(format!("there is no token in {shown}")));
        }
        Ok(match path.is_file() {
            true => Self::File(path.to_owned()),
            false => Self::Fixed(token),
        })
    }

    /// Makes `client` authenticate with this token.
    pub(super) fn apply(&self, client: ClientBuilder) -> ClientBuilder {
        match self {
            Self::File(path) => client.token_file(path),
            Self::Fixed(token) => client.token(token.expose()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_kept_for_rereading_and_refused_if_it_is_missing_or_blank() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let message = || Token::in_file(&path).err().unwrap().message().unwrap();
        assert!(message().contains("cannot read the token"));
        fs::write(&path, "\u{feff} \n").unwrap();
        assert!(message().contains("no token in"));
        fs::write(&path, "a.b.c\n").unwrap();
        assert!(matches!(Token::in_file(&path), Ok(Token::File(kept)) if kept == path));
    }
}
