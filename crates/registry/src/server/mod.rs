//! The listener of the REST API: authentication, the form of responses and errors, and their memory.
//!
//! Invariants:
//! - Every error, also one for an unknown route or a refused request, is JSON with `error_code` and `message`.
//! - The responses that wait for slow clients have a total size limit.

mod lists;
mod routes;
mod settings;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use floe_access::Protocol;
use floe_broker::Broker;
use floe_broker::api::{Error, RegistryFailure};
use floe_env::{Env, Listener, TlsError};
use floe_http_auth::Authenticator;
use floe_web::{Answer, Assets, Document, Guards, Handler, Request, Server, StatusCode};
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::lists::ListWriter;
use self::routes::Call;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// A response of at most this size is bounded by the number of connections alone.
const SMALL_RESPONSE_BYTES: usize = 32 << 10;
/// The memory for all larger responses.
const RESPONSES_BYTES_MAX: u32 = 32 << 20;

/// A running listener of the schema registry.
#[derive(Debug)]
pub struct RegistryServer(Server);

impl RegistryServer {
    /// Serves the registry of `broker` on a bound listener. `hosts` are the allowed host names besides private ones.
    #[must_use]
    pub fn start(
        listener: Box<dyn Listener>,
        broker: Broker,
        hosts: Vec<String>,
        env: &Env,
    ) -> Self {
        let guards = Guards {
            hosts,
            hosts_advice: "use the node's IP address, or add the host name to its http.hosts setting",
            takes_any_host: |_| false,
        };
        let descriptors = broker.config().client_descriptors.clone();
        let site = Site {
            authenticator: Authenticator::new(broker.clone(), env),
            broker,
            lists: ListWriter::new(env),
            response_bytes: Arc::new(Semaphore::new(RESPONSES_BYTES_MAX as usize)),
        };
        Self(Server::start_sharing(
            listener,
            Box::new(site),
            Assets::new(&[]),
            guards,
            descriptors,
            env,
        ))
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Closes the listener and every connection.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

/// An error response.
#[derive(Debug)]
struct Refusal {
    code: u16,
    message: String,
}

impl Refusal {
    fn new(code: u16, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

impl<E: Into<RegistryFailure>> From<E> for Refusal {
    fn from(failure: E) -> Self {
        match failure.into() {
            RegistryFailure::Refused(error) => Self::new(error.kind as u16, error.message),
            RegistryFailure::Node(Error::Denied(why)) => Self::new(403, why),
            RegistryFailure::Node(Error::NotController(_)) => Self::new(
                50004,
                "this node cannot reach the cluster's controller; try again, or use another node",
            ),
            RegistryFailure::Node(error) => {
                Self::new(50002, format!("{error}; a change may still take effect"))
            }
        }
    }
}

impl From<Refusal> for Document {
    fn from(Refusal { code, message }: Refusal) -> Self {
        let status = StatusCode::from_u16(if code < 1000 { code } else { code / 100 });
        let body = json!({ "error_code": code, "message": message }).to_string();
        Self::new(
            status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            MEDIA_TYPE,
            body,
        )
    }
}

/// A response that counts against the memory limit until it is sent.
struct CountedBody {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

struct Site {
    broker: Broker,
    authenticator: Authenticator,
    response_bytes: Arc<Semaphore>,
    lists: ListWriter,
}

impl Site {
    fn counted(&self, bytes: Vec<u8>) -> Result<Bytes, Refusal> {
        if bytes.len() <= SMALL_RESPONSE_BYTES {
            return Ok(bytes.into());
        }
        let size = u32::try_from(bytes.len())
            .unwrap_or(u32::MAX)
            .min(RESPONSES_BYTES_MAX);
        match Arc::clone(&self.response_bytes).try_acquire_many_owned(size) {
            Ok(permit) => Ok(Bytes::from_owner(CountedBody {
                bytes,
                _permit: permit,
            })),
            Err(_) => Err(Refusal::new(
                503,
                "too many large responses are being sent; try again",
            )),
        }
    }
}

impl Handler for Site {
    fn serves_applications(&self) -> bool {
        true
    }

    fn restate(&self, refusal: Document) -> Document {
        refusal.restated(|status, message| Refusal::new(status.as_u16(), message).into())
    }

    fn admit<'a>(&'a self, head: &'a Request) -> BoxFuture<'a, Result<(), Document>> {
        Box::pin(async move { self.authenticator.authenticate(head).await.map(drop) })
    }

    fn note_refused_certificate(&self, address: IpAddr, error: &TlsError) {
        let (broker, reason) = (&self.broker, error.to_string());
        broker.audit_failed_authentication(Protocol::Http, address, None, &reason);
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            // The user may have been deleted while the body arrived.
            let principal = match self.authenticator.authenticate(&request).await {
                Ok((principal, _)) => principal,
                Err(refusal) => return self.restate(refusal).into(),
            };
            let call = Call {
                broker: &self.broker,
                principal: &principal,
                request: &request,
                lists: &self.lists,
            };
            let body = Box::pin(call.route())
                .await
                .and_then(|body| self.counted(body));
            let document = body.map(|body| Document::new(StatusCode::OK, MEDIA_TYPE, body));
            document.unwrap_or_else(Document::from).into()
        })
    }
}
