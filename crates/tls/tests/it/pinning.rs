//! Servers outside the cluster whose own certificates are trusted.

use std::sync::Arc;

use floe_env::{Env, Port};
use floe_tls::{TlsFiles, external_certified_env, external_env};
use rcgen::{CertificateParams, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::TlsAcceptor;

const VERSION_1: &str = include_str!("../fixtures/version-1.pem");
const KEY: &str = include_str!("../fixtures/leaf.key");

/// A certificate for [`KEY`] with a common name, and with these alternative names.
fn issue(names: &[&str], last_year: i32) -> String {
    let names: Vec<_> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    params
        .self_signed(&KeyPair::from_pem(KEY).unwrap())
        .unwrap()
        .pem()
}

fn server(certificate: &str, key: &str, version: &'static SupportedProtocolVersion) -> TlsAcceptor {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let certified = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());

    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    TlsAcceptor::from(Arc::new(config))
}

/// Connects with each version of TLS, with and without a client certificate. `refusal` is a part of the expected error.
async fn check(pinned: &str, presented: &str, key: &str, refusal: Option<&str>) {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    };
    let trusted = write("trusted.pem", pinned);
    let own = TlsFiles {
        cert: write("own.pem", &issue(&["client"], 3000)),
        key: write("own.key", KEY),
        ca: Some(trusted.clone()),
    };

    let env = Env::real().unwrap();
    for client in [
        external_env(&env, &trusted),
        external_certified_env(&env, &own),
    ] {
        let tls = client.unwrap().net.tls(Port::Client).unwrap();
        for version in ALL_VERSIONS {
            let (near, far) = tokio::io::duplex(64 << 10);
            let accepting = Box::pin(server(presented, key, version).accept(far));
            let (connected, _) =
                tokio::join!(tls.connect("kafka1:9093", Box::new(near)), accepting);

            let error = connected.err().map(|it| it.to_string());
            match refusal {
                None => assert_eq!(error, None, "{version:?}"),
                Some(text) => assert!(
                    error.as_ref().is_some_and(|it| it.contains(text)),
                    "{version:?}: {error:?}"
                ),
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_of_version_1_or_with_only_a_common_name_can_be_pinned() {
    let common_name = issue(&[], 3000);
    let both = format!("{VERSION_1}{common_name}");

    check(&both, VERSION_1, KEY, None).await;
    check(&both, &common_name, KEY, None).await;
    check(&common_name, VERSION_1, KEY, Some("version 1")).await;
    check(VERSION_1, &common_name, KEY, Some("not signed")).await;
}

#[tokio::test]
async fn a_pinned_certificate_still_needs_its_key_its_validity_and_its_names() {
    let other_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .unwrap()
        .serialize_pem();
    check(VERSION_1, VERSION_1, &other_key, Some("not signed")).await;

    let expired = issue(&[], 2001);
    check(&expired, &expired, KEY, Some("expired")).await;

    let elsewhere = issue(&["kafka2"], 3000);
    check(&elsewhere, &elsewhere, KEY, Some("not for kafka1")).await;
}
