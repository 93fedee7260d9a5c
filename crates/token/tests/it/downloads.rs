//! Keys from a URL: rotation, outages, and the verification of the server.

use std::path::Path;
use std::time::Duration;

use floe_access::TokenError;
use floe_env::{Env, Port};
use floe_testkit::eventually;
use floe_tls::{
    Authority, ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles, Validity,
};
use floe_token::{KeySource, LoadError, Verifier};

use crate::provider::{KeyServer, NEVER, Running, SigningKey, settings};

async fn check(source: KeySource) -> Result<(), LoadError> {
    let verifier = Verifier::new(settings(source, NEVER), &Env::real().unwrap())?;
    verifier.check().await
}

#[tokio::test]
async fn a_new_key_is_loaded_when_a_token_needs_it_and_replaces_the_old_one() {
    let [old, new] = ["old", "new"].map(SigningKey::new);
    let server = KeyServer::start(&Env::real().unwrap(), &[&old]).await;
    let verifier = Running::start(server.source(), NEVER);
    assert_eq!(verifier.user(&old.token()).await.as_deref(), Ok("ann"));
    server.publish(&[&new]);
    assert_eq!(verifier.user(&new.token()).await.as_deref(), Ok("ann"));
    let key_id = "old".to_owned();
    let refused = verifier.user(&old.token()).await;
    assert_eq!(refused, Err(TokenError::UnknownKey { key_id }));
}

#[tokio::test]
async fn the_periodic_reload_withdraws_even_the_only_key() {
    let key = SigningKey::new("a");
    let server = KeyServer::start(&Env::real().unwrap(), &[&key]).await;
    let verifier = Running::start(server.source(), Duration::from_secs(1));
    assert!(verifier.user(&key.token()).await.is_ok());
    server.publish(&[]);
    let is_refused = async || verifier.try_user(&key.token()).await.is_err();
    eventually("the key to be withdrawn", is_refused).await;
}

#[tokio::test]
async fn during_an_outage_known_keys_work_and_a_token_with_a_new_key_may_retry() {
    let [known, new] = ["known", "new"].map(SigningKey::new);
    let server = KeyServer::start(&Env::real().unwrap(), &[&known]).await;
    let verifier = Running::start(server.source(), NEVER);
    assert!(verifier.user(&known.token()).await.is_ok());
    server.respond("503 Service Unavailable", "");
    let unsure = verifier.try_user(&new.token()).await;
    assert_eq!(unsure, Err(TokenError::KeysUnavailable));
    assert!(verifier.try_user(&known.token()).await.is_ok());
    let has_failed = async || verifier.has_reload_failed();
    eventually("the failure to be reported", has_failed).await;
    server.publish(&[&known, &new]);
    assert!(verifier.user(&new.token()).await.is_ok());
    assert!(!verifier.has_reload_failed());
}

#[tokio::test]
async fn many_tokens_with_unknown_keys_cause_at_most_one_request_a_second() {
    let env = Env::real().unwrap();
    let server = KeyServer::start(&env, &[&SigningKey::new("a")]).await;
    let begun = env.clock.now();
    let verifier = Running::start(server.source(), NEVER);
    let token = SigningKey::new("unknown").token();
    let attempts = (0..200).map(|_| verifier.try_user(&token));
    let outcomes = futures::future::join_all(attempts).await;
    assert!(outcomes.iter().all(Result::is_err));
    let elapsed_s = (env.clock.now() - begun).as_secs() as usize;
    assert!(server.requests() <= elapsed_s + 1, "{}", server.requests());
}

#[tokio::test]
async fn a_redirect_a_page_or_an_oversized_response_is_not_a_key_set() {
    let env = Env::real().unwrap();
    let target = KeyServer::start(&env, &[&SigningKey::new("a")]).await;
    let server = KeyServer::start(&env, &[]).await;
    let redirect = format!("302 Found\r\nLocation: http://{}/keys", target.addr);
    for (status, body, cause) in [
        (redirect.as_str(), String::new(), "status 302"),
        ("200 OK", "<html>".to_owned(), "not a JSON Web Key Set"),
        ("200 OK", " ".repeat(2 << 20), "limit"),
    ] {
        server.respond(status, &body);
        let error = check(server.source()).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
    assert_eq!(target.requests(), 0);
}

/// Writes a new CA to `dir/ca.pem`, and returns an environment whose HTTP port has a certificate for `host`.
fn with_certificate(dir: &Path, host: &str) -> Env {
    let env = Env::real().unwrap();
    let (now_s, days) = (env.clock.wall_ms() / 1000, 2);
    let validity = Validity { now_s, days };
    let made = Authority::make("test", validity).unwrap();
    let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
    let authority = Authority::read(&made.certificate, key).unwrap();
    let hosts = vec![host.to_owned()];
    let issued = authority.sign_nodes("id", &[], &hosts, validity).unwrap();
    let (cert, key) = (dir.join("id.pem"), dir.join("id.key"));
    std::fs::write(dir.join("ca.pem"), &made.certificate).unwrap();
    std::fs::write(&cert, &issued.certificate).unwrap();
    std::fs::write(&key, issued.key.as_bytes()).unwrap();
    let clients = Some(ClientPorts {
        files: TlsFiles {
            cert,
            key,
            ca: None,
        },
        ports: vec![(Port::Http, Mode::Required)],
        hosts,
        principals: PrincipalRules::CommonName,
    });
    let tls = NodeTls::load(
        &NodeTlsSettings {
            clients,
            peers: None,
        },
        &env,
    );
    tls.unwrap().around(&env)
}

#[tokio::test]
async fn an_https_server_needs_a_certificate_of_the_configured_ca_for_its_host() {
    let [right, misnamed] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let key = SigningKey::new("a");
    let good = KeyServer::start(&with_certificate(right.path(), "127.0.0.1"), &[&key]).await;
    let bad = KeyServer::start(&with_certificate(misnamed.path(), "id.example"), &[&key]).await;
    let source = |server: &KeyServer, dir: &Path| KeySource::Url {
        url: format!("https://{}/keys", server.addr).parse().unwrap(),
        ca: Some(dir.join("ca.pem")),
    };
    check(source(&good, right.path())).await.unwrap();
    for (server, cause) in [
        (&good, "not signed by a trusted"),
        (&bad, "is for id.example"),
    ] {
        let error = check(source(server, misnamed.path())).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
