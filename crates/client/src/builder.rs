//! Connecting with more than an address: over TLS, as a user.

use std::fmt;
#[cfg(feature = "tls")]
use std::path::Path;

use floe_access::Secret;
use floe_env::Env;
use floe_model::NodeId;
use floe_rpc::{ClientLogin, LoginClaim};

use crate::error::Cause;
use crate::{Client, Error};

/// How to connect where an address alone is not enough. [`Client::builder`] makes one.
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
    login: Option<ClientLogin>,
}

impl Client {
    /// Begins a connection with more than an address.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Connects over TLS, and only to nodes whose certificate is for the address that they are reached at and
    /// leads to an authority in this PEM file. The file is read now.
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
    /// `InvalidInput` when the file cannot be read or has no certificate.
    #[cfg(feature = "tls")]
    pub fn ca_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let env = floe_tls::client_env(&self.machine()?, path.as_ref());
        let env = Some(env.map_err(Cause::Authorities)?);
        Ok(Self { env, ..self })
    }

    /// Like [`ca_file`](Self::ca_file), and shows a certificate, whose user this client is then without a
    /// password. All are PEM files and read now.
    ///
    /// # Errors
    /// `InvalidInput` when one cannot be read, or certificate and key do not fit together.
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

    /// Connects over TLS, and only to the node that shows exactly this certificate, given in DER: the one in
    /// the file `local.key` of its data directory.
    ///
    /// # Errors
    /// The operating system has no random numbers to give.
    #[cfg(feature = "tls")]
    pub fn certificate(self, certificate: &[u8]) -> Result<Self, Error> {
        let env = Some(floe_tls::pinned_env(&self.machine()?, certificate));
        Ok(Self { env, ..self })
    }

    /// Connects from a given environment, such as the simulator's.
    #[must_use]
    pub fn from_env(self, env: Env) -> Self {
        let env = Some(env);
        Self { env, ..self }
    }

    /// Logs in as this user, on every connection. The password itself is never sent.
    #[must_use]
    pub fn login(self, user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        self.claiming(LoginClaim::User(user.into()), password)
    }

    /// Logs in as the owner of a node's machine, with the password in the file `local.key` of the node's data
    /// directory. Only that node knows it.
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

    /// Finds the cluster behind `seeds`, as [`Client::connect`] does.
    ///
    /// # Errors
    /// Those of [`Client::connect`]; `Incompatible` when no node could be met over TLS or let this client in,
    /// and then [`Error::tls`] or [`Error::access`] says why.
    pub async fn connect(self, seeds: &str) -> Result<Client, Error> {
        Client::connect_as(self.machine()?, seeds, self.login).await
    }

    /// Creates a client that connects on its first request. It can ask a node that belongs to no cluster yet for
    /// its [findings](crate::Admin::findings).
    ///
    /// # Errors
    /// `InvalidInput` for a malformed list of addresses.
    pub fn connect_lazily(self, seeds: &str) -> Result<Client, Error> {
        Client::unconnected(self.machine()?, seeds, self.login)
    }

    fn claiming(self, claim: LoginClaim, password: impl Into<Vec<u8>>) -> Self {
        let password = Secret::new(password);
        let login = Some(ClientLogin { claim, password });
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
            .field("claim", &self.login.as_ref().map(|login| &login.claim))
            .finish_non_exhaustive()
    }
}
