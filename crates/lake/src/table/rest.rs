//! Tables in a catalog that has Iceberg's REST API, where other programs may change them too.
//!
//! Invariant: a commit asserts everything that its change was derived from. Each change of the position adds a snapshot,
//! so the current snapshot stands for the position, which cannot be asserted itself.

mod session;

use std::path::PathBuf;

use floe_env::Env;
use floe_s3::AwsSigner;
use floe_web::{Method, StatusCode};
use futures::future::BoxFuture;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use self::session::Session;
use super::catalog::{Catalog, Loaded, Table};
use super::metadata::{Change, FORMAT_VERSION, Metadata};
use super::versions::version_name;
use crate::{LakeError, Store};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// Separates the levels of a namespace in a path.
const LEVEL_SEPARATOR: &str = "\x1f";
const PAGES_MAX: usize = 1000;

/// How to reach a catalog.
#[derive(Debug)]
pub struct CatalogSettings {
    /// The URL, without `/v1`.
    pub url: String,
    /// The namespace of the tables, with dots between its levels.
    pub namespace: String,
    /// The warehouse, if the server has several.
    pub warehouse: Option<String>,
    /// The CAs for HTTPS, instead of the system's.
    pub ca: Option<PathBuf>,
    /// How requests are authenticated.
    pub credentials: CatalogCredentials,
}

/// How requests to a catalog are authenticated. Files are read whenever they are needed, so they can be replaced.
#[derive(Debug)]
pub enum CatalogCredentials {
    /// They are not.
    None,
    /// With the bearer token in this file.
    TokenFile(PathBuf),
    /// With tokens from OAuth's client credentials grant.
    OAuth(OAuthClient),
    /// With AWS's signatures.
    Aws(AwsSigner),
}

/// A client of an identity provider.
#[derive(Debug)]
pub struct OAuthClient {
    /// The provider's token endpoint.
    pub token_url: String,
    /// The client's id.
    pub id: String,
    /// The file with the client's secret.
    pub secret_file: PathBuf,
    /// The scope to request.
    pub scope: Option<String>,
}

pub(super) struct RestCatalog {
    session: Session,
    store: Store,
    namespace: String,
    warehouse: Option<String>,
    /// The path of the namespaces, which the server's configuration determines.
    namespaces_path: OnceCell<String>,
}

#[derive(Deserialize)]
struct LoadResponse {
    metadata: Metadata,
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

impl RestCatalog {
    pub(super) fn new(
        settings: CatalogSettings,
        store: Store,
        env: &Env,
    ) -> Result<Self, LakeError> {
        let ca = settings.ca.as_deref();

        Ok(Self {
            session: Session::new(&settings.url, ca, settings.credentials, env)?,
            store,
            namespace: settings.namespace,
            warehouse: settings.warehouse,
            namespaces_path: OnceCell::new(),
        })
    }

    async fn namespaces_path(&self) -> Result<&String, LakeError> {
        let asking = async || {
            let path = match &self.warehouse {
                Some(warehouse) => format!("/v1/config?warehouse={}", escaped(warehouse)),
                None => "/v1/config".to_owned(),
            };
            let config: Value = self.session.get(&path).await?.document()?;

            let prefix = config["overrides"]["prefix"].as_str();
            Ok(match prefix.or(config["defaults"]["prefix"].as_str()) {
                None | Some("") => "/v1/namespaces".to_owned(),
                Some(prefix) => format!("/v1/{}/namespaces", prefix.trim_matches('/')),
            })
        };
        self.namespaces_path.get_or_try_init(asking).await
    }

    /// The path of the namespace, followed by `rest`.
    async fn path(&self, rest: &str) -> Result<String, LakeError> {
        let namespace = escaped(&self.namespace.replace('.', LEVEL_SEPARATOR));
        Ok(format!(
            "{}/{namespace}{rest}",
            self.namespaces_path().await?
        ))
    }

    /// Sends a change. A conflict is no error, because it means that another writer has come first.
    async fn post(&self, path: &str, body: &Value) -> Result<(), LakeError> {
        let response = self.session.send(Method::POST, path, Some(body)).await?;

        if response.status == StatusCode::CONFLICT {
            return Ok(());
        }
        response.check()
    }
}

impl Catalog for RestCatalog {
    fn is_exclusive(&self) -> bool {
        false
    }

    fn prepare(&self) -> BoxFuture<'_, Result<(), LakeError>> {
        Box::pin(async move {
            let response = self.session.get(&self.path("").await?).await?;
            if response.status != StatusCode::NOT_FOUND {
                return response.check();
            }

            let levels = Vec::from_iter(self.namespace.split('.'));
            let body = json!({ "namespace": levels, "properties": {} });
            self.post(self.namespaces_path().await?, &body).await
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, LakeError>> {
        Box::pin(async move {
            let mut names = Vec::new();
            let mut query = String::new();

            for _ in 0..PAGES_MAX {
                let path = self.path(&format!("/tables{query}")).await?;
                let page: Value = self.session.get(&path).await?.document()?;

                let identifiers = page["identifiers"].as_array().into_iter().flatten();
                names.extend(identifiers.filter_map(|it| Some(it["name"].as_str()?.to_owned())));
                match page["next-page-token"].as_str() {
                    None | Some("") => return Ok(names),
                    Some(token) => query = format!("?pageToken={}", escaped(token)),
                }
            }
            Err(self.session.refusal("its list of tables does not end"))
        })
    }

    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Loaded>, LakeError>> {
        Box::pin(async move {
            // Without the history, the response has the same size even if nobody expires snapshots.
            let rest = format!("/tables/{}?snapshots=refs", escaped(name));
            let response = self.session.get(&self.path(&rest).await?).await?;
            if response.status == StatusCode::NOT_FOUND {
                return Ok(None);
            }

            let LoadResponse { metadata } = response.document()?;
            Ok(Some(Loaded {
                metadata,
                version: 0,
            }))
        })
    }

    fn create<'a>(
        &'a self,
        name: &'a str,
        mut metadata: Metadata,
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        Box::pin(async move {
            if self.store.get(&version_name(name, 1)).await?.is_some() {
                let why = "its folder belongs to a table without a catalog; register that one in the catalog, or choose another destination";
                return Err(LakeError::stopped(name, why.to_owned()));
            }

            let format_version = FORMAT_VERSION.to_string();
            let properties = &mut metadata.properties;
            properties.insert("format-version".to_owned(), format_version);

            let body = json!({
                "name": name,
                "location": metadata.location,
                "schema": metadata.current_schema(),
                "partition-spec": metadata.partition_specs.first(),
                "properties": metadata.properties,
            });
            self.post(&self.path("/tables").await?, &body).await
        })
    }

    fn commit<'a>(
        &'a self,
        base: &'a Table,
        change: &'a Change,
    ) -> BoxFuture<'a, Result<(), LakeError>> {
        Box::pin(async move {
            let body = json!({
                "requirements": requirements(&base.metadata),
                "updates": updates(change),
            });

            let path = self
                .path(&format!("/tables/{}", escaped(&base.name)))
                .await?;
            self.post(&path, &body).await
        })
    }
}

fn requirements(base: &Metadata) -> Value {
    let snapshot_id = base.current_snapshot().map(|it| it.snapshot_id);

    json!([
        { "type": "assert-table-uuid", "uuid": base.table_uuid },
        { "type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot_id },
        { "type": "assert-current-schema-id", "current-schema-id": base.current_schema_id },
        { "type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id },
        { "type": "assert-default-spec-id", "default-spec-id": base.default_spec_id },
    ])
}

fn updates(change: &Change) -> Vec<Value> {
    let mut updates = Vec::new();
    if let Some(schema) = &change.schema {
        updates.extend([
            json!({ "action": "add-schema", "schema": schema, "last-column-id": change.last_column_id }),
            json!({ "action": "set-current-schema", "schema-id": -1 }),
        ]);
    }

    let snapshot_id = change.snapshot.snapshot_id;
    updates.extend([
        json!({ "action": "add-snapshot", "snapshot": change.snapshot }),
        json!({ "action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": snapshot_id }),
        json!({ "action": "set-properties", "updates": change.properties }),
    ]);
    updates
}
