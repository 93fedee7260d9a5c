//! Certificates as other tools issue them: what a node warns of, rejects as a renewal, and trusts as the console.

use std::sync::Arc;

use floe_env::{CertificateRole, Env, Port, TlsError};
use floe_tls::{
    ClientPorts, FileFault, Mode, NodeTls, NodeTlsSettings, PeerPort, PrincipalRules, TlsFiles,
    client_env,
};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use crate::ports::{connect, serve};

const NODE_URI: &str = "floe://test/node/1";
// These come from openssl, because rcgen cannot produce them. Both certificates are for `LEAF_KEY`.
const VERSION_1: &str = include_str!("../fixtures/version-1.pem");
const SHA_1: &str = include_str!("../fixtures/sha-1.pem");
const LEAF_KEY: &str = include_str!("../fixtures/leaf.key");
const RSA_1024_KEY: &str = include_str!("../fixtures/rsa-1024.key");

struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// The contents of a certificate file and of its key file.
#[derive(Clone)]
struct Pair {
    chain: String,
    key: String,
}

fn pair(chain: &str, key: &str) -> Pair {
    let (chain, key) = (chain.to_owned(), key.to_owned());
    Pair { chain, key }
}

impl Ca {
    fn new(name: &str, parent: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self {
            pem: certificate.unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    /// A certificate for node 1 at 127.0.0.1, without the CA's own.
    fn issue_with(&self, change: impl FnOnce(&mut CertificateParams)) -> Pair {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let uri = SanType::URI(NODE_URI.try_into().unwrap());
        params.subject_alt_names.push(uri);
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        pair(&certificate.pem(), &key.serialize_pem())
    }

    fn issue(&self) -> Pair {
        self.issue_with(|_| {})
    }

    fn with_own(&self, leaf: &Pair) -> Pair {
        pair(&format!("{}{}", leaf.chain, self.pem), &leaf.key)
    }
}

/// The directory with a node's files.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn write(&self, name: &str, pair: &Pair, ca: Option<&str>) -> TlsFiles {
        let file = |extension: &str, text: &str| {
            let path = self.0.path().join(format!("{name}.{extension}"));
            std::fs::write(&path, text).unwrap();
            path
        };
        TlsFiles {
            cert: file("pem", &pair.chain),
            key: file("key", &pair.key),
            ca: ca.map(|ca| file("ca", ca)),
        }
    }
}

fn load(clients: TlsFiles, peers: Option<TlsFiles>) -> Result<NodeTls, FileFault> {
    let settings = NodeTlsSettings {
        clients: Some(ClientPorts {
            files: clients,
            ports: vec![(Port::Client, Mode::UntilClosed)],
            hosts: vec!["127.0.0.1".to_owned()],
            principals: PrincipalRules::CommonName,
        }),
        peers: peers.map(|files| PeerPort {
            files,
            mode: Mode::UntilClosed,
            node_uri: NODE_URI.to_owned(),
        }),
    };
    NodeTls::load(&settings, &Env::real().unwrap())
}

/// Reloads the files, and returns why they were rejected.
async fn reload(tls: &NodeTls) -> Option<String> {
    let env = Env::real().unwrap();
    tls.reload(&env).await;
    let states = tls.around(&env).net.certificates();
    states.into_iter().find_map(|state| state.fault)
}

#[tokio::test]
async fn a_renewal_that_would_be_refused_is_rejected_and_warned_of_at_a_start() {
    let (root, other) = (Ca::new("root", None), Ca::new("other", None));
    let issuing = Ca::new("issuing", Some(&root));
    let good = issuing.with_own(&issuing.issue());
    let only = |usage| root.issue_with(|params| params.extended_key_usages = vec![usage]);
    let is_ca = root.issue_with(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    for (bad, words) in [
        (other.issue(), "another CA"),
        (issuing.issue(), "intermediate"),
        (only(ServerAuth), "clientAuth"),
        (only(ClientAuth), "serverAuth"),
        (is_ca, "CA:FALSE"),
        (pair(SHA_1, LEAF_KEY), "SHA-1"),
    ] {
        let machine = Machine::new();
        let files = machine.write("node", &good, Some(&root.pem));
        let tls = load(files.clone(), Some(files.clone())).unwrap();
        assert_eq!(tls.warnings(), [""; 0]);
        let before = tls.shown_to_clients();
        machine.write("node", &bad, Some(&root.pem));
        let fault = reload(&tls).await.unwrap();
        // The fixture names no node, which the peer port notices first.
        assert!(fault.contains(words) || bad.chain == SHA_1, "{fault}");
        // Clients can use a certificate that is for servers only.
        assert_eq!(tls.shown_to_clients() == before, words != "clientAuth");
        let warnings = load(files.clone(), Some(files)).unwrap().warnings();
        let count = warnings.iter().filter(|one| one.contains(words)).count();
        assert_eq!(count, 1, "{words}: {warnings:?}");
    }
}

#[tokio::test]
async fn without_a_ca_file_a_renewal_must_keep_an_intermediate_certificate() {
    let root = Ca::new("public", None);
    let (old, new) = (Ca::new("old", Some(&root)), Ca::new("new", Some(&root)));
    let machine = Machine::new();
    let files = machine.write("node", &old.with_own(&old.issue()), None);
    let tls = load(files, None).unwrap();
    assert_eq!(tls.warnings(), [""; 0]);
    let leaf = new.issue();
    machine.write("node", &leaf, None);
    assert!(reload(&tls).await.unwrap().contains("intermediate"));
    machine.write("node", &new.with_own(&leaf), None);
    assert_eq!(reload(&tls).await, None);
}

#[tokio::test]
async fn the_ca_can_be_changed_in_three_steps_but_not_dropped_first() {
    let (old, new) = (Ca::new("old", None), Ca::new("new", None));
    let (of_old, of_new) = (old.issue(), new.issue());
    let machine = Machine::new();
    let files = machine.write("node", &of_old, Some(&old.pem));
    let tls = load(files.clone(), Some(files)).unwrap();
    machine.write("node", &of_old, Some(&new.pem));
    assert!(reload(&tls).await.unwrap().contains("another CA"));
    let both = format!("{}{}", old.pem, new.pem);
    for (leaf, ca) in [(&of_old, &both), (&of_new, &both), (&of_new, &new.pem)] {
        machine.write("node", leaf, Some(ca));
        assert_eq!(reload(&tls).await, None);
    }
    let ca = machine.0.path().join("node.ca");
    let client = client_env(&Env::real().unwrap(), &ca).unwrap();
    let addr = serve(&tls, Port::Client).await;
    assert!(connect(&client, &addr).await.is_ok());
}

/// A node of a closed cluster without tls.ca.
fn closed_node(public: &Pair, peer: Option<(&Pair, &Ca)>) -> NodeTls {
    let machine = Machine::new();
    let peers = peer.map(|(pair, ca)| machine.write("peer", pair, Some(&ca.pem)));
    let tls = load(machine.write("public", public, None), peers).unwrap();
    tls.set_closed(true);
    tls
}

async fn console_reaches(from: &NodeTls, to: &NodeTls) -> Result<(), TlsError> {
    let addr = serve(to, Port::Client).await;
    let env = from.around(&Env::real().unwrap());
    connect(&env, &addr).await.map(drop)
}

#[tokio::test]
async fn the_console_verifies_nodes_by_their_peer_certificates() {
    let (public, internal) = (Ca::new("public", None), Ca::new("internal", None));
    let node = |ca: &Ca| closed_node(&public.issue(), Some((&ca.issue(), ca)));
    let (one, two) = (node(&internal), node(&internal));
    console_reaches(&one, &one).await.unwrap();
    console_reaches(&one, &two).await.unwrap();
    let foreign = node(&Ca::new("foreign", None));
    console_reaches(&one, &foreign).await.unwrap_err();

    // Other clients still get the public certificate.
    let machine = Machine::new();
    let ca = machine
        .write("client", &public.issue(), Some(&public.pem))
        .ca;
    let client = client_env(&Env::real().unwrap(), &ca.unwrap()).unwrap();
    let addr = serve(&two, Port::Client).await;
    assert!(connect(&client, &addr).await.is_ok());
}

#[tokio::test]
async fn without_any_ca_the_console_trusts_its_own_certificate_and_its_issuer() {
    let issuing = Ca::new("issuing", Some(&Ca::new("public", None)));
    let node = |leaf: Pair| closed_node(&issuing.with_own(&leaf), None);
    let one = node(issuing.issue());
    console_reaches(&one, &node(issuing.issue())).await.unwrap();
    let elsewhere = node(issuing.issue_with(|params| params.subject_alt_names.clear()));
    console_reaches(&elsewhere, &elsewhere).await.unwrap();
    let error = console_reaches(&one, &elsewhere).await.unwrap_err();
    assert!(error.to_string().contains("tls.ca"), "{error}");
    assert!(!error.may_be_plain());
    one.set_closed(false);
    let error = console_reaches(&one, &elsewhere).await.unwrap_err();
    assert!(
        error.may_be_plain(),
        "an open cluster needs no TLS: {error}"
    );
}

#[test]
fn an_unusable_file_is_named_with_the_remedy() {
    let ca = Ca::new("root", None);
    let good = ca.issue();
    let reversed = pair(&format!("{}{}", ca.pem, good.chain), &good.key);
    for (bad, words) in [
        (pair(VERSION_1, LEAF_KEY), ["node.pem", "version 3"]),
        (reversed, ["node.pem", "certificate 2"]),
        (pair(&good.chain, RSA_1024_KEY), ["node.key", "2048"]),
    ] {
        let machine = Machine::new();
        let fault = load(machine.write("node", &bad, None), None).err().unwrap();
        let text = fault.to_string();
        assert!(words.iter().all(|word| text.contains(word)), "{text}");
    }
    let marked = pair(&format!("\u{feff}{}", good.chain), &good.key);
    assert!(load(Machine::new().write("node", &marked, None), None).is_ok());
}

#[tokio::test]
async fn a_refused_certificate_of_the_other_side_is_explained() {
    let ca = Ca::new("root", None);
    let (env, machine) = (Env::real().unwrap(), Machine::new());
    let is_ca = ca.issue_with(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    let files = machine.write("node", &is_ca, Some(&is_ca.chain));
    let client = client_env(&env, files.ca.as_ref().unwrap()).unwrap();
    let addr = serve(&load(files, None).unwrap(), Port::Client).await;
    let error = connect(&client, &addr).await.err().unwrap();
    assert!(error.to_string().contains("CA:FALSE"), "{error}");

    let node = load(machine.write("node", &ca.issue(), Some(&ca.pem)), None).unwrap();
    let port = node.around(&env).net.tls(Port::Client).unwrap();
    let (near, far) = tokio::io::duplex(64 << 10);
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let connecting = async { drop(version_1_client(&ca).connect(name, near).await) };
    let (accepted, ()) = tokio::join!(port.accept(Box::new(far)), connecting);
    let error = accepted.err().unwrap();
    assert!(error.to_string().contains("X.509 version 1"), "{error}");
}

/// A client that presents a version 1 certificate, as clients built on OpenSSL do.
fn version_1_client(trusted: &Ca) -> TlsConnector {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivateKeyDer::from_pem_slice(LEAF_KEY.as_bytes()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let own = SingleCertAndKey::from(CertifiedKey::new(vec![der(VERSION_1)], key));
    let mut roots = RootCertStore::empty();
    roots.add(der(&trusted.pem)).unwrap();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(own));
    TlsConnector::from(Arc::new(config))
}

/// The role and the subject of each certificate whose expiry the node reports.
fn expiring(tls: &NodeTls) -> Vec<String> {
    let states = tls.around(&Env::real().unwrap()).net.certificates();
    let expiries = states.into_iter().flat_map(|state| state.expiries);
    expiries
        .map(|it| format!("{:?} {}", it.role, it.subject))
        .collect()
}

fn name_leaf(params: &mut CertificateParams) {
    params.distinguished_name.push(DnType::CommonName, "leaf");
}

#[tokio::test]
async fn the_expiries_of_the_chain_and_of_the_trusted_cas_follow_a_reload() {
    let root = Ca::new("root", None);
    let issuing = Ca::new("issuing", Some(&root));
    let own = issuing.with_own(&issuing.issue_with(name_leaf));
    let machine = Machine::new();
    let tls = load(machine.write("node", &own, Some(&root.pem)), None).unwrap();

    let before = [
        "Server CN=leaf",
        "Authority CN=issuing",
        "Authority CN=root",
    ];
    assert_eq!(expiring(&tls), before);

    let both = format!("{}{}", root.pem, Ca::new("next", None).pem);
    machine.write("node", &own, Some(&both));
    assert_eq!(expiring(&tls), before, "the file is not in use yet");

    assert_eq!(reload(&tls).await, None);
    assert_eq!(expiring(&tls)[3..], ["Authority CN=next"]);
}

#[tokio::test]
async fn of_a_bundle_of_public_cas_only_the_own_issuer_has_an_expiry() {
    let root = Ca::new("root", None);
    let mut bundle = root.pem.clone();
    for index in 0..16 {
        bundle += &Ca::new(&format!("public {index}"), None).pem;
    }

    let machine = Machine::new();
    let files = machine.write("node", &root.issue_with(name_leaf), Some(&bundle));
    let vfs = Env::real().unwrap().vfs;
    assert_eq!(floe_tls::ca_expiries(&*vfs, files.ca.as_ref().unwrap()), []);

    let tls = load(files, None).unwrap();
    assert_eq!(expiring(&tls), ["Server CN=leaf", "Authority CN=root"]);
}

#[tokio::test]
async fn a_client_certificate_expires_at_its_last_second_and_a_missing_file_never() {
    let root = Ca::new("root", None);
    let own = root.issue_with(|params| params.not_after = rcgen::date_time_ymd(2040, 1, 1));
    let machine = Machine::new();
    let files = machine.write("client", &own, None);
    let vfs = Env::real().unwrap().vfs;

    let expiries = floe_tls::client_expiries(&*vfs, &files.cert);
    assert_eq!(expiries.len(), 1);
    assert_eq!(expiries[0].role, CertificateRole::Client);
    assert_eq!(expiries[0].ends_at_ms, 2_208_988_800_000);

    let missing = files.cert.with_extension("missing");
    assert_eq!(floe_tls::client_expiries(&*vfs, &missing), []);
}
