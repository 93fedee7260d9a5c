//! Checks the ACLs for native clients, with the same results as for Kafka clients.
//!
//! Invariants:
//! - A request handler gets the [`Broker`] only from a method of [`ClientService`] that names the required
//!   permission, so every new request needs a decision about its authorization.
//! - ACLs are checked before anything is looked up or validated.
//! - A client cannot learn whether a topic exists unless it may describe that topic.

mod visibility;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{Credential, Operation, Phase, Principal, RequiredPermission, Resource};
use floe_env::Tls;
use floe_model::schema::RegistryError;
use floe_model::{TopicId, TopicName};
use floe_rpc::{
    Caller, Failure, FetchPartReply, PartitionKey, ReadGate, SchemaReply, SchemaRequest,
    TopicsRequest,
};
use tokio_util::sync::CancellationToken;

use crate::broker::Broker;
use crate::broker::admin::Admin;
use crate::error::{Error, RetryCause};
use crate::features::fetch::{ConnectionSessions, FetchPart};
use crate::features::schemas::RegistryFailure;
use crate::features::security::authorization::{Authorization, Denial};
use crate::features::security::sessions::{OpenSession, SESSION_ENDED};
use crate::metadata::METADATA_TIMEOUT;
use crate::native::frame_limit::FrameLimit;
use crate::native::service::QueueSession;
use crate::partition::ProducerAccount;

/// Handles the requests of one connection of Floe's own (native) protocol, on behalf of the principal that the client
/// authenticated as.
#[derive(Clone)]
pub(crate) struct ClientService {
    broker: Broker,
    principal: Principal,
    /// The name that the application has given itself in the handshake.
    pub(super) client_id: Option<Arc<str>>,
    /// Whether the user must still exist in the metadata. A user identified by a certificate need not.
    must_exist: bool,
    /// Whether the client presented the certificate of a seed node.
    pub(super) is_seed: bool,
    /// When the client must authenticate again, if sessions have a limited lifetime.
    ends_at: Option<Duration>,
    pub(crate) producer: Arc<ProducerAccount>,
    pub(crate) read_gate: ReadGate,
    pub(super) frame_limit: FrameLimit,
    pub(super) fetch_sessions: Arc<ConnectionSessions<FetchPart>>,
    pub(super) queue_session: QueueSession,
    session: Option<Arc<OpenSession>>,
    /// The TLS settings of the listener, if the listener offers TLS but the user authenticated without it.
    unused_tls: Option<Arc<dyn Tls>>,
}

impl ClientService {
    pub(crate) fn new(broker: Broker, caller: Caller, address: IpAddr) -> Self {
        let must_exist = matches!(caller, Caller::User(_));
        let principal = match caller {
            Caller::Anonymous => Principal::anonymous(address),
            Caller::User(user) | Caller::Certified(user) => Principal::user(user, address),
            Caller::Token(token) => Principal::with_token(token, address),
            Caller::LocalAdministrator => Principal {
                is_local_administrator: true,
                ..Principal::anonymous(address)
            },
        };
        let lifetime = broker.session_lifetime_of(&principal);
        let ends_at = lifetime
            .filter(|_| must_exist || principal.token.is_some())
            .map(|lifetime| broker.core().env.clock.now() + lifetime);
        Self {
            broker,
            principal,
            client_id: None,
            must_exist,
            is_seed: false,
            ends_at,
            producer: Arc::default(),
            read_gate: ReadGate::default(),
            frame_limit: FrameLimit::default(),
            fetch_sessions: Arc::default(),
            queue_session: QueueSession::default(),
            session: None,
            unused_tls: None,
        }
    }

    pub(crate) fn with_client_id(mut self, client_id: Option<&str>) -> Self {
        self.client_id = client_id.map(Arc::from);
        self
    }

    pub(crate) fn with_read_gate(self, read_gate: ReadGate) -> Self {
        Self { read_gate, ..self }
    }

    /// Binds the connection of a user to a session. `ended` is cancelled when that user is deleted, or when the
    /// user's token expires.
    pub(crate) fn in_session(
        mut self,
        credential: Option<Credential>,
        unused_tls: Option<Arc<dyn Tls>>,
        ended: CancellationToken,
    ) -> Self {
        if self.principal.user.is_none() {
            return self;
        }
        if let Some(tls) = &unused_tls {
            self.broker.note_plaintext_login(&self.principal, &**tls);
        }
        let session = self
            .broker
            .open_session(self.principal, credential, None, ended);
        self.principal = session.principal().clone();
        self.session = Some(Arc::new(session));
        Self { unused_tls, ..self }
    }

    /// Makes changes on behalf of this client. `authorized` is the result of the ACL check for the change.
    pub(super) fn admin<'a>(&'a self, authorized: &'a Broker) -> Admin<'a> {
        Admin::new(authorized, &self.principal)
    }

    /// Passes a request to the schema registry, which checks the ACLs itself.
    pub(super) async fn ask_registry(
        &self,
        request: SchemaRequest,
    ) -> Result<Result<SchemaReply, RegistryError>, Error> {
        match self.broker.schema_registry(&self.principal, request).await {
            Ok(reply) => Ok(Ok(reply)),
            Err(RegistryFailure::Refused(refusal)) => Ok(Err(refusal)),
            Err(RegistryFailure::Node(error)) => Err(error),
        }
    }

    /// Runs a fetch that may wait for new records. If the client loses the permission to read a topic during the wait,
    /// the records of that topic are withheld.
    pub(crate) async fn while_readable(
        &self,
        keys: Vec<PartitionKey>,
        fetch: impl Future<Output = Result<Vec<FetchPartReply>, Failure>>,
        refuse: impl Fn(PartitionKey, Failure) -> FetchPartReply,
    ) -> Result<Vec<FetchPartReply>, Failure> {
        let version = self.broker.access().version();
        let replies = match &self.session {
            Some(session) => session.ended().run_until_cancelled(fetch).await,
            None => Some(fetch.await),
        };
        if replies.is_none() && self.principal.token.is_some() {
            // The token has expired, and the listener is about to close the connection. The client then connects with a
            // new token and repeats the fetch, which it would not do after a denial.
            return std::future::pending().await;
        }
        let Some(replies) = replies.filter(|_| !self.principal.has_session_ended()) else {
            let ended = |key| refuse(key, Error::Denied(SESSION_ENDED.to_owned()).into());
            return Ok(keys.into_iter().map(ended).collect());
        };
        let mut replies = replies?;
        if self.broker.access().version() != version && self.broker.seems_closed() {
            let served = replies.iter().filter(|reply| reply.outcome.is_ok());
            let ids = served.map(|reply| reply.key.topic_id).collect();
            let refused = self.refused_topics(Operation::Read, ids).await;
            for reply in &mut replies {
                if let Some(failure) = refused.get(&reply.key.topic_id) {
                    *reply = refuse(reply.key, failure.clone().into());
                }
            }
        }
        Ok(replies)
    }

    /// Fails if the client's session has ended, for example because its user was deleted.
    pub(crate) fn check_session(&self) -> Result<(), Error> {
        match self.principal.has_session_ended() {
            true => Err(Error::Denied(SESSION_ENDED.to_owned())),
            false => Ok(()),
        }
    }

    /// The client's address, in the form in which Kafka shows the host of a member.
    pub(super) fn host(&self) -> String {
        format!("/{}", self.principal.address)
    }

    /// The user name that quotas are charged to.
    pub(crate) fn user_name(&self) -> &str {
        self.principal.name()
    }

    /// Returns the broker without an ACL check, for requests that every client with an accepted connection may make.
    pub(crate) fn for_all(&self) -> &Broker {
        &self.broker
    }

    /// Returns the broker if the client may perform `operation` on `resource`.
    pub(crate) async fn with(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<&Broker, Error> {
        self.with_one(&[RequiredPermission::On(operation, resource)])
            .await
    }

    /// Returns the broker if the client has at least one of these permissions.
    pub(crate) async fn with_one(
        &self,
        needs: &[RequiredPermission<'_>],
    ) -> Result<&Broker, Error> {
        if !self.is_free() {
            self.broker.authorize_one(&self.principal, needs).await?;
        }
        Ok(&self.broker)
    }

    /// Returns the broker if the client has all of these permissions.
    pub(crate) async fn with_all(
        &self,
        needs: &[RequiredPermission<'_>],
    ) -> Result<&Broker, Error> {
        if !self.is_free() {
            for need in needs {
                let need = std::slice::from_ref(need);
                self.broker.authorize_one(&self.principal, need).await?;
            }
        }
        Ok(&self.broker)
    }

    /// Returns the broker for an `action` that only superusers may take once ACLs are enforced.
    pub(crate) fn as_superuser(&self, action: &'static str) -> Result<&Broker, Error> {
        let phase = self.broker.access_phase();
        // After a restart, the local metadata may still have a superuser who was deleted.
        // An anonymous client may still be allowed.
        let may_be_allowed = || self.principal.user.is_some() || !self.broker.seems_closed();
        if phase.is_none() && !self.principal.is_local_administrator && may_be_allowed() {
            return Err(Error::NotController(None));
        }
        let is_closed = !matches!(phase, Some(Phase::Open | Phase::Prepared));
        if is_closed && !self.broker.access().is_superuser(&self.principal) {
            let reason = format!("{} is not a superuser", self.principal);
            let broker = &self.broker;
            broker.audit_denial(&self.principal, action, "the cluster", &reason);
            return Err(Error::Denied(reason));
        }
        Ok(&self.broker)
    }

    /// Returns the broker and the client's principal without an ACL check, for requests that change users and ACLs. The
    /// broker itself authorizes each change in such a request.
    pub(crate) fn for_edits(&self) -> (&Broker, &Principal) {
        (&self.broker, &self.principal)
    }

    /// Whether the client may stay connected. Since it connected, the cluster may have begun to require
    /// authentication or TLS, its user may have been deleted, or its session may have expired.
    pub(crate) fn is_admitted(&self) -> bool {
        let core = self.broker.core();
        if self.ends_at.is_some_and(|end| core.env.clock.now() >= end)
            || self.principal.has_session_ended()
            || self
                .unused_tls
                .as_ref()
                .is_some_and(|tls| tls.is_required())
        {
            return false;
        }
        match &self.principal.user {
            _ if self.principal.is_local_administrator => true,
            Some(user) if self.must_exist => core.metadata.state().access().user(user).is_some(),
            Some(_) => true,
            None => self.broker.access_phase() != Some(Phase::Closed),
        }
    }

    /// See [`Broker::for_client`].
    pub(crate) fn for_client<F: Future>(
        &self,
        serving: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        self.broker.for_client(serving)
    }

    /// Whether ACLs are known not to restrict the client. This only informs the client, and authorizes nothing.
    pub(super) fn bypasses_acls(&self) -> bool {
        match self.broker.access_phase() {
            Some(Phase::Open | Phase::Prepared) => true,
            Some(Phase::Closed) => self.broker.access().is_superuser(&self.principal),
            None => false,
        }
    }

    /// Whether the cluster has no access control at all, so that every request is allowed.
    pub(super) fn is_free(&self) -> bool {
        self.broker.access_phase() == Some(Phase::Open)
    }

    /// Returns the broker if the client may perform `operation` on all of these topics.
    pub(crate) async fn with_topics(
        &self,
        operation: Operation,
        ids: impl IntoIterator<Item = TopicId>,
    ) -> Result<&Broker, Error> {
        if !self.is_free() {
            let ids = ids.into_iter().collect();
            let refused = self.refused_topics(operation, ids).await;
            if let Some(failure) = refused.into_values().next() {
                return Err(failure);
            }
        }
        Ok(&self.broker)
    }

    /// Returns the broker if the client may delete this topic.
    pub(crate) async fn for_topic_deletion(&self, id: TopicId) -> Result<&Broker, Error> {
        if self.is_free() {
            return Ok(&self.broker);
        }
        let name = self.broker.known_topic_name(&id).await?;
        self.with_one(&[RequiredPermission::DeleteTopic(name.as_str())])
            .await
    }

    /// Returns the broker if the client may describe the named topics, and may create those that the request
    /// would create automatically.
    pub(crate) async fn with_named_topics(
        &self,
        request: &TopicsRequest,
    ) -> Result<&Broker, Error> {
        let names = request.names.as_deref().unwrap_or_default();
        if self.is_free() || names.is_empty() {
            return Ok(&self.broker);
        }
        let needs: Vec<_> = names
            .iter()
            .map(|name| RequiredPermission::On(Operation::Describe, Resource::Topic(name.as_str())))
            .collect();
        self.with_all(&needs).await?;
        if request.auto_create && self.broker.core().config.auto_create_topics == Some(true) {
            let only_look = TopicsRequest {
                auto_create: false,
                ..request.clone()
            };
            let there = self.broker.topics(only_look).await?.topics;
            let there: BTreeSet<TopicName> = there.into_iter().map(|topic| topic.name).collect();
            for name in names.iter().filter(|name| !there.contains(*name)) {
                self.with_one(&to_create(name)).await?;
            }
        }
        Ok(&self.broker)
    }

    /// Serves a request that has several parts, each for one topic. Parts whose topic the client is authorized for are
    /// served normally. For every other part, `refuse` builds the reply. The replies are in the order of the parts.
    pub(crate) async fn by_part<P, R, F>(
        &self,
        operation: Operation,
        parts: Vec<P>,
        key: impl Fn(&P) -> PartitionKey,
        serve: impl FnOnce(&Broker, Vec<P>) -> F,
        refuse: impl Fn(PartitionKey, Failure) -> R,
    ) -> Result<Vec<R>, Failure>
    where
        F: Future<Output = Result<Vec<R>, Failure>>,
    {
        if self.is_free() {
            return serve(&self.broker, parts).await;
        }
        let ids = parts.iter().map(|part| key(part).topic_id).collect();
        let refused_topics = self.refused_topics(operation, ids).await;
        let (mut allowed, mut refused) = (Vec::with_capacity(parts.len()), Vec::new());
        for (place, part) in parts.into_iter().enumerate() {
            let key = key(&part);
            match refused_topics.get(&key.topic_id) {
                Some(failure) => refused.push((place, refuse(key, failure.clone().into()))),
                None => allowed.push(part),
            }
        }
        let mut replies = match allowed.is_empty() {
            true => Vec::new(),
            false => serve(&self.broker, allowed).await?,
        };
        for (place, reply) in refused {
            replies.insert(place.min(replies.len()), reply);
        }
        Ok(replies)
    }

    /// The topics on which the client may not perform `operation`, each with its error.
    pub(super) async fn refused_topics(
        &self,
        operation: Operation,
        ids: BTreeSet<TopicId>,
    ) -> BTreeMap<TopicId, Error> {
        let core = self.broker.core();
        let (mut state, mut unknown) = (core.metadata.state(), Error::UnknownTopicOrPartition);
        if ids.iter().any(|id| state.topic(id).is_none()) {
            match core.confirmer.confirm(METADATA_TIMEOUT / 4).await {
                Ok(newest) => state = newest,
                // Another node may know the topic.
                Err(_) => unknown = Error::Retry(RetryCause::MetadataUnconfirmed),
            }
        }
        let (mut known, mut refused) = (Vec::new(), BTreeMap::new());
        for id in ids {
            match state.topic(&id) {
                Some(topic) => known.push((id, &topic.name)),
                None => drop(refused.insert(id, unknown.clone())),
            }
        }
        let needs: Vec<_> = known
            .iter()
            .map(|(_, name)| RequiredPermission::On(operation, Resource::Topic(name.as_str())))
            .collect();
        if let Authorization::Some {
            are_met,
            is_certain,
        } = self.broker.authorize_each(&self.principal, &needs).await
        {
            let judged = known.into_iter().zip(are_met);
            let denied = judged.filter(|&(_, is_met)| !is_met);
            refused.extend(
                denied.map(|((id, name), _)| (id, self.denied(operation, name, is_certain))),
            );
        }
        refused
    }

    fn denied(&self, operation: Operation, topic: &TopicName, is_certain: bool) -> Error {
        Denial {
            principal: self.principal.to_string(),
            operation,
            resource: Resource::Topic(topic.as_str()).to_string(),
            is_certain,
        }
        .into()
    }
}

/// The permissions that allow creating a topic. One of them is enough.
pub(crate) fn to_create(name: &TopicName) -> [RequiredPermission<'_>; 2] {
    [
        RequiredPermission::On(Operation::Create, Resource::Topic(name.as_str())),
        RequiredPermission::On(Operation::Create, Resource::Cluster),
    ]
}

/// The operation to authorize: `Describe` for a dry run, and `Alter` for the change itself.
pub(crate) fn to_change_unless(is_question: bool) -> Operation {
    match is_question {
        true => Operation::Describe,
        false => Operation::Alter,
    }
}
