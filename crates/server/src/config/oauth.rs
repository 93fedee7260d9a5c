//! Builds the token verifier from the `oauth.*` settings, and refuses incomplete ones.
//!
//! Invariant: tokens are accepted only if the issuer, the audience and the principal's claim are all configured. None of
//! them has a default, because a guess would accept tokens that were issued for other services.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_model::timeouts;
use floe_process::failure::CommandError;
use floe_token::{ClaimRules, JwksUrl, KeySource, Verifier, VerifierSettings};

use super::Settings;
use super::keys::{self, Key};

/// The settings that turn single sign-on on.
const ENABLING: [&Key; 8] = [
    &keys::OAUTH_ISSUER,
    &keys::OAUTH_AUDIENCE,
    &keys::OAUTH_PRINCIPAL_CLAIM,
    &keys::OAUTH_GROUPS_CLAIM,
    &keys::OAUTH_JWKS_FILE,
    &keys::OAUTH_JWKS_URL,
    &keys::OAUTH_JWKS_CA,
    &keys::OAUTH_JWKS_TOKEN_FILE,
];
const SEE_SETTINGS: &str = "see the settings:  floe config show";

// A native client presents its token during the handshake.
const _: () = assert!(floe_token::RELOAD_WAIT.as_millis() < timeouts::HANDSHAKE.as_millis());

/// Creates the verifier and reads its files. Returns `None` if single sign-on is not configured.
pub(crate) fn verifier(
    settings: &Settings,
    env: &Env,
) -> Result<Option<Arc<Verifier>>, CommandError> {
    if ENABLING.iter().all(|key| settings.text(key).is_empty()) {
        return Ok(None);
    }
    let wanted = VerifierSettings {
        rules: claim_rules(settings)?,
        source: key_source(settings)?,
        refresh_interval: Duration::from_millis(settings.number(&keys::OAUTH_JWKS_REFRESH)),
        age_max: Duration::from_millis(settings.number(&keys::OAUTH_JWKS_MAX_AGE)),
        allows_plaintext: settings.flag(&keys::OAUTH_ALLOW_PLAINTEXT),
    };
    if !wanted.allows_plaintext && settings.text(&keys::TLS_CERT).is_empty() {
        let what = "tokens are accepted only over TLS, but tls.cert is not set";
        return Err(CommandError::usage(what)
            .at("anyone who reads a token from the network can use it")
            .next("issue a certificate:  floe cert node --help,  or on a trusted network:  --set oauth.allow_plaintext=true"));
    }
    let source = wanted.source.to_string();
    let verifier = Verifier::new(wanted, env).map_err(|error| {
        CommandError::failed(format!("cannot use the key set {source}: {error}")).next(SEE_SETTINGS)
    })?;
    Ok(Some(Arc::new(verifier)))
}

/// Checks the settings for `floe serve --check`, and loads the keys once. A failed download is only a warning, because
/// a node also starts while its identity provider is down.
pub(crate) async fn check(settings: &Settings, env: &Env) -> Result<Option<String>, CommandError> {
    let Some(verifier) = verifier(settings, env)? else {
        return Ok(None);
    };
    let fault = verifier.check().await.err();
    Ok(fault.map(|fault| {
        let source = verifier.source();
        format!("cannot load the key set {source}, so only keys that the cluster has stored would be used: {fault}")
    }))
}

fn claim_rules(settings: &Settings) -> Result<ClaimRules, CommandError> {
    let missing = |key: &Key, meaning: &str| {
        CommandError::usage(format!("single sign-on needs {}", key.path))
            .at(format!("it is {meaning}"))
            .next(SEE_SETTINGS)
    };
    let required = |key: &Key, meaning: &str| {
        let value = settings.optional(key);
        value.ok_or_else(|| missing(key, meaning))
    };
    let issuer = required(&keys::OAUTH_ISSUER, "the value of the tokens' claim 'iss'")?;
    let audiences = settings.text(&keys::OAUTH_AUDIENCE).split(',');
    let audiences = audiences.map(str::trim).filter(|one| !one.is_empty());
    let audiences: Vec<String> = audiences.map(str::to_owned).collect();
    if audiences.is_empty() {
        let meaning = "the name of this cluster in the tokens' claim 'aud'";
        return Err(missing(&keys::OAUTH_AUDIENCE, meaning));
    }
    let meaning = "the claim that holds the user name, such as 'sub'";
    Ok(ClaimRules {
        issuer,
        audiences,
        audience_claim: required(
            &keys::OAUTH_AUDIENCE_CLAIM,
            "the claim that holds the audience",
        )?,
        allows_id_tokens: settings.flag(&keys::OAUTH_ALLOW_ID_TOKENS),
        principal_claim: required(&keys::OAUTH_PRINCIPAL_CLAIM, meaning)?,
        groups_claim: settings.optional(&keys::OAUTH_GROUPS_CLAIM),
    })
}

fn key_source(settings: &Settings) -> Result<KeySource, CommandError> {
    let refused = |what: String| CommandError::usage(what).next(SEE_SETTINGS);
    let file = settings.optional(&keys::OAUTH_JWKS_FILE);
    let ca = settings.optional(&keys::OAUTH_JWKS_CA);
    let token_file = settings.optional(&keys::OAUTH_JWKS_TOKEN_FILE);
    match (file, settings.optional(&keys::OAUTH_JWKS_URL)) {
        (Some(_), None) if ca.is_some() => Err(refused(
            "oauth.jwks_ca applies only to oauth.jwks_url".to_owned(),
        )),
        (Some(_), None) if token_file.is_some() => Err(refused(
            "oauth.jwks_token_file applies only to oauth.jwks_url".to_owned(),
        )),
        (Some(file), None) => Ok(KeySource::File(file.into())),
        (None, Some(url)) => {
            // The message omits the URL, which may contain a password.
            let url = url.parse::<JwksUrl>();
            let url =
                url.map_err(|error| refused(format!("oauth.jwks_url is invalid: {error}")))?;
            let [ca, token_file] = [ca, token_file].map(|path| path.map(Into::into));
            Ok(KeySource::Url {
                url,
                ca,
                token_file,
            })
        }
        (None, None) | (Some(_), Some(_)) => Err(refused(
            "single sign-on needs exactly one of oauth.jwks_url and oauth.jwks_file".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SettingArgs, load};

    const COMPLETE: [&str; 5] = [
        "oauth.issuer=https://id.example",
        "oauth.audience=floe",
        "oauth.principal_claim=sub",
        "oauth.jwks_url=http://localhost:8080/keys",
        "oauth.allow_plaintext=true",
    ];

    /// Applies `changes` to the complete settings. Returns whether tokens are accepted, or the error message.
    fn outcome(changes: &[&str]) -> Result<bool, String> {
        let name = |pair: &str| pair.split('=').next().map(str::to_owned);
        let is_kept = |pair: &&str| changes.iter().all(|change| name(change) != name(pair));
        let set = COMPLETE.into_iter().filter(is_kept);
        let args = SettingArgs {
            set: set
                .chain(changes.iter().copied())
                .map(str::to_owned)
                .collect(),
            ..SettingArgs::default()
        };
        let built = verifier(&load(&args).unwrap(), &Env::real().unwrap());
        let built = built.map(|verifier| verifier.is_some());
        built.map_err(|error| error.message().unwrap())
    }

    #[test]
    fn incomplete_or_unsafe_settings_are_refused_with_the_cause() {
        assert_eq!(outcome(&[]), Ok(true));
        for (changes, cause) in [
            (&["oauth.issuer="][..], "needs oauth.issuer"),
            (&["oauth.audience=,"], "needs oauth.audience"),
            (&["oauth.principal_claim="], "needs oauth.principal_claim"),
            (&["oauth.jwks_url="], "exactly one of"),
            (&["oauth.jwks_file=keys.json"], "exactly one of"),
            (&["oauth.jwks_url=http://id.example/keys"], "https://"),
            (&["oauth.jwks_token_file=no.jwt"], "no.jwt"),
            (&["oauth.allow_plaintext=false"], "tls.cert is not set"),
            (
                &["oauth.jwks_url=", "oauth.jwks_file=nowhere.json"],
                "nowhere.json",
            ),
            (
                &["oauth.jwks_url=https://localhost/k", "oauth.jwks_ca=no.pem"],
                "no.pem",
            ),
        ] {
            let message = outcome(changes).unwrap_err();
            assert!(message.contains(cause), "{cause}: {message}");
        }
    }

    #[test]
    fn a_node_without_these_settings_has_no_verifier() {
        let built = verifier(&Settings::defaults(), &Env::real().unwrap());
        assert!(matches!(built, Ok(None)));
    }
}
