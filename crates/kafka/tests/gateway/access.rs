//! Users of a node, and how a client logs in.

use floe_access::{
    AccessEdit, Grant, Mechanism, NamePattern, Operation, Permission, Principal, Resource,
    ResourceKind, Rule, ScramClient, ScramRecord, Secret, UserName,
};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use crate::server::{Client, Server};

/// A user who may do everything in every test.
pub(crate) const ADMIN: &str = "admin";

pub(crate) fn user(name: &str) -> UserName {
    UserName::new(name).unwrap()
}

/// Gives a user a password, for both mechanisms.
pub(crate) fn password(name: &str, password: &str) -> Vec<AccessEdit> {
    let record = |mechanism| {
        let secret = Secret::new(password);
        ScramRecord::derive(mechanism, &secret, name.as_bytes(), 4096)
    };
    let edits = Mechanism::ALL.map(|mechanism| AccessEdit::SetPassword {
        user: user(name),
        mechanism,
        record: record(mechanism),
    });
    edits.into()
}

/// Lets a user do something with one resource, or with all of a kind.
pub(crate) fn allow(name: &str, operation: Operation, resource: Resource<'_>) -> AccessEdit {
    let pattern = match resource.name() {
        "*" => NamePattern::Any,
        name => NamePattern::Exactly(name.to_owned()),
    };
    AccessEdit::AddRule(Rule {
        kind: resource.kind(),
        name: pattern,
        user: Some(user(name)),
        grant: Grant {
            permission: Permission::Allow,
            operation: Some(operation),
            address: None,
        },
    })
}

impl Server {
    /// Changes users and rules as whoever owns the machine.
    pub(crate) async fn alter(&self, edits: Vec<AccessEdit>) {
        let administrator = Principal {
            is_local_administrator: true,
            ..Principal::anonymous([127, 0, 0, 1].into())
        };
        let altered = self.broker().alter_access(&administrator, edits).await;
        altered.unwrap();
    }

    /// A superuser, and these users, whose passwords are their names.
    pub(crate) async fn prepare(&self, users: &[&str]) {
        let mut edits = password(ADMIN, ADMIN);
        edits.push(AccessEdit::SetSuperuser {
            user: user(ADMIN),
            is_superuser: true,
        });
        edits.extend(users.iter().flat_map(|name| password(name, name)));
        self.alter(edits).await;
    }

    /// The same, and nothing without a login.
    pub(crate) async fn close(&self, users: &[&str]) {
        self.prepare(users).await;
        self.alter(vec![AccessEdit::SetClosed { is_closed: true }])
            .await;
    }

    /// A connection of a user whose password is the name.
    pub(crate) async fn connect_as(&self, name: &str) -> Client {
        let mut client = self.connect().await;
        let refused = client.log_in(Mechanism::ScramSha256, name, name).await;
        assert_eq!(refused, None, "{name}");
        client
    }
}

impl Client {
    pub(crate) async fn shake(&mut self, version: i16, mechanism: &str) -> KafkaError {
        let mechanism = mechanism.to_owned();
        let request = SaslHandshakeRequest { mechanism };
        self.call(version, &request).await.error_code
    }

    pub(crate) async fn tell(
        &mut self,
        version: i16,
        message: Vec<u8>,
    ) -> SaslAuthenticateResponse {
        let auth_bytes = message.into();
        self.call(version, &SaslAuthenticateRequest { auth_bytes })
            .await
    }

    /// Logs in; answers why not.
    pub(crate) async fn log_in(
        &mut self,
        mechanism: Mechanism,
        user: &str,
        password: &str,
    ) -> Option<(KafkaError, String)> {
        assert_eq!(self.shake(1, mechanism.name()).await, KafkaError::NONE);
        let scram = ScramClient::new(user, "clients0nonce");
        let told = self.tell(2, scram.first()).await;
        assert_eq!(told.error_code, KafkaError::NONE);
        let password = Secret::new(password);
        let answered = scram.answer(mechanism, &told.auth_bytes.0, &password);
        let (proof, confirmation) = answered.unwrap();
        let told = self.tell(2, proof).await;
        if told.error_code != KafkaError::NONE {
            return Some((told.error_code, told.error_message.unwrap()));
        }
        confirmation.finish(&told.auth_bytes.0).unwrap();
        None
    }
}

/// Every resource of a kind.
pub(crate) fn every(kind: ResourceKind) -> Resource<'static> {
    match kind {
        ResourceKind::Topic => Resource::Topic("*"),
        ResourceKind::Group => Resource::Group("*"),
        ResourceKind::Cluster => Resource::Cluster,
        ResourceKind::TransactionalId => Resource::TransactionalId("*"),
    }
}
