//! Nodes that know each other by their certificates.

use std::path::{Path, PathBuf};

use floe_env::{Env, Port, node_uri};
use floe_model::NodeId;
use floe_rpc::{LinkLimits, LinkState, PeerIdentity};
pub(crate) use floe_tls::Mode;
use floe_tls::{
    ClientPorts, IssuedCertificate, NodeTls, NodeTlsSettings, PeerPort, PrincipalRules, TlsFiles,
    Validity,
};
use tempfile::TempDir;

use crate::links::{answer, append, is_up, link_in, state};
use crate::support::{PATIENCE, env, identity, peer_node_in};

/// An authority, and the machines of those whom it signed.
pub(crate) struct Authority {
    dir: TempDir,
    signs: floe_tls::Authority,
}

fn validity(begins_days_ago: i64) -> Validity {
    let now_s = env().clock.wall_ms() / 1000 - begins_days_ago * 86_400;
    Validity { now_s, days: 10 }
}

impl Authority {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let made = floe_tls::Authority::make("test", validity(0)).unwrap();
        let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
        let signs = floe_tls::Authority::read(&made.certificate, key).unwrap();
        std::fs::write(dir.path().join("ca.pem"), &made.certificate).unwrap();
        Self { dir, signs }
    }

    fn ca(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    fn files(&self, name: &str, issued: &IssuedCertificate) -> TlsFiles {
        let path = |end: &str| self.dir.path().join(format!("{name}.{end}"));
        std::fs::write(path("pem"), &issued.certificate).unwrap();
        std::fs::write(path("key"), issued.key.as_bytes()).unwrap();
        TlsFiles {
            cert: path("pem"),
            key: path("key"),
            ca: Some(self.ca()),
        }
    }

    /// The machine of a node, with a certificate for itself.
    pub(crate) fn node(&self, node: u32, mode: Mode) -> Env {
        let issued = self.signed_for(node, 0);
        machine(node, self.files(&format!("node-{node}"), &issued), mode)
    }

    fn signed_for(&self, node: u32, begins_days_ago: i64) -> IssuedCertificate {
        let hosts = ["pipe".to_owned()];
        let signed =
            self.signs
                .sign_nodes("test", &[NodeId(node)], &hosts, validity(begins_days_ago));
        signed.unwrap()
    }

    /// That of a native client.
    pub(crate) fn client(&self) -> Env {
        floe_tls::client_env(&env(), Path::new(&self.ca())).unwrap()
    }
}

fn machine(node: u32, files: TlsFiles, mode: Mode) -> Env {
    ports(node, files, mode).around(&env())
}

fn ports(node: u32, files: TlsFiles, mode: Mode) -> NodeTls {
    let settings = NodeTlsSettings {
        clients: Some(ClientPorts {
            files: files.clone(),
            ports: vec![(Port::Client, mode)],
            hosts: Vec::new(),
            principals: PrincipalRules::CommonName,
        }),
        peers: Some(PeerPort {
            files,
            mode,
            node_uri: node_uri("test", NodeId(node)),
        }),
    };
    NodeTls::load(&settings, &env()).unwrap()
}

/// How the link of node 1 on the machine `ours` to the node `theirs` goes.
async fn met(ours: &Env, theirs: &Env, wanted: PeerIdentity) -> LinkState {
    let node = peer_node_in(theirs, "127.0.0.1:0", wanted, answer).await;
    let link = link_in(ours, &node.addr.to_string(), 2, LinkLimits::default());
    let settled = |state: &LinkState| match state {
        LinkState::Up { .. } => true,
        LinkState::Down { refusal, .. } => refusal.is_some(),
    };
    let state = state(&link, settled).await;
    link.shutdown().await;
    node.stop().await;
    state
}

#[track_caller]
fn refused(state: &LinkState, words: &[&str]) {
    let LinkState::Down {
        refusal: Some(refusal),
        ..
    } = state
    else {
        panic!("{state:?}");
    };
    let said = refusal.to_string();
    assert!(words.iter().all(|word| said.contains(word)), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_meet_over_tls_and_those_without_where_it_is_optional() {
    let authority = Authority::new();
    let (one, two) = (
        authority.node(1, Mode::Required),
        authority.node(2, Mode::Required),
    );
    assert!(is_up(&met(&one, &two, identity(2)).await));
    let one = authority.node(1, Mode::Optional);
    assert!(is_up(&met(&one, &two, identity(2)).await));
    assert!(is_up(&met(&one, &env(), identity(2)).await));
    refused(&met(&env(), &two, identity(2)).await, &["requires TLS"]);
    let two = authority.node(2, Mode::Optional);
    assert!(is_up(&met(&env(), &two, identity(2)).await));
    let one = authority.node(1, Mode::Required);
    assert!(!is_up(&met_or_silent(&one, &env()).await));
}

/// One that requires TLS may be hung up on by one that knows none, and then hears no reason.
async fn met_or_silent(ours: &Env, theirs: &Env) -> LinkState {
    let node = peer_node_in(theirs, "127.0.0.1:0", identity(2), answer).await;
    let link = link_in(ours, &node.addr.to_string(), 2, LinkLimits::default());
    // Several attempts.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    let state = link.state().borrow().clone();
    link.shutdown().await;
    node.stop().await;
    state
}

/// A certificate is good for the nodes that it names, and for nobody else, whoever signed it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_of_another_node_or_of_a_client_is_refused_on_both_ends() {
    let authority = Authority::new();
    let two = authority.node(2, Mode::Required);
    // Node 2's certificate, in the hands of one that says it is node 1.
    let issued = authority.signed_for(2, 0);
    let files = authority.files("stolen", &issued);
    // Its own configuration believes that it is node 2.
    let thief = machine(2, files, Mode::Required);
    let state = met(&thief, &two, identity(2)).await;
    refused(&state, &["floe://test/node/2", "floe://test/node/1"]);

    let one = authority.node(1, Mode::Required);
    let impostor = authority.node(3, Mode::Required);
    let state = met(&one, &impostor, identity(2)).await;
    refused(&state, &["floe://test/node/3", "floe://test/node/2"]);

    let alice = authority.signs.sign_client("alice", validity(0)).unwrap();
    let files = authority.files("alice", &alice);
    let settings = NodeTlsSettings {
        clients: None,
        peers: Some(PeerPort {
            files,
            mode: Mode::Required,
            node_uri: node_uri("test", NodeId(1)),
        }),
    };
    let refusal = NodeTls::load(&settings, &env()).err().unwrap().to_string();
    assert!(refusal.contains("does not name this node"), "{refusal}");
}

/// Never without TLS because of a certificate: somebody in between could bring that about.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_and_outdated_certificates_are_refused_and_not_gone_around() {
    let (authority, other_ca) = (Authority::new(), Authority::new());
    let one = authority.node(1, Mode::Optional);
    let foreign = other_ca.node(2, Mode::Optional);
    refused(
        &met(&one, &foreign, identity(2)).await,
        &["not signed by a trusted certificate authority"],
    );
    let old = authority.files("old", &authority.signed_for(2, 20));
    let required = machine(2, old.clone(), Mode::Required);
    refused(&met(&one, &required, identity(2)).await, &["expired on"]);
    // Where it may, a node with such a certificate goes on without.
    let optional = machine(2, old, Mode::Optional);
    assert!(!optional.net.tls(Port::Peer).unwrap().is_offered());
    assert!(is_up(&met(&one, &optional, identity(2)).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_passed_for_a_node_without_a_certificate_is_cut_off_by_the_closing() {
    let authority = Authority::new();
    let files = authority.files("two", &authority.signed_for(2, 0));
    let tls = ports(2, files, Mode::UntilClosed);
    let node = peer_node_in(&tls.around(&env()), "127.0.0.1:0", identity(2), answer).await;
    let link = |from: Env| link_in(&from, &node.addr.to_string(), 2, LinkLimits::default());
    let (unproven, proven) = (link(env()), link(authority.node(1, Mode::UntilClosed)));
    unproven.append(append(5, 0)).await.unwrap();
    proven.append(append(5, 0)).await.unwrap();
    tls.set_closed(true);
    unproven.append(append(5, 1)).await.unwrap_err();
    proven.append(append(5, 1)).await.unwrap();
    unproven.shutdown().await;
    proven.shutdown().await;
    node.stop().await;
}

/// The receiver knows no TLS and never hangs up, so only the sender can keep the append off the network.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_nothing_unencrypted_after_the_closing() {
    let authority = Authority::new();
    // With a valid certificate the node falls back to plaintext; with an expired one it does not try TLS.
    for days_ago in [0, 20] {
        let files = authority.files("one", &authority.signed_for(1, days_ago));
        let tls = ports(1, files, Mode::UntilClosed);
        let node = peer_node_in(&env(), "127.0.0.1:0", identity(2), answer).await;
        let addr = node.addr.to_string();
        let link = link_in(&tls.around(&env()), &addr, 2, LinkLimits::default());
        link.append(append(5, 0)).await.unwrap();
        tls.set_closed(true);
        link.append(append(5, 1)).await.unwrap_err();
        link.shutdown().await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_connection_from_before_a_valid_certificate_ends_at_the_renewal_or_the_closing() {
    let authority = Authority::new();
    for is_renewed in [true, false] {
        let files = authority.files("two", &authority.signed_for(7, 0));
        let tls = ports(2, files, Mode::UntilClosed);
        let mut node = peer_node_in(&tls.around(&env()), "127.0.0.1:0", identity(2), answer).await;
        let link = link_in(&env(), &node.addr.to_string(), 2, LinkLimits::default());
        state(&link, is_up).await;
        if is_renewed {
            authority.files("two", &authority.signed_for(2, 0));
            tls.reload(&env()).await;
        } else {
            tls.set_closed(true);
        }
        let ended = tokio::time::timeout(PATIENCE, node.ended.recv()).await;
        let error = ended.unwrap().unwrap().unwrap_err();
        assert!(format!("{error:?}").contains("switch to TLS"), "{error:?}");
        link.shutdown().await;
        node.stop().await;
    }
}
