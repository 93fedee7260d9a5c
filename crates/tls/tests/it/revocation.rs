//! Certificate revocation lists on new and on open connections.

use std::path::PathBuf;
use std::time::Duration;

use floe_env::{AcceptedConnection, Env, Port, RevocationHealth, Stream, TlsError, node_uri};
use floe_model::NodeId;
use floe_tls::{
    Authority, ClientPorts, FileFault, IssueError, IssuedCertificate, Mode, NodeTls,
    NodeTlsSettings, PeerPort, PrincipalRules, TlsFiles, Validity, certified_env,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const ADDR: &str = "localhost:9192";
const PATIENCE: Duration = Duration::from_secs(20);

/// A CA, the certificates of two nodes and two clients, and an empty revocation list.
struct Pki {
    dir: TempDir,
    authority: Authority,
    validity: Validity,
    env: Env,
}

impl Pki {
    fn new() -> Self {
        let env = Env::real().unwrap();
        let (now_s, days) = (env.clock.wall_ms() / 1000, 10);
        let validity = Validity { now_s, days };
        let made = Authority::make("test", validity).unwrap();
        let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
        let pki = Self {
            dir: TempDir::new().unwrap(),
            authority: Authority::read(&made.certificate, key).unwrap(),
            validity,
            env,
        };
        pki.put("ca", &made);
        let (authority, hosts) = (&pki.authority, ["localhost".to_owned()]);
        for id in [1, 2] {
            let issued = authority.sign_nodes("test", &[NodeId(id)], &hosts, validity);
            pki.put(&format!("node-{id}"), &issued.unwrap());
        }
        for name in ["ann", "bob"] {
            pki.put(name, &authority.sign_client(name, validity).unwrap());
        }
        let empty = authority.revoke(None, None, now_s).unwrap();
        std::fs::write(pki.path("ca.crl"), empty).unwrap();
        pki
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn put(&self, name: &str, issued: &IssuedCertificate) {
        let files = self.files(name);
        std::fs::write(files.cert, &issued.certificate).unwrap();
        std::fs::write(files.key, issued.key.as_bytes()).unwrap();
    }

    fn files(&self, name: &str) -> TlsFiles {
        TlsFiles {
            cert: self.path(&format!("{name}.pem")),
            key: self.path(&format!("{name}.key")),
            ca: Some(self.path("ca.pem")),
        }
    }

    fn revoke(&self, name: &str) {
        let (list, certificate) = (self.read("ca.crl"), self.read(&format!("{name}.pem")));
        let now_s = self.validity.now_s;
        let list = self
            .authority
            .revoke(Some(&list), Some(&certificate), now_s);
        std::fs::write(self.path("ca.crl"), list.unwrap()).unwrap();
    }

    fn node(&self, id: u32) -> Result<NodeTls, FileFault> {
        let files = self.files(&format!("node-{id}"));
        let settings = NodeTlsSettings {
            clients: Some(ClientPorts {
                files: files.clone(),
                ports: vec![(Port::Client, Mode::Required)],
                hosts: vec!["localhost".to_owned()],
                principals: PrincipalRules::CommonName,
            }),
            peers: Some(PeerPort {
                files,
                mode: Mode::Required,
                node_uri: node_uri("test", NodeId(id)),
            }),
        };
        NodeTls::load_with_crl(&settings, Some(&self.path("ca.crl")), &self.env)
    }

    /// Runs both sides of a handshake in memory. Returns the connecting side's stream, and the accepting side's.
    async fn handshake(
        &self,
        from: &Env,
        to: &NodeTls,
        port: Port,
    ) -> [Result<Stream, TlsError>; 2] {
        let (near, far) = tokio::io::duplex(64 << 10);
        let connecting = from.net.tls(port).unwrap();
        let accepting = to.around(&self.env).net.tls(port).unwrap();
        let (connected, accepted) = tokio::join!(
            connecting.connect(ADDR, Box::new(near)),
            accepting.accept(Box::new(far))
        );
        let accepted = accepted.map(|accepted| match accepted {
            AcceptedConnection::Ready(secured) => secured.stream,
            AcceptedConnection::Plain(_) => panic!("the client uses TLS"),
        });
        [connected.map(|secured| secured.stream), accepted]
    }

    async fn connect(&self, name: &str, to: &NodeTls) -> [Result<Stream, TlsError>; 2] {
        let from = certified_env(&self.env, &self.files(name)).unwrap();
        self.handshake(&from, to, Port::Client).await
    }
}

fn assert_revoked(outcome: Result<Stream, TlsError>) {
    let error = outcome.err().unwrap().to_string();
    assert!(error.contains("revoked"), "{error}");
}

#[tokio::test]
async fn a_revocation_ends_the_open_connections_of_that_certificate_and_refuses_new_ones() {
    let pki = Pki::new();
    let node = pki.node(1).unwrap();
    let [_ann, mut of_ann] = pki.connect("ann", &node).await.map(Result::unwrap);
    let [mut bob, mut of_bob] = pki.connect("bob", &node).await.map(Result::unwrap);
    pki.revoke("ann");
    let waiting = tokio::time::timeout(PATIENCE, of_ann.read_u8());
    let (read, ()) = tokio::join!(biased; waiting, node.reload(&pki.env));
    assert!(read.unwrap().unwrap_err().to_string().contains("revoked"));
    assert!(of_ann.write_u8(1).await.is_err());
    bob.write_u8(7).await.unwrap();
    bob.flush().await.unwrap();
    assert_eq!(of_bob.read_u8().await.unwrap(), 7);

    let [ann, of_ann] = pki.connect("ann", &node).await;
    assert_revoked(of_ann);
    // With TLS 1.3, the client receives the alert at its first read.
    let alert = ann.unwrap().read_u8().await.unwrap_err();
    assert!(alert.to_string().contains("Revoked"), "{alert}");
}

#[tokio::test]
async fn a_node_stops_talking_to_a_revoked_node_whichever_side_connected() {
    let pki = Pki::new();
    let (good, bad) = (pki.node(1).unwrap(), pki.node(2).unwrap());
    let (of_good, of_bad) = (good.around(&pki.env), bad.around(&pki.env));
    let [outgoing, _accepted] = pki.handshake(&of_good, &bad, Port::Peer).await;
    let [_connected, incoming] = pki.handshake(&of_bad, &good, Port::Peer).await;
    pki.revoke("node-2");
    good.reload(&pki.env).await;
    for stream in [outgoing, incoming] {
        assert!(stream.unwrap().write_u8(1).await.is_err());
    }
    let [outgoing, _] = pki.handshake(&of_good, &bad, Port::Peer).await;
    assert_revoked(outgoing);
    let warnings = pki.node(2).unwrap().warnings();
    assert!(warnings.iter().any(|text| text.contains("been revoked")));
}

#[tokio::test]
async fn a_damaged_or_foreign_file_prevents_a_start_and_leaves_a_running_node_its_lists() {
    let (pki, namesake) = (Pki::new(), Pki::new());
    pki.revoke("ann");
    let node = pki.node(1).unwrap();
    let net = node.around(&pki.env).net;
    let intact = pki.read("ca.crl");
    let truncated = pki.read("ca.crl")[..100].to_owned();
    for (content, cause) in [
        (String::new(), "no certificate revocation list"),
        (truncated, "no certificate revocation list"),
        (namesake.read("ca.crl"), "not signed by a known CA"),
    ] {
        std::fs::write(pki.path("ca.crl"), content).unwrap();
        let fault = pki.node(1).err().unwrap().to_string();
        assert!(fault.contains(cause), "{fault}");
        node.reload(&pki.env).await;
        let [_, of_ann] = pki.connect("ann", &node).await;
        assert_revoked(of_ann);
        assert!(net.revocation_health().has_reload_failed);
    }
    std::fs::write(pki.path("ca.crl"), intact).unwrap();
    node.reload(&pki.env).await;
    assert_eq!(net.revocation_health(), RevocationHealth::default());
}

#[tokio::test]
async fn a_revoked_intermediate_ca_is_not_bypassed_by_omitting_it_from_the_chain() {
    let pki = Pki::new();
    let root_key = KeyPair::from_pem(&pki.read("ca.key")).unwrap();
    let root = Issuer::from_ca_cert_pem(&pki.read("ca.pem"), root_key).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "team");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let team = params.signed_by(&key, &root).unwrap().pem();
    let (issuer, eve_key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
    let eve = CertificateParams::default().signed_by(&eve_key, &issuer);
    for (name, content) in [
        ("eve.pem", eve.unwrap().pem()),
        ("eve.key", eve_key.serialize_pem()),
        ("ca.pem", format!("{}{team}", pki.read("ca.pem"))),
        ("team.pem", team),
    ] {
        std::fs::write(pki.path(name), content).unwrap();
    }
    let node = pki.node(1).unwrap();
    let [_eve, mut of_eve] = pki.connect("eve", &node).await.map(Result::unwrap);
    pki.revoke("team");
    node.reload(&pki.env).await;
    assert!(of_eve.write_u8(1).await.is_err());
    let [_, of_eve] = pki.connect("eve", &node).await;
    assert_revoked(of_eve);
    let [_, of_ann] = pki.connect("ann", &node).await;
    assert!(of_ann.is_ok());
}

#[tokio::test]
async fn an_extended_list_keeps_its_entries_and_works_in_der_form() {
    let pki = Pki::new();
    pki.revoke("ann");
    pki.revoke("bob");
    let der = CertificateRevocationListDer::from_pem_slice(pki.read("ca.crl").as_bytes()).unwrap();
    std::fs::write(pki.path("ca.crl"), der).unwrap();
    let node = pki.node(1).unwrap();
    for name in ["ann", "bob"] {
        let [_, accepted] = pki.connect(name, &node).await;
        assert_revoked(accepted);
    }
}

#[tokio::test]
async fn a_byte_order_mark_hides_no_list_and_no_file_of_a_ca() {
    let pki = Pki::new();
    let marked = |name: &str| format!("\u{feff}{}\r\n\r\n", pki.read(name));
    let authority = Authority::read(&marked("ca.pem"), &marked("ca.key")).unwrap();
    let (empty, now_s) = (marked("ca.crl"), pki.validity.now_s);
    let list = authority.revoke(Some(&empty), Some(&marked("ann.pem")), now_s);
    let concatenated = format!("{empty}\u{feff}{}", list.unwrap());
    std::fs::write(pki.path("ca.crl"), concatenated).unwrap();
    let [_, accepted] = pki.connect("ann", &pki.node(1).unwrap()).await;
    assert_revoked(accepted);
}

#[test]
fn a_ca_revokes_only_its_own_certificates_and_extends_only_its_own_list() {
    let (pki, other) = (Pki::new(), Pki::new());
    let (authority, now_s) = (&pki.authority, pki.validity.now_s);
    for certificate in [
        other.read("ann.pem"),
        pki.read("ca.pem"),
        pki.read("ann.key"),
    ] {
        let refused = authority.revoke(None, Some(&certificate), now_s);
        assert!(matches!(refused, Err(IssueError::ForeignCertificate)));
    }
    let refused = authority.revoke(Some(&other.read("ca.crl")), None, now_s);
    assert!(matches!(refused, Err(IssueError::ForeignList)));
}
