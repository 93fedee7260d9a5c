//! Native clients log in, by the rules of a closed cluster and of an open one.

use std::sync::Arc;

use floe_access::{
    Access, AccessEdit, FoundRecord, Mechanism, ScramRecord, Secret, UserName, password_edits,
};
use floe_model::{ErrorCode, Level};
use floe_rpc::{
    Caller, ClientApiRequest, ClientApiResponse, ClientConnection, ClientGate, ClientLogin,
    ConnectError, Failure, FailureDetail, Levels, LoginClaim, LoginFault, PeerIdentity, Refusal,
    ServerError, connect_client, connect_client_as,
};
use futures::future::BoxFuture;

use crate::support::{Node, PATIENCE, env, guarded_node, identity};

const LOCAL: &str = "that of the machine";

/// A node's word on users, as the metadata have them.
#[derive(Clone)]
struct Gate {
    access: Arc<Access>,
    is_closed: bool,
    /// Whether the controller answers.
    knows_all: bool,
}

impl Gate {
    fn new(users: &[(&str, &str, &[Mechanism])]) -> Self {
        let mut edits = Vec::new();
        for (name, password, mechanisms) in users {
            let user = UserName::new(*name).unwrap();
            let made = password_edits(&user, &Secret::new(*password), [[1; 16], [2; 16]]);
            edits.extend(made.into_iter().filter(|edit| {
                matches!(edit, AccessEdit::SetPassword { mechanism, .. } if mechanisms.contains(mechanism))
            }));
        }
        Self {
            access: Arc::new(Access::default().edited(edits, [9; 32]).unwrap()),
            is_closed: true,
            knows_all: true,
        }
    }
}

impl ClientGate for Gate {
    fn admits_anonymous_clients(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async { self.knows_all.then_some(!self.is_closed) })
    }

    fn nonce(&self) -> String {
        "0123456789abcdef".to_owned()
    }

    fn find(&self, claim: &LoginClaim) -> (Mechanism, FoundRecord) {
        match claim {
            LoginClaim::User(name) => {
                let found = Mechanism::ALL.map(|one| (one, self.access.scram_record(name, one)));
                let [first, second] = found;
                if second.1.is_known { second } else { first }
            }
            LoginClaim::LocalAdministrator | LoginClaim::Console { .. } => {
                let mechanism = Mechanism::ScramSha256;
                let record = ScramRecord::derive(mechanism, &Secret::new(LOCAL), &[3; 16], 4096);
                let is_known = true;
                (mechanism, FoundRecord { record, is_known })
            }
        }
    }

    fn is_refusal_final<'a>(
        &'a self,
        _: &'a LoginClaim,
        _: &'a FoundRecord,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async { self.knows_all })
    }
}

fn today() -> PeerIdentity {
    let newest = Level::NEWEST;
    PeerIdentity {
        levels: Levels {
            sealed: Level::FIRST,
            newest,
        },
        ..identity(1)
    }
}

/// Answers with who asks.
async fn name_caller(
    caller: Caller,
    _: ClientApiRequest,
) -> Result<ClientApiResponse, ServerError> {
    let detail = FailureDetail::Reason(floe_rpc::Excerpt::new(format!("{caller:?}")));
    let named = Failure::new(ErrorCode::InvalidRequest, detail);
    Ok(ClientApiResponse::DescribeCluster(Err(named)))
}

async fn node(gate: Gate) -> Node {
    guarded_node(gate, today(), name_caller).await
}

fn login(user: &str, password: &str) -> ClientLogin {
    ClientLogin {
        claim: LoginClaim::User(user.to_owned()),
        password: Secret::new(password),
    }
}

async fn caller(connection: &ClientConnection) -> String {
    let named = connection
        .call(PATIENCE, |api, context| async move {
            api.describe_cluster(context).await
        })
        .await;
    named.unwrap().unwrap_err().to_string()
}

fn refusal<T>(outcome: Result<T, ConnectError>) -> Refusal {
    match outcome {
        Err(ConnectError::Refused(refusal)) => refusal,
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("let in"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_come_in_with_whichever_password_record_they_have() {
    let [first, second] = Mechanism::ALL;
    let gate = Gate::new(&[
        ("a,b=c", "=,=", &[first, second]),
        ("from kafka", "x", &[second]),
        ("älter", "y", &[first]),
    ]);
    let node = node(gate).await;
    let addr = node.addr.to_string();
    for (user, password) in [("a,b=c", "=,="), ("from kafka", "x"), ("älter", "y")] {
        let connection = connect_client_as(&env(), &addr, None, &login(user, password)).await;
        let seen = caller(&connection.unwrap()).await;
        assert!(seen.contains(&format!("User({user:?})")), "{seen}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_cluster_refuses_anonymous_clients_and_wrong_passwords_and_reveals_no_users() {
    let gate = Gate::new(&[("alice", "x", &Mechanism::ALL)]);
    let closed = node(gate.clone()).await;
    let addr = closed.addr.to_string();
    let anonymous = connect_client(&env(), &addr, None).await;
    assert_eq!(refusal(anonymous), Refusal::LoginRequired);
    for (user, password) in [("alice", "y"), ("bob", "x"), ("", "x")] {
        let refused = connect_client_as(&env(), &addr, None, &login(user, password)).await;
        assert_eq!(refusal(refused), Refusal::LoginFailed, "{user}");
    }
    let unsure = Gate {
        knows_all: false,
        ..gate.clone()
    };
    let unsure = node(unsure).await;
    let unsure_addr = unsure.addr.to_string();
    let refused = connect_client_as(&env(), &unsure_addr, None, &login("bob", "x")).await;
    assert_eq!(refusal(refused), Refusal::NotReady);
    let anonymous = connect_client(&env(), &unsure_addr, None).await;
    assert_eq!(refusal(anonymous), Refusal::NotReady);

    let open = Gate {
        is_closed: false,
        ..gate
    };
    let open = node(open).await;
    let anonymous = connect_client(&env(), &open.addr.to_string(), None).await;
    assert!(caller(&anonymous.unwrap()).await.contains("Anonymous"));
    for node in [closed, unsure, open] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_owner_of_the_machine_comes_in_and_no_user_passes_for_him() {
    let node = node(Gate::new(&[("local", "x", &Mechanism::ALL)])).await;
    let addr = node.addr.to_string();
    let owner = |password| ClientLogin {
        claim: LoginClaim::LocalAdministrator,
        password: Secret::new(password),
    };
    let connection = connect_client_as(&env(), &addr, None, &owner(LOCAL)).await;
    assert!(
        caller(&connection.unwrap())
            .await
            .contains("LocalAdministrator")
    );
    let refused = connect_client_as(&env(), &addr, None, &owner("x")).await;
    assert_eq!(refusal(refused), Refusal::LoginFailed);
    let refused = connect_client_as(&env(), &addr, None, &login("local", LOCAL)).await;
    assert_eq!(refusal(refused), Refusal::LoginFailed);
    node.stop().await;
}

/// Neither build 1, which knows no fields beside a hello, nor one that skips those of logins.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_knows_no_users_is_not_taken_for_one_that_let_the_client_in() {
    let refuse = |_, _| async { Err(ServerError::new(std::io::ErrorKind::Other, "asked".into())) };
    let first = crate::support::node_of(identity(1), refuse).await;
    let addr = first.addr.to_string();
    let outcome = connect_client_as(&env(), &addr, None, &login("alice", "x")).await;
    let older = |outcome| matches!(outcome, Err(ConnectError::Login(LoginFault::OlderBuild)));
    assert!(older(outcome.map(|_| ())));
    first.stop().await;
    let second = crate::support::node_of(today(), refuse).await;
    let addr = second.addr.to_string();
    let outcome = connect_client_as(&env(), &addr, None, &login("alice", "x")).await;
    assert!(older(outcome.map(|_| ())));
    second.stop().await;
}
