//! The builder for clients that use TLS, authentication or a client id.

pub(crate) mod login;
#[cfg(feature = "tls")]
mod pem;

use std::error::Error as StdError;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use floe_access::Secret;
use floe_env::Env;
use floe_model::NodeId;
use floe_rpc::{ClientLogin, LoginClaim};
use futures::{FutureExt as _, TryFutureExt as _};

use self::login::{Login, ProviderError};
use crate::connection::Dialler;
use crate::error::Cause;
use crate::{Client, Error};

/// Configures TLS, authentication and the client id of a [`Client`]. Returned by [`Client::builder`].
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let Ok(server) = std::env::var("FLOE_CLOSED_SERVER") else { return Ok(()) };
/// # let password = std::env::var("FLOE_PASSWORD")?;
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// use floe_client::Client;
///
/// let client = Client::builder().login("billing", password).connect(&server).await?;
/// # client.admin().cluster().await?;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Default)]
pub struct ClientBuilder {
    env: Option<Env>,
    login: Option<Login>,
    client_id: Option<Arc<str>>,
    limits_headers: bool,
}

impl Client {
    /// Returns a builder for a client that uses TLS, authentication or a client id.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Names the application, like Kafka's `client.id`, with 1 to 128 printable ASCII characters. The id selects
    /// quotas, begins the member ids in groups and queues, and appears in the advice of `floe doctor`.
    #[must_use]
    pub fn client_id(mut self, client_id: impl AsRef<str>) -> Self {
        self.client_id = Some(client_id.as_ref().into());
        self
    }

    /// Makes [pieces](Client::pieces), tables and lists of dead letters fail with `Corrupt` at a record with more than
    /// 1,048,576 headers, which would take over 64 MiB. Only mirrors and earlier releases store such records.
    #[must_use]
    pub fn limit_headers(mut self) -> Self {
        self.limits_headers = true;
        self
    }

    /// Enables TLS and trusts the certificate authorities (CAs) in this PEM file. A node's
    /// certificate must be issued by one of them and be valid for the address at which the client
    /// reaches the node. The file is read immediately.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let (Ok(server), Ok(ca)) = (std::env::var("FLOE_TLS_SERVER"), std::env::var("FLOE_TLS_CA")) else { return Ok(()) };
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// use floe_client::Client;
    ///
    /// // "ca.pem", as `floe cert ca` makes it: who signed the certificates of the nodes.
    /// let client = Client::builder().ca_file(&ca)?.connect(&server).await?;
    /// # client.admin().cluster().await?;
    /// # Ok(())
    /// # })
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidInput` if the file cannot be read or contains no certificate.
    #[cfg(feature = "tls")]
    pub fn ca_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let env = floe_tls::client_env(&self.machine()?, path.as_ref());
        let env = Some(env.map_err(Cause::Authorities)?);
        Ok(Self { env, ..self })
    }

    /// Like [`ca_file`](Self::ca_file), and also authenticates with a client certificate (mutual
    /// TLS). The certificate determines the user, so no password is needed. All three files are in
    /// PEM format and are read immediately.
    ///
    /// # Errors
    /// `InvalidInput` if a file cannot be read, or if the key does not match the certificate.
    #[cfg(feature = "tls")]
    pub fn certificate_files(
        self,
        ca: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, Error> {
        let files = floe_tls::TlsFiles {
            cert: certificate.as_ref().to_owned(),
            key: key.as_ref().to_owned(),
            ca: Some(ca.as_ref().to_owned()),
        };
        let env = floe_tls::certified_env(&self.machine()?, &files);
        let env = Some(env.map_err(Cause::Authorities)?);
        Ok(Self { env, ..self })
    }

    /// Enables TLS and trusts only the node that presents exactly this DER-encoded certificate. A
    /// node stores such a certificate in the file `local.key` in its data directory.
    ///
    /// # Errors
    /// `Internal` if the operating system's random number generator fails.
    #[cfg(feature = "tls")]
    pub fn certificate(self, certificate: &[u8]) -> Result<Self, Error> {
        let env = Some(floe_tls::pinned_env(&self.machine()?, certificate));
        Ok(Self { env, ..self })
    }

    /// Uses the network, clock and randomness of `env`, for example those of the simulator. This has nothing to do
    /// with environment variables.
    #[must_use]
    pub fn from_env(self, env: Env) -> Self {
        let env = Some(env);
        Self { env, ..self }
    }

    /// Authenticates every connection as `user`, with SCRAM. The password is never sent.
    #[must_use]
    pub fn login(self, user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        self.claiming(LoginClaim::User(user.into()), password)
    }

    /// Like [`login`](Self::login), but tries the second password if the first is not accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn login_with_either(self, user: &str, passwords: [&[u8]; 2]) -> Self {
        let candidates = passwords.map(|password| ClientLogin {
            claim: LoginClaim::User(user.to_owned()),
            password: Secret::new(password),
        });
        let accepted = std::sync::OnceLock::new();
        self.with_login(Login::EitherPassword(Arc::new(login::EitherPassword {
            candidates,
            accepted,
        })))
    }

    /// Authenticates every connection with a bearer token (a JWT) from the cluster's identity provider. The client
    /// stops working when the token expires, so a long-running program needs [`token_file`](Self::token_file) or
    /// [`token_provider`](Self::token_provider).
    ///
    /// Whoever reads a token can use it, so enable TLS too.
    #[must_use]
    pub fn token(self, token: impl Into<Vec<u8>>) -> Self {
        self.with_login(Login::Token(Secret::new(token)))
    }

    /// Like [`token`](Self::token), but reads the token from this file for every new connection. Another program can
    /// then renew the token, as Kubernetes does for a service account.
    #[must_use]
    pub fn token_file(self, path: impl AsRef<Path>) -> Self {
        self.with_login(Login::TokenFile(path.as_ref().to_owned()))
    }

    /// Like [`token`](Self::token), but calls `provider` for every new connection. The provider should cache its
    /// token until shortly before the expiry. If it fails or takes more than 10 seconds, the client treats the node as
    /// unreachable and tries again.
    ///
    /// ```
    /// # async fn current_token() -> std::io::Result<String> { Ok(String::new()) }
    /// let builder = floe_client::Client::builder().token_provider(|| current_token());
    /// ```
    #[must_use]
    pub fn token_provider<F, E>(self, provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>> + 'static,
    {
        let boxed = move || provider().map_err(Into::<ProviderError>::into).boxed();
        self.with_login(Login::TokenProvider(Arc::new(boxed)))
    }

    /// Authenticates as the local administrator of one node, with the password from the file
    /// `local.key` in that node's data directory. Other nodes do not accept this password.
    #[must_use]
    pub fn local_login(self, password: impl Into<Vec<u8>>) -> Self {
        self.claiming(LoginClaim::LocalAdministrator, password)
    }

    /// Authenticates as the console of `node`, acting for `user`. Only that node's process has the secret.
    #[doc(hidden)]
    #[must_use]
    pub fn console_login(self, node: NodeId, user: &str, secret: impl Into<Vec<u8>>) -> Self {
        let user = user.to_owned();
        self.claiming(LoginClaim::Console { node, user }, secret)
    }

    /// Connects to the cluster through `seeds`, as [`Client::connect`] does. This method is cancel safe.
    ///
    /// # Errors
    /// The same as [`Client::connect`]. In addition, `Incompatible` if TLS or authentication fails
    /// on every node; [`Error::tls`] or [`Error::access`] then returns the reason.
    pub async fn connect(self, seeds: &str) -> Result<Client, Error> {
        self.connect_lazily(seeds)?.connected().await
    }

    /// Creates a client that connects on its first request. Such a client can request the
    /// [findings](crate::Admin::findings) of a node that has not joined a cluster yet.
    ///
    /// # Errors
    /// `InvalidInput` for a malformed list of addresses or client id.
    pub fn connect_lazily(self, seeds: &str) -> Result<Client, Error> {
        if self
            .client_id
            .as_deref()
            .is_some_and(|id| !floe_rpc::is_valid_client_id(id))
        {
            return Err(Error::from(Cause::Option {
                option: "client_id",
                range: "1 to 128 printable ASCII characters",
            }));
        }

        let env = self.machine()?;
        let mut dialler = Dialler::new(env.clone(), self.login);
        dialler.client_id = self.client_id;
        Client::unconnected(env, seeds, dialler, self.limits_headers)
    }

    fn claiming(self, claim: LoginClaim, password: impl Into<Vec<u8>>) -> Self {
        let password = Secret::new(password);
        self.with_login(Login::Password(ClientLogin { claim, password }))
    }

    fn with_login(self, login: Login) -> Self {
        let login = Some(login);
        Self { login, ..self }
    }

    fn machine(&self) -> Result<Env, Error> {
        match &self.env {
            Some(env) => Ok(env.clone()),
            None => Ok(Env::real().map_err(Cause::Randomness)?),
        }
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("claim", &self.login)
            .finish_non_exhaustive()
    }
}
