//! Single sign-on with a wrong clock, a provider that is down, and nodes with different settings.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{Principal, Secret, TokenError};
use floe_broker::api::{Error, RetryCause};
use floe_broker::{Broker, NodeConfig, NotReadyReason};
use floe_env::Env;
use floe_model::{Level, NodeId};
use floe_rpc::Severity;
use floe_testkit::{UnsignedTokens, unsigned_token};
use floe_token::{ClaimRules, KeySource, Verifier, VerifierSettings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::findings::{finding, found};
use crate::harness::{Cluster, PATIENCE, eventually};
use crate::retention::now_ms;

const MINUTE_MS: i64 = 60_000;
/// Two of the keys in the file of signed tokens.
const OLD: &str = "RS256";
const NEW: &str = "EdDSA";

thread_local! {
    /// The URL of this test's provider. The test's own thread configures its nodes.
    static URL: RefCell<String> = const { RefCell::new(String::new()) };
}

fn signed() -> Value {
    serde_json::from_str(include_str!("../../../token/tests/it/openssl.json")).unwrap()
}

/// An identity provider that publishes one key, or is down.
struct Provider(Arc<Mutex<Option<&'static str>>>);

impl Provider {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        URL.set(format!("http://{}/keys", listener.local_addr().unwrap()));
        let published = Arc::new(Mutex::new(Some(OLD)));
        let provider = Self(Arc::clone(&published));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let Some(id) = *published.lock() else {
                    continue;
                };
                let mut keys = signed()["keys"].as_array().unwrap().clone();
                keys.retain(|key| key["kid"] == id);
                let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", json!({ "keys": keys }));
                drop(stream.read(&mut [0; 1024]).await);
                drop(stream.write_all(response.as_bytes()).await);
            }
        });
        provider
    }

    fn publish(&self, key: Option<&'static str>) {
        *self.0.lock() = key;
    }
}

fn configure(config: &mut NodeConfig, audience: &str, age_max: Duration) {
    let settings = VerifierSettings {
        rules: ClaimRules {
            issuer: "https://id.example".to_owned(),
            audiences: vec![audience.to_owned()],
            audience_claim: "aud".to_owned(),
            principal_claim: "sub".to_owned(),
            groups_claim: None,
            allows_id_tokens: false,
        },
        source: KeySource::Url {
            url: URL.with_borrow(|url| url.parse().unwrap()),
            ca: None,
            token_file: None,
        },
        refresh_interval: Duration::from_secs(3600),
        age_max,
        allows_plaintext: true,
    };
    let verifier = Arc::new(Verifier::new(settings, &Env::real().unwrap()).unwrap());
    tokio::spawn(Arc::clone(&verifier).follow());
    config.tokens = Some(verifier);
}

fn with_provider(config: &mut NodeConfig) {
    configure(config, "floe", Duration::from_secs(86_400));
}

async fn accepts(broker: &Broker, key: &str) -> bool {
    let token = Secret::new(signed()["tokens"][key].as_str().unwrap());
    broker.verify_token(&token, true).await.is_ok()
}

async fn until_stored(broker: &Broker, key: &str) {
    let verifier = broker.config().tokens.clone().unwrap();
    let source = verifier.downloader().unwrap().source_id();
    eventually("the key to be stored", async || {
        let state = broker.metadata_state();
        let stored = state.token_keys(source);
        stored.is_some_and(|stored| stored.keys.iter().any(|one| one.contains(key)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_and_new_nodes_use_the_last_good_keys_and_never_a_withdrawn_one() {
    let provider = Provider::start().await;
    let mut cluster = Cluster::start_with(3, with_provider).await;
    until_stored(&cluster.broker(3), OLD).await;
    // Node 3 misses the rotation, so its own disk has only the withdrawn key.
    cluster.stop_node(NodeId(3)).await;
    provider.publish(Some(NEW));
    eventually("the rotation", async || {
        accepts(&cluster.broker(1), NEW).await
    })
    .await;
    until_stored(&cluster.broker(2), NEW).await;
    provider.publish(None);

    cluster.start_node(NodeId(3)).await;
    let joined = cluster.join_node().await;
    for id in [3, joined.0, 2] {
        let broker = cluster.broker(id);
        eventually("the stored key to be used", async || {
            // Node 2 has its own download of the old key until a reload has failed.
            assert!(id == 2 || !accepts(&broker, OLD).await);
            accepts(&broker, NEW).await
        })
        .await;
        assert!(!accepts(&broker, OLD).await);
        assert_eq!(finding(&broker, "jwks_unavailable"), None);
    }
    let may_stop = async || cluster.broker(3).may_stop(false).await.is_ok();
    eventually("the outage not to hold back a restart", may_stop).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_without_the_provider_but_does_not_use_keys_that_are_too_old() {
    let provider = Provider::start().await;
    let mut cluster = Cluster::start_with(1, with_provider).await;
    until_stored(&cluster.broker(1), OLD).await;
    provider.publish(None);
    for (days, is_accepted) in [(0, true), (2, false)] {
        cluster.stop_node(NodeId(1)).await;
        cluster
            .start_node_with_clock(NodeId(1), days * 1440 * MINUTE_MS)
            .await;
        cluster.ready().await;
        let broker = cluster.broker(1);
        match is_accepted {
            true => eventually("the stored key", async || accepts(&broker, OLD).await).await,
            false => {
                assert!(!accepts(&broker, OLD).await);
                found(&broker, "jwks_unavailable", Severity::Error, &["node 1"]).await;
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_level_10_an_outage_of_the_provider_holds_back_a_rolling_restart() {
    let provider = Provider::start().await;
    let mut cluster = Cluster::start_with(3, |config| {
        with_provider(config);
        config.level_newest = Level::LISTENERS;
    })
    .await;
    let broker = cluster.broker(3);
    eventually("the keys", async || accepts(&broker, OLD).await).await;
    eventually("a verdict", async || broker.may_stop(false).await.is_ok()).await;
    provider.publish(None);
    let is_held =
        async || broker.may_stop(false).await == Err(Error::Retry(RetryCause::TokenKeysNotStored));
    eventually("the stop to be refused", is_held).await;
    drop(broker);

    cluster.stop_node(NodeId(3)).await;
    cluster.start_node(NodeId(3)).await;
    let lacks_keys = async || cluster.broker(3).readiness() == [NotReadyReason::WithoutTokenKeys];
    eventually("the node to be unready", lacks_keys).await;
    provider.publish(Some(OLD));
    eventually("the keys", async || accepts(&cluster.broker(3), OLD).await).await;
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_audience_is_reported() {
    let _provider = Provider::start().await;
    let cluster = Cluster::start_with(3, |config| {
        let audience = if config.node_id.0 == 2 {
            "flow"
        } else {
            "floe"
        };
        configure(config, audience, PATIENCE);
    })
    .await;
    let words = ["oauth.audience on node 2 differs from nodes 1 and 3"];
    for broker in cluster.brokers() {
        found(&broker, "token_settings_differ", Severity::Warning, &words).await;
    }
    cluster.stop().await;
}

fn unsigned(config: &mut NodeConfig) {
    config.tokens = Some(Arc::new(UnsignedTokens {
        allows_plaintext: true,
    }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_wrong_clock_uses_the_time_of_the_others_from_its_start() {
    let mut cluster = Cluster::start_with(3, unsigned).await;
    let token = |minutes| Secret::new(unsigned_token("ann", &[], now_ms() + minutes * MINUTE_MS));
    for offset_minutes in [-30, 30] {
        cluster.stop_node(NodeId(2)).await;
        cluster
            .start_node_with_clock(NodeId(2), offset_minutes * MINUTE_MS)
            .await;
        let broker = cluster.broker(2);
        eventually("the expired token to be refused", async || {
            let error = broker.verify_token(&token(-20), true).await.unwrap_err();
            matches!(error, TokenError::Expired { ago_s: 1100..1300 })
        })
        .await;
        let verified = broker.verify_token(&token(10), true).await.unwrap();
        let principal = Principal::with_token(verified, Ipv4Addr::LOCALHOST.into());
        let lifetime_s = broker.session_lifetime_of(&principal).unwrap().as_secs();
        assert!((500..=610).contains(&lifetime_s), "{lifetime_s}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_ends_when_a_corrected_clock_shows_that_its_token_has_expired() {
    let cluster = Cluster::start_with(1, unsigned).await;
    let (broker, ended) = (cluster.broker(1), CancellationToken::new());
    let token = Secret::new(unsigned_token("ann", &[], now_ms() + 10 * MINUTE_MS));
    let verified = broker.verify_token(&token, true).await.unwrap();
    let principal = Principal::with_token(verified, Ipv4Addr::LOCALHOST.into());
    let session = broker.open_session(principal, None, None, ended.clone());
    cluster.shift_wall_clock(NodeId(1), 30 * MINUTE_MS);
    tokio::time::timeout(PATIENCE, ended.cancelled())
        .await
        .unwrap();
    drop(session);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_without_a_controller_checks_tokens_by_the_clock_of_a_peer() {
    let mut cluster = Cluster::start_with(5, unsigned).await;
    for id in 2..=5 {
        cluster.kill_node(NodeId(id)).await;
    }
    cluster
        .start_node_with_clock(NodeId(2), -30 * MINUTE_MS)
        .await;
    let broker = cluster.broker(2);
    let token = |minutes| Secret::new(unsigned_token("ann", &[], now_ms() + minutes * MINUTE_MS));
    eventually("a valid token to be accepted", async || {
        let is_accepted = broker.verify_token(&token(10), true).await.is_ok();
        assert!(broker.verify_token(&token(-20), true).await.is_err());
        is_accepted
    })
    .await;
    cluster.stop().await;
}
