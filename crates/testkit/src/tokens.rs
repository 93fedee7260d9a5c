//! A token verifier without cryptography, for testing what a node does with a verified token.

use floe_access::{
    KeyDownloader, Secret, TokenError, TokenSettings, TokenVerification, TokenVerifier, UserName,
    VerifiedToken,
};

/// A token for which [`UnsignedTokens`] reports that the keys are not available.
pub const UNVERIFIABLE_TOKEN: &str = "unverifiable";

/// Accepts the tokens that [`unsigned_token`] creates, and refuses all others for their signature.
#[derive(Clone, Copy, Debug)]
pub struct UnsignedTokens {
    /// Whether tokens may be sent without TLS.
    pub allows_plaintext: bool,
}

/// A token that [`UnsignedTokens`] accepts.
#[must_use]
pub fn unsigned_token(user: &str, groups: &[&str], expires_at_ms: i64) -> String {
    format!("{expires_at_ms}.{user}.{}", groups.join("."))
}

fn parse(token: &[u8]) -> Option<VerifiedToken> {
    let mut parts = std::str::from_utf8(token).ok()?.split('.');
    Some(VerifiedToken {
        expires_at_ms: parts.next()?.parse().ok()?,
        not_before_ms: None,
        user: UserName::new(parts.next()?).ok()?,
        groups: parts
            .filter_map(|name| UserName::group(name).ok())
            .collect(),
    })
}

impl TokenVerifier for UnsignedTokens {
    fn verify<'a>(&'a self, token: &'a Secret) -> TokenVerification<'a> {
        let verified = match token.expose() == UNVERIFIABLE_TOKEN.as_bytes() {
            true => Err(TokenError::KeysUnavailable),
            false => parse(token.expose()).ok_or(TokenError::Signature),
        };
        Box::pin(std::future::ready(verified))
    }

    fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }

    fn has_reload_failed(&self) -> bool {
        false
    }

    fn has_keys(&self) -> bool {
        true
    }

    fn has_groups(&self) -> bool {
        true
    }

    fn settings(&self) -> TokenSettings {
        TokenSettings::new()
    }

    fn downloader(&self) -> Option<&dyn KeyDownloader> {
        None
    }
}
