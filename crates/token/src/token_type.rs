//! Refuses the tokens that a provider signs for other purposes than access (RFC 8725, 3.12).
//!
//! Few providers mark their access tokens as RFC 9068 describes, so a token is refused only if it shows that it is
//! something else.
//!
//! Invariant: a token that is bound to a key is never accepted, because no protocol of Floe carries the proof.

use floe_access::TokenError;
use serde_json::Value;

use crate::jwt::Claims;

/// Checks the type of a token whose header has `media_type` as its `typ`.
pub(crate) fn check(
    media_type: Option<&str>,
    claims: &Claims,
    allows_id_tokens: bool,
) -> Result<(), TokenError> {
    let media_type = media_type.unwrap_or_default().to_ascii_lowercase();
    let media_type = media_type.trim_start_matches("application/");
    let has = |name: &str| claims.get(name).is_some_and(|value| !value.is_null());
    // Keycloak states the type in the claim `typ`, and Amazon Cognito in `token_use`.
    let states = |wanted: &str| {
        let stated = ["typ", "token_use"].into_iter();
        let mut stated = stated.filter_map(|name| claims.get(name).and_then(Value::as_str));
        stated.any(|stated| stated.eq_ignore_ascii_case(wanted))
    };
    let has_access_type = media_type == "at+jwt" || media_type.ends_with("-at+jwt");
    let has_id_type = matches!(media_type, "id_token" | "id_token+jwt" | "id+jwt");
    // Some providers copy the claims of the ID token into the access token.
    let is_access =
        has_access_type || states("bearer") || states("access") || has("scope") || has("scp");
    let has_id_claims = has("nonce") || has("at_hash") || has("c_hash");
    let is_id = has_id_type || states("id") || (has_id_claims && !is_access);
    let problem = match () {
        () if has("cnf") || states("dpop") => {
            "it is bound to a key or certificate (DPoP or mTLS), which Floe cannot verify"
        }
        () if has("events") || states("logout") => "it is a logout token or a security event",
        () if states("refresh") || states("offline") => "it is a refresh token",
        () if media_type.ends_with("+jwt") && !has_access_type && !has_id_type => {
            "its header names another type (typ)"
        }
        () if is_id && !allows_id_tokens => {
            "it is an ID token, which is accepted only with oauth.allow_id_tokens"
        }
        () => return Ok(()),
    };
    Err(TokenError::Type(problem))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(media_type: &str, claims: &Value, allows_id_tokens: bool) -> Result<(), String> {
        let checked = check(
            Some(media_type),
            claims.as_object().unwrap(),
            allows_id_tokens,
        );
        checked.map_err(|error| error.to_string())
    }

    #[test]
    fn the_access_tokens_of_common_providers_are_accepted() {
        for (provider, media_type, claims) in [
            (
                "Keycloak",
                "JWT",
                json!({"typ": "Bearer", "nonce": "n", "sid": "s"}),
            ),
            (
                "Entra ID",
                "JWT",
                json!({"idtyp": "app", "roles": ["a"], "azp": "c"}),
            ),
            ("Azure AD B2C", "JWT", json!({"scp": "read", "nonce": "n"})),
            (
                "Okta",
                "",
                json!({"cid": "c", "scp": ["a"], "auth_time": 1}),
            ),
            (
                "Auth0",
                "JWT",
                json!({"gty": "client-credentials", "azp": "c"}),
            ),
            (
                "RFC 9068",
                "application/at+JWT",
                json!({"client_id": "c", "nonce": "n"}),
            ),
            (
                "Kubernetes",
                "",
                json!({"kubernetes.io": {"namespace": "n"}}),
            ),
            (
                "Cognito",
                "",
                json!({"token_use": "access", "event_id": "e"}),
            ),
            (
                "Google",
                "JWT",
                json!({"azp": "1", "email": "a@b", "cnf": null}),
            ),
            ("SPIFFE", "JOSE", json!({})),
        ] {
            assert_eq!(outcome(media_type, &claims, false), Ok(()), "{provider}");
        }
    }

    #[test]
    fn id_tokens_are_accepted_only_on_request() {
        for (media_type, claims) in [
            ("JWT", json!({"nonce": "n"})),
            ("JWT", json!({"at_hash": "h"})),
            ("JWT", json!({"typ": "ID", "scope": "openid"})),
            ("", json!({"token_use": "id"})),
            ("id_token+jwt", json!({})),
        ] {
            let error = outcome(media_type, &claims, false).unwrap_err();
            assert!(error.contains("oauth.allow_id_tokens"), "{claims}: {error}");
            assert_eq!(outcome(media_type, &claims, true), Ok(()));
        }
    }

    #[test]
    fn tokens_for_other_purposes_are_never_accepted() {
        for (media_type, claims, cause) in [
            ("at+jwt", json!({"cnf": {"jkt": "k"}}), "bound"),
            ("JWT", json!({"cnf": {"x5t#S256": "c"}}), "bound"),
            ("JWT", json!({"events": {}}), "logout"),
            ("JWT", json!({"typ": "Refresh"}), "refresh"),
            ("logout+jwt", json!({}), "another type"),
            ("dpop+jwt", json!({}), "another type"),
        ] {
            let error = outcome(media_type, &claims, true).unwrap_err();
            assert!(error.contains(cause), "{claims}: {error}");
        }
    }
}
