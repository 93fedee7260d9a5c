//! Checks the claims of a token, and derives the user and the groups from them.
//!
//! Invariants:
//! - A token without an issuer, an audience or an expiry time is refused.
//! - A token's user never has the name of a group, so it cannot get the ACLs of that group.

use floe_access::{TokenError, UserName, VerifiedToken};
use serde_json::Value;

use crate::jwt::{Claims, excerpt};

/// The claim that lists the keys which a client of an app server may use.
pub const GRANTS_CLAIM: &str = "floe_grants";

/// The claims that a token must have, and those that identify its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRules {
    /// The exact value of the claim `iss`.
    pub issuer: String,
    /// The audience claim must contain one of these values.
    pub audiences: Vec<String>,
    /// The claim that holds the audience, normally `aud`.
    pub audience_claim: String,
    /// The claim that holds the user name.
    pub principal_claim: String,
    /// The claim that holds the user's groups.
    pub groups_claim: Option<String>,
    /// Whether OpenID Connect ID tokens are accepted in addition to access tokens.
    pub allows_id_tokens: bool,
}

impl ClaimRules {
    /// Refuses the token of another identity provider. This needs no key, so such a token does not cause a reload.
    pub(crate) fn check_issuer(&self, claims: &Claims) -> Result<(), TokenError> {
        match text(claims, "iss")? {
            issuer if issuer == self.issuer => Ok(()),
            other => Err(TokenError::Issuer {
                found: excerpt(other),
            }),
        }
    }

    /// Checks the remaining claims of a token whose issuer and signature have been verified, and reads its times.
    pub(crate) fn identify(&self, claims: &Claims) -> Result<VerifiedToken, TokenError> {
        let claim = &self.audience_claim;
        let audiences = texts(claims, claim)?.ok_or_else(|| match claim.as_str() {
            "aud" => unusable(
                claim,
                "is missing; if another claim names the audience, set oauth.audience_claim",
            ),
            _ => missing(claim),
        })?;
        let is_named = |ours: &String| audiences.contains(&ours.as_str());
        if !self.audiences.iter().any(is_named) {
            let found = excerpt(&audiences.join(", "));
            return Err(TokenError::Audience { found });
        }
        Ok(VerifiedToken {
            user: self.user(claims)?,
            groups: self.groups(claims)?,
            expires_at_ms: time_ms(claims, "exp")?.ok_or_else(|| missing("exp"))?,
            not_before_ms: time_ms(claims, "nbf")?,
        })
    }

    fn user(&self, claims: &Claims) -> Result<UserName, TokenError> {
        let claim = &self.principal_claim;
        let user = UserName::new(text(claims, claim)?).ok();
        user.filter(|user| !user.is_group())
            .ok_or_else(|| unusable(claim, "is not a valid user name"))
    }

    fn groups(&self, claims: &Claims) -> Result<Vec<UserName>, TokenError> {
        let Some(claim) = &self.groups_claim else {
            return Ok(Vec::new());
        };
        let names = texts(claims, claim)?.unwrap_or_default().into_iter();
        // No ACL can name a group with an invalid name, so omitting such a group changes no decision.
        let mut groups: Vec<_> = names
            .filter_map(|name| UserName::group(name).ok())
            .collect();
        groups.sort();
        groups.dedup();
        Ok(groups)
    }
}

/// Finds a claim by its exact name, or else by a path such as `realm_access.roles`. The exact name comes first, because
/// some providers use URLs as names. A step of a path can contain dots too, such as `kubernetes.io`.
fn find<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    let nested = || {
        name.match_indices('.')
            .find_map(|(dot, _)| find(claims.get(&name[..dot])?.as_object()?, &name[dot + 1..]))
    };
    let found = claims.get(name).or_else(nested);
    found.filter(|value| !value.is_null())
}

fn text<'a>(claims: &'a Claims, name: &str) -> Result<&'a str, TokenError> {
    let value = find(claims, name).ok_or_else(|| missing(name))?;
    value
        .as_str()
        .ok_or_else(|| unusable(name, "is not a string"))
}

/// Reads a claim that is a string or an array of strings.
fn texts<'a>(claims: &'a Claims, name: &str) -> Result<Option<Vec<&'a str>>, TokenError> {
    let all: Option<Vec<&str>> = match find(claims, name) {
        None => return Ok(None),
        Some(Value::Array(values)) => values.iter().map(Value::as_str).collect(),
        Some(value) => value.as_str().map(|one| vec![one]),
    };
    all.map(Some)
        .ok_or_else(|| unusable(name, "is neither a string nor an array of strings"))
}

/// Reads a claim that holds seconds since the Unix epoch.
fn time_ms(claims: &Claims, name: &str) -> Result<Option<i64>, TokenError> {
    let Some(value) = find(claims, name) else {
        return Ok(None);
    };
    let seconds = value.as_f64();
    let seconds = seconds.ok_or_else(|| unusable(name, "is not a number"))?;
    // The conversion saturates.
    Ok(Some((seconds * 1000.0) as i64))
}

pub(crate) fn missing(claim: &str) -> TokenError {
    unusable(claim, "is missing")
}

pub(crate) fn unusable(claim: &str, problem: &'static str) -> TokenError {
    let claim = claim.to_owned();
    TokenError::Claim { claim, problem }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn check(groups_claim: &str, changes: Value) -> Result<VerifiedToken, TokenError> {
        check_with("aud", groups_claim, changes)
    }

    fn check_with(
        audience_claim: &str,
        groups_claim: &str,
        changes: Value,
    ) -> Result<VerifiedToken, TokenError> {
        let rules = ClaimRules {
            issuer: "https://id.example".to_owned(),
            audiences: vec!["kafka".to_owned(), "floe".to_owned()],
            audience_claim: audience_claim.to_owned(),
            allows_id_tokens: false,
            principal_claim: "sub".to_owned(),
            groups_claim: Some(groups_claim.to_owned()),
        };
        let valid = json!({"iss": rules.issuer, "aud": "floe", "exp": 1001, "sub": "alice"});
        let [mut claims, changes]: [Claims; 2] =
            [valid, changes].map(|object| serde_json::from_value(object).unwrap());
        claims.extend(changes);
        rules.check_issuer(&claims)?;
        let token = rules.identify(&claims)?;
        token.check_time(NOW_MS).map(|()| token)
    }

    #[test]
    fn another_claim_can_hold_the_audience_and_is_then_required() {
        let of_client =
            |id| check_with("client_id", "groups", json!({"aud": null, "client_id": id}));
        assert!(of_client("floe").is_ok());
        assert!(matches!(
            of_client("wiki"),
            Err(TokenError::Audience { .. })
        ));
        let only_aud = check_with("client_id", "groups", json!({}));
        assert_eq!(only_aud, Err(missing("client_id")));
    }

    #[test]
    fn a_wrong_claim_is_named_in_the_error() {
        for (changes, cause) in [
            (json!({"iss": "https://id.example/"}), "issuer is"),
            (json!({"iss": null}), "'iss' is missing"),
            (json!({"aud": ["mail", "wiki"]}), "\"mail, wiki\""),
            (json!({"aud": []}), "audience"),
            (json!({"aud": null}), "'aud' is missing"),
            (json!({"exp": 1000}), "expired 0 s ago"),
            (json!({"exp": -1e300}), "expired"),
            (json!({"exp": null}), "'exp' is missing"),
            (json!({"exp": "2000"}), "'exp' is not a number"),
            (json!({"nbf": 1061}), "valid in 61 s"),
            (json!({"sub": 7}), "'sub' is not a string"),
            (json!({"sub": "*"}), "not a valid user name"),
            (json!({"sub": "ANONYMOUS"}), "not a valid user name"),
            (json!({"sub": "Group:admins"}), "not a valid user name"),
            (json!({"groups": ["a", 1]}), "'groups' is neither"),
        ] {
            let error = check("groups", changes).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    #[test]
    fn a_token_may_have_several_audiences_and_come_from_a_clock_that_is_ahead() {
        let changes = json!({"aud": ["mail", "floe"], "nbf": 1060, "exp": 1100.5});
        let token = check("groups", changes).unwrap();
        assert_eq!(token.user.as_str(), "alice");
        assert_eq!((token.expires_at_ms, token.groups.len()), (1_100_500, 0));
    }

    #[test]
    fn groups_are_found_in_the_layouts_that_providers_use() {
        let url = "https://a.example/roles";
        for (claim, changes) in [
            ("groups", json!({"groups": "dev ops"})),
            ("groups", json!({"groups": ["dev ops", "", "dev ops"]})),
            ("realm.roles", json!({"realm": {"roles": ["dev ops"]}})),
            ("a.io.b.c", json!({"a.io": {"b": {"c": "dev ops"}}})),
            (url, json!({url: ["dev ops"]})),
        ] {
            let groups = check(claim, changes).unwrap().groups;
            assert_eq!(groups, [UserName::group("dev ops").unwrap()], "{claim}");
        }
    }
}
