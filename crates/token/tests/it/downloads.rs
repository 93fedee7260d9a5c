//! Keys from a URL: rotation, outages, and the verification of the server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_access::{KeyDownloader as _, TokenError};
use floe_env::{Env, Port};
use floe_testkit::eventually;
use floe_tls::{
    Authority, ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles, Validity,
};
use floe_token::{KeySource, LoadError, Verifier, VerifierSettings};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

use crate::provider::{KeyServer, NEVER, Running, SigningKey, settings};

async fn check(source: KeySource) -> Result<(), LoadError> {
    let verifier = Verifier::new(settings(source, NEVER), &Env::real().unwrap())?;
    verifier.check().await.map(drop)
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
    serving(cert, key, hosts)
}

/// An environment whose HTTP port presents the certificate in `cert`.
fn serving(cert: PathBuf, key: PathBuf, hosts: Vec<String>) -> Env {
    let env = Env::real().unwrap();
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
        token_file: None,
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

/// Serves a key set with a self-signed certificate that is marked as a CA, and loads it with that certificate in
/// `jwks_ca`, or with another one.
async fn check_self_signed(
    hosts: &[&str],
    until_year: i32,
    is_trusted: bool,
) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let [cert, key, ca] = ["id.pem", "id.key", "ca.pem"].map(|name| dir.path().join(name));
    let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
    let pair = KeyPair::generate().unwrap();
    let own = params.self_signed(&pair).unwrap().pem();
    let other = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    std::fs::write(&cert, &own).unwrap();
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    std::fs::write(&ca, if is_trusted { own } else { other.pem() }).unwrap();
    let server = KeyServer::start(&serving(cert, key, Vec::new()), &[&SigningKey::new("a")]).await;
    let source = KeySource::Url {
        url: format!("https://{}/keys", server.addr).parse().unwrap(),
        ca: Some(ca),
        token_file: None,
    };
    check(source).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_if_it_is_configured_current_and_for_the_host() {
    assert_eq!(check_self_signed(&["127.0.0.1"], 4000, true).await, Ok(()));
    assert_eq!(check_self_signed(&[], 4000, true).await, Ok(()));
    for (host, until_year, is_trusted, cause) in [
        ("127.0.0.1", 4000, false, "self-signed certificate"),
        ("127.0.0.1", 2000, true, "expired on 2000-01-01"),
        ("id.example", 4000, true, "is for id.example"),
    ] {
        let error = check_self_signed(&[host], until_year, is_trusted)
            .await
            .unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
        assert_eq!(error.contains("oauth.jwks_ca"), !is_trusted, "{error}");
    }
}

#[tokio::test]
async fn a_download_presents_the_current_content_of_the_token_file() {
    let server = KeyServer::start(&Env::real().unwrap(), &[&SigningKey::new("a")]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "first").unwrap();
    let source = KeySource::Url {
        url: format!("http://{}/keys", server.addr).parse().unwrap(),
        ca: None,
        token_file: Some(file.path().to_owned()),
    };
    let verifier = Verifier::new(settings(source, NEVER), &Env::real().unwrap()).unwrap();
    std::fs::write(&file, "\u{feff}second\r\n\r\n").unwrap();
    verifier.check().await.unwrap();
    assert!(
        server
            .last_request()
            .contains("authorization: Bearer second\r\n")
    );
    server.respond("403 Forbidden", "");
    let error = verifier.check().await.unwrap_err().to_string();
    assert!(error.contains("oauth.jwks_token_file"), "{error}");
}

#[tokio::test]
async fn keys_are_dropped_at_their_maximum_age_only_while_reloads_fail() {
    let key = SigningKey::new("a");
    let server = KeyServer::start(&Env::real().unwrap(), &[&key]).await;
    let running = Running::start_with(VerifierSettings {
        age_max: Duration::ZERO,
        ..settings(server.source(), NEVER)
    });
    assert!(running.user(&key.token()).await.is_ok());
    server.respond("503 Service Unavailable", "");
    let is_down = async || !running.verifier.is_provider_up().await;
    eventually("the outage to be noticed", is_down).await;
    let refused = running.try_user(&key.token()).await;
    assert_eq!(refused, Err(TokenError::KeysUnavailable));
}

#[tokio::test]
async fn stored_keys_are_used_only_during_an_outage_and_until_their_maximum_age() {
    let [old, new] = ["old", "new"].map(SigningKey::new);
    let server = KeyServer::start(&Env::real().unwrap(), &[&old]).await;
    let other = Running::start(server.source(), NEVER);
    other.user(&old.token()).await.unwrap();
    let stored = other.verifier.latest().unwrap().keys;

    server.respond("503 Service Unavailable", "");
    let running = Running::start(server.source(), NEVER);
    let has_failed = async || running.has_reload_failed();
    eventually("the first reload to fail", has_failed).await;
    running.verifier.fall_back_on(&stored, NEVER, None);
    assert!(running.try_user(&old.token()).await.is_err());
    running.verifier.fall_back_on(&stored, NEVER / 2, None);
    assert!(running.try_user(&old.token()).await.is_ok());

    server.publish(&[&new]);
    running.user(&new.token()).await.unwrap();
    server.respond("503 Service Unavailable", "");
    running.verifier.fall_back_on(&stored, Duration::ZERO, None);
    assert!(running.try_user(&old.token()).await.is_err());
}
