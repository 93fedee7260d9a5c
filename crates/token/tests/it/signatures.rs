//! Which signatures are accepted, with keys from a file.

use floe_access::TokenError;
use floe_env::Env;
use floe_token::{KeySource, LoadError, Verifier};
use jsonwebtoken::{Algorithm, EncodingKey};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::provider::{KeyServer, NEVER, Running, SigningKey, key_set, settings, unsigned};

fn with_file(content: &str) -> (Running, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), content).unwrap();
    let source = KeySource::File(file.path().to_owned());
    (Running::start(source, NEVER), file)
}

/// The file holds a key set, and one token for each of its keys. OpenSSL made the keys and the signatures.
#[tokio::test]
async fn tokens_that_another_implementation_signed_are_accepted() {
    let text = include_str!("openssl.json");
    let (verifier, _file) = with_file(text);
    let vectors: Value = serde_json::from_str(text).unwrap();
    for algorithm in ["RS256", "PS384", "ES384", "EdDSA"] {
        let token = vectors["tokens"][algorithm].as_str().unwrap();
        assert_eq!(verifier.user(token).await.as_deref(), Ok(algorithm));
    }
}

#[tokio::test]
async fn a_token_cannot_choose_its_algorithm_or_change_its_claims() {
    let key = SigningKey::new("a");
    let (verifier, _file) = with_file(&key_set(&[&key]));
    let valid = key.token();
    assert_eq!(verifier.user(&valid).await.as_deref(), Ok("ann"));
    let (_, signature) = valid.rsplit_once('.').unwrap();
    let signed = |alg: &str| unsigned(&json!({"alg": alg, "kid": "a"}), "admin");

    let changed = verifier
        .user(&format!("{}.{signature}", signed("ES256")))
        .await;
    assert_eq!(changed, Err(TokenError::Signature));
    let public = EncodingKey::from_secret(key.jwk().to_string().as_bytes()).unwrap();
    let mac = jsonwebtoken::crypto::sign(signed("HS256").as_bytes(), &public, Algorithm::HS256);
    for (alg, signature) in [("HS256", mac.unwrap().as_str()), ("none", signature)] {
        let refused = verifier.user(&format!("{}.{signature}", signed(alg))).await;
        let found = alg.to_owned();
        assert_eq!(refused, Err(TokenError::Algorithm { found }));
    }
}

#[tokio::test]
async fn a_signed_token_of_another_type_is_refused() {
    let key = SigningKey::new("a");
    let (verifier, _file) = with_file(&format!("\u{feff}{}\r\n\r\n", key_set(&[&key])));
    let typed = |name: &str| key.token_with(&json!({"alg": "ES256", "typ": name}));
    assert!(verifier.user(&typed("at+jwt")).await.is_ok());
    let refused = verifier.user(&typed("logout+jwt")).await;
    assert!(matches!(refused, Err(TokenError::Type(_))), "{refused:?}");
}

#[tokio::test]
async fn keys_and_urls_inside_a_token_are_ignored() {
    let (trusted, foreign) = (SigningKey::new("a"), SigningKey::new("b"));
    let server = KeyServer::start(&Env::real().unwrap(), &[&foreign]).await;
    let (verifier, _file) = with_file(&key_set(&[&trusted]));
    let url = format!("http://{}/keys", server.addr);
    let header = json!({"alg": "ES256", "kid": "b", "jku": url, "x5u": url, "jwk": foreign.jwk()});
    let refused = verifier.user(&foreign.token_with(&header)).await;
    let key_id = "b".to_owned();
    assert_eq!(refused, Err(TokenError::UnknownKey { key_id }));
    assert_eq!(server.requests(), 0);
}

#[tokio::test]
async fn a_replaced_file_takes_effect_and_a_token_needs_no_key_id() {
    let [old, new] = ["old", "new"].map(SigningKey::new);
    let (verifier, file) = with_file(&key_set(&[&old]));
    assert!(verifier.user(&old.token()).await.is_ok());
    std::fs::write(file.path(), key_set(&[&old, &new])).unwrap();
    assert!(verifier.user(&new.token()).await.is_ok());
    let without_id = new.token_with(&json!({"alg": "ES256"}));
    assert!(verifier.user(&without_id).await.is_ok());
}

#[test]
fn a_file_without_a_usable_key_prevents_the_start() {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), r#"{"keys": [{"kty": "oct", "k": "AA"}]}"#).unwrap();
    let settings = settings(KeySource::File(file.path().to_owned()), NEVER);
    let refused = Verifier::new(settings, &Env::real().unwrap());
    assert!(matches!(refused, Err(LoadError::NoKeys)));
}

#[tokio::test]
async fn a_token_works_either_on_nodes_or_on_app_servers() {
    let pem = floe_token::SigningKey::generate()
        .unwrap()
        .to_pem()
        .unwrap();
    let key = floe_token::SigningKey::from_pem(&pem).unwrap();
    let (node, _file) = with_file(&key.key_set());

    let settings = settings(KeySource::Inline(key.key_set()), NEVER);
    let rules = &settings.rules;
    let mut claims =
        json!({"iss": rules.issuer, "aud": rules.audiences, "sub": "ann", "exp": 1e11});
    let app_server = Verifier::new(settings, &Env::real().unwrap()).unwrap();

    let token = key.sign(&claims).unwrap();
    assert_eq!(node.user(&token).await.as_deref(), Ok("ann"));
    let refusal = app_server
        .verify_app_token(token.as_bytes())
        .await
        .unwrap_err();
    assert!(
        refusal.to_string().contains("'floe_grants' is missing"),
        "{refusal}"
    );

    for grants in [json!([]), json!(null), json!([{"topic": "t"}])] {
        claims["floe_grants"] = grants.clone();
        let token = key.sign(&claims).unwrap();

        let refusal = node.user(&token).await.unwrap_err();
        assert!(
            refusal.to_string().contains("only for app servers"),
            "{refusal}"
        );
        assert_eq!(
            app_server
                .verify_app_token(token.as_bytes())
                .await
                .unwrap()
                .grants,
            grants
        );
    }
}
