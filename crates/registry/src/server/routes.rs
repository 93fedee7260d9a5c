//! Maps the routes of subjects and schemas to the broker's requests.

use floe_access::Principal;
use floe_broker::Broker;
use floe_broker::api::Error;
use floe_client::schema::{
    CheckedVersions, Liveness, RegisteredSchema, RegistryErrorKind as Kind, Schema, SchemaChange,
    SchemaId, SchemaImport, SchemaKey, SchemaQuery, SchemaReply, SchemaRequest, SchemaVersion,
    Subject,
};
use floe_web::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Refusal;
use super::lists::ListWriter;
use crate::documents::{SentSchema, VersionDocument, subject};

pub(super) type Reply = Result<Vec<u8>, Refusal>;

pub(super) fn reply(document: &impl Serialize) -> Reply {
    serde_json::to_vec(document).map_err(|error| Refusal::new(500, error.to_string()))
}

/// Replies with the text of a schema, without a JSON document around it.
fn reply_text(schema: &Schema) -> Reply {
    Ok(schema.text.as_bytes().to_vec())
}

/// The part of a list that a request selects.
#[derive(Clone, Copy)]
struct Pagination {
    offset: u32,
    limit: u32,
}

impl Pagination {
    fn reply(self, items: impl IntoIterator<Item = impl Serialize>) -> Reply {
        let page = items
            .into_iter()
            .skip(self.offset as usize)
            .take(self.limit as usize);
        reply(&Vec::from_iter(page))
    }
}

/// A version in a path, where `None` is the latest one.
fn parse_version(text: &str) -> Result<Option<u32>, Refusal> {
    match text.trim().parse::<i32>() {
        Ok(number @ 1..) => Ok(Some(number.unsigned_abs())),
        Ok(-1) => Ok(None),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Kind::InvalidVersion
            .because(format!("The specified version '{text}' is not a valid version id; use a number from 1 to 2147483647, or 'latest'"))
            .into()),
    }
}

fn parse_id(text: &str) -> Result<SchemaId, Refusal> {
    let unknown = |_| Kind::UnknownSchema.because(format!("Schema {text} not found"));
    let number = text.parse().map_err(unknown)?;
    Ok(SchemaId(number))
}

/// One authenticated request.
pub(super) struct Call<'a> {
    pub(super) broker: &'a Broker,
    pub(super) principal: &'a Principal,
    pub(super) request: &'a Request,
    pub(super) lists: &'a ListWriter,
}

impl Call<'_> {
    pub(super) async fn route(&self) -> Reply {
        let parts = self.request.parts();
        let path = parts.strip_suffix(&[""]).unwrap_or(&parts);
        let method = if self.request.is_read_only() {
            "GET"
        } else {
            self.request.method().as_str()
        };

        match (method, path) {
            (_, []) => reply(&json!({})),
            ("GET", ["contexts"]) => reply(&["."]),
            ("GET", ["v1", "metadata", "id"]) => self.cluster_ids(),
            ("GET", ["v1", "metadata", "version"]) => {
                reply(&json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" }))
            }
            ("GET", ["schemas", rest @ ..]) => Box::pin(self.route_schemas(rest)).await,
            ("GET", ["subjects"]) => self.list_subjects().await,
            (_, ["subjects", name, rest @ ..]) => {
                Box::pin(self.route_subject(method, subject(name)?, rest)).await
            }
            ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) => {
                Box::pin(self.check_compatibility(subject(name)?, rest)).await
            }
            (_, [kind @ ("config" | "mode"), name @ ..]) if name.len() <= 1 => {
                let name = name.first().copied().map(subject).transpose()?;
                match *kind {
                    "config" => Box::pin(self.config(method, name)).await,
                    _ => Box::pin(self.mode(method, name)).await,
                }
            }
            _ => Err(self.no_route()),
        }
    }

    pub(super) fn no_route(&self) -> Refusal {
        let method = self.request.method();
        let path = self.request.path();
        Refusal::new(
            404,
            format!("the schema registry has no route {method} {path}"),
        )
    }

    /// Passes a request to the broker. `extract` selects the expected kind of reply.
    pub(super) async fn ask<T>(
        &self,
        request: impl Into<SchemaRequest>,
        extract: fn(SchemaReply) -> Option<T>,
    ) -> Result<T, Refusal> {
        let response = self
            .broker
            .schema_registry(self.principal, request.into())
            .await?;
        extract(response).ok_or_else(|| Error::Internal.into())
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.request
            .parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_json::from_slice(self.request.body()).map_err(|error| {
            let code = if error.is_data() { 422 } else { 400 };
            Refusal::new(code, format!("invalid request body: {error}"))
        })
    }

    fn sent_schema(&self) -> Result<SentSchema, Refusal> {
        let sent: SentSchema = self.body()?;
        sent.check_supported()?;
        Ok(sent)
    }

    /// Whether the client leaves out map entries when it numbers the messages of this schema. Several clients send equal
    /// descriptors but count differently, so only their headers can tell.
    fn skips_map_entries(&self, schema: &Schema) -> bool {
        // A descriptor in base64 has no braces.
        if schema.text.contains('{') {
            return self.flag("normalize");
        }

        let client = self.request.header("confluent-client-version");
        let client = client.or_else(|| self.request.header("user-agent"));
        let client = client.unwrap_or_default().to_ascii_lowercase();

        let is_javascript = client.starts_with("javascript/") || client.starts_with("axios/");
        is_javascript || (client.contains("java/") && self.flag("normalize"))
    }

    /// Gives a Protobuf schema the spelling that has the client's message indexes.
    async fn normalized(&self, subject: &Subject, schema: Schema) -> Result<Schema, Refusal> {
        if !self.skips_map_entries(&schema) {
            return Ok(schema);
        }

        let normalized = self
            .broker
            .normalized_schema(self.principal, subject, schema)
            .await?;
        Ok(normalized)
    }

    /// The registry is a part of the cluster, so both have one id.
    fn cluster_ids(&self) -> Reply {
        let unformed = || Refusal::new(503, "the cluster has not been formed yet; try again");
        let id = self.broker.cluster_id().ok_or_else(unformed)?.to_string();

        let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": id });
        reply(&json!({ "scope": { "path": [], "clusters": clusters } }))
    }

    fn liveness(&self) -> Liveness {
        if self.flag("deletedOnly") {
            Liveness::Deleted
        } else if self.flag("deleted") {
            Liveness::Any
        } else {
            Liveness::Live
        }
    }

    /// The parameter `subjectPrefix`, without the prefixes that select all contexts or the default one.
    fn prefix(&self) -> String {
        let prefix = self.request.parameter("subjectPrefix").unwrap_or_default();
        let plain = prefix.strip_prefix(":*:").or(prefix.strip_prefix(":.:"));
        plain.unwrap_or(&prefix).to_owned()
    }

    /// The parameters `offset` and `limit`. A limit of zero or less means no limit.
    fn pagination(&self) -> Pagination {
        let number = |name| self.request.parameter(name)?.parse::<u32>().ok();

        let offset = number("offset").unwrap_or(0);
        let limit = match number("limit") {
            None | Some(0) => u32::MAX,
            Some(limit) => limit,
        };
        Pagination { offset, limit }
    }

    /// Applies the parameter `format`.
    async fn formatted(&self, plain: RegisteredSchema) -> Result<RegisteredSchema, Refusal> {
        match self.request.parameter("format").as_deref() {
            Some("serialized") => {
                self.ask(SchemaQuery::Serialized(plain.id), SchemaReply::into_schema)
                    .await
            }
            Some("resolved") if !plain.schema.references.is_empty() => Err(Refusal::new(
                422,
                "format=resolved is not supported; request the references separately",
            )),
            Some(_) | None => Ok(plain),
        }
    }

    async fn version(&self, request: impl Into<SchemaRequest>) -> Result<SchemaVersion, Refusal> {
        let mut found = self.ask(request, SchemaReply::into_version).await?;
        found.registered = self.formatted(found.registered).await?;
        Ok(found)
    }

    async fn schema(&self, key: SchemaKey) -> Result<RegisteredSchema, Refusal> {
        let found = self
            .ask(SchemaQuery::Schema(key), SchemaReply::into_schema)
            .await?;
        self.formatted(found).await
    }

    async fn schema_with_subject(&self, id: SchemaId) -> Reply {
        let found = self.schema(SchemaKey::Id(id)).await?;
        let asked: Option<Subject> = self
            .request
            .parameter("subject")
            .and_then(|name| name.parse().ok());
        let place = self.broker.schema_place(self.principal, id, asked.clone());

        let mut document = VersionDocument::from(&found);
        if let Some((subject, version)) = &place {
            document.subject = Some(subject);
            // A client would take the version of another subject for one of its own.
            if asked.as_ref() == Some(subject) {
                document.version = Some(*version);
            }
        }
        reply(&document)
    }

    async fn list_subjects(&self) -> Reply {
        let pagination = self.pagination();
        let query = SchemaQuery::Subjects(self.prefix(), self.liveness());

        let subjects = self.ask(query, SchemaReply::into_subjects);
        self.lists
            .write(subjects, move |all| pagination.reply(all))
            .await
    }

    async fn list_schemas(&self) -> Reply {
        let Pagination { offset, limit } = self.pagination();
        let query = SchemaQuery::List {
            prefix: self.prefix(),
            liveness: self.liveness(),
            latest_only: self.flag("latestOnly"),
            offset,
            limit,
        };

        let versions = self.ask(query, SchemaReply::into_versions);
        let encode =
            |all: Vec<SchemaVersion>| reply(&Vec::from_iter(all.iter().map(VersionDocument::from)));
        self.lists.write(versions, encode).await
    }

    /// The subject and number of each version that has a schema, ordered by subject.
    async fn uses(&self, id: SchemaId) -> Result<Vec<(Subject, u32)>, Refusal> {
        let query = SchemaQuery::Uses(id, self.liveness());
        self.ask(query, SchemaReply::into_uses).await
    }

    /// The routes under `/schemas`.
    async fn route_schemas(&self, path: &[&str]) -> Reply {
        match path {
            [] => self.list_schemas().await,
            ["types"] => reply(&["AVRO", "JSON", "PROTOBUF"]),
            ["guids", guid] => {
                let unknown = |_| Kind::UnknownSchema.because(format!("Schema {guid} not found"));
                let key = SchemaKey::Guid(guid.parse().map_err(unknown)?);
                reply(&VersionDocument::from(&self.schema(key).await?))
            }
            ["ids", id] => self.schema_with_subject(parse_id(id)?).await,
            ["ids", id, "schema"] => {
                let found = self.schema(SchemaKey::Id(parse_id(id)?)).await?;
                reply_text(&found.schema)
            }
            ["ids", id, "subjects"] => {
                let uses = self.uses(parse_id(id)?).await?;
                let mut subjects = Vec::from_iter(uses.iter().map(|(subject, _)| subject));
                subjects.dedup();
                self.pagination().reply(subjects)
            }
            ["ids", id, "versions"] => {
                let uses = self.uses(parse_id(id)?).await?;
                let versions = uses
                    .iter()
                    .map(|(subject, version)| json!({ "subject": subject, "version": version }));
                self.pagination().reply(versions)
            }
            _ => Err(self.no_route()),
        }
    }

    /// The routes under `/subjects/NAME`.
    async fn route_subject(&self, method: &str, subject: Subject, path: &[&str]) -> Reply {
        match (method, path) {
            ("POST", []) => self.look_up(subject).await,
            ("POST", ["versions"]) => {
                let change = self.registration(subject).await?;
                let registered = self.version(change).await?;
                reply(&VersionDocument::from(&registered))
            }
            ("GET", ["versions"]) => {
                let query = SchemaQuery::Versions(subject, self.liveness());
                let numbers = self.ask(query, SchemaReply::into_numbers).await?;
                self.pagination().reply(numbers)
            }
            ("GET", ["versions", version, "referencedby"]) => {
                let query = SchemaQuery::Referrers(subject, parse_version(version)?);
                let ids = self.ask(query, SchemaReply::into_numbers).await?;
                self.pagination().reply(ids)
            }
            ("GET", ["versions", version]) => {
                let found = self.find_version(subject, version).await?;
                reply(&VersionDocument::from(&found))
            }
            ("GET", ["versions", version, "schema"]) => {
                let found = self.find_version(subject, version).await?;
                reply_text(&found.registered.schema)
            }
            ("DELETE", []) => reply(&self.delete(subject, None).await?),
            ("DELETE", ["versions", version]) => self.delete_version(subject, version).await,
            _ => Err(self.no_route()),
        }
    }

    /// Finds the version that has the schema in the request's body.
    async fn look_up(&self, subject: Subject) -> Reply {
        let schema = self.sent_schema()?.schema()?;
        let schema = self.normalized(&subject, schema).await?;

        let query = SchemaQuery::LookUp {
            subject,
            schema,
            deleted: self.flag("deleted"),
        };
        let found = self.version(query).await?;
        reply(&VersionDocument::from(&found))
    }

    async fn find_version(
        &self,
        subject: Subject,
        version: &str,
    ) -> Result<SchemaVersion, Refusal> {
        let query = SchemaQuery::Version {
            subject,
            version: parse_version(version)?,
            deleted: self.flag("deleted"),
        };
        self.version(query).await
    }

    async fn delete_version(&self, subject: Subject, version: &str) -> Reply {
        let number = match parse_version(version)? {
            Some(number) => number,
            None => {
                // A permanent deletion applies to a version that is soft-deleted already.
                let latest = SchemaQuery::Version {
                    subject: subject.clone(),
                    version: None,
                    deleted: self.flag("permanent"),
                };
                self.version(latest).await?.version
            }
        };

        self.delete(subject, Some(number)).await?;
        reply(&number)
    }

    /// The change that the request's body describes: an import if it has an id, and otherwise a registration.
    async fn registration(&self, subject: Subject) -> Result<SchemaChange, Refusal> {
        let sent = self.sent_schema()?;
        let schema = sent.schema()?;

        let Some(id) = sent.id() else {
            if sent.version().is_some() {
                return Err(Kind::Forbidden
                    .because("a given version also needs an id, and the mode IMPORT")
                    .into());
            }

            let schema = self.normalized(&subject, schema).await?;
            return Ok(SchemaChange::Register(subject, schema));
        };

        Ok(SchemaChange::Import(SchemaImport {
            subject,
            version: sent.version(),
            id,
            guid: sent.guid()?,
            schema,
            is_deleted: false,
            needs_mode: true,
            keeps_invalid: false,
        }))
    }

    async fn delete(&self, subject: Subject, version: Option<u32>) -> Result<Vec<u32>, Refusal> {
        let change = SchemaChange::Delete {
            subject,
            version,
            is_permanent: self.flag("permanent"),
        };
        self.ask(change, SchemaReply::into_numbers).await
    }

    async fn check_compatibility(&self, subject: Subject, path: &[&str]) -> Reply {
        let versions = match path {
            [] => CheckedVersions::Required,
            [version] => {
                parse_version(version)?.map_or(CheckedVersions::Latest, CheckedVersions::Number)
            }
            _ => return Err(self.no_route()),
        };
        let schema = self.sent_schema()?.schema()?;
        let schema = self.normalized(&subject, schema).await?;

        let query = SchemaQuery::Check(subject, versions, schema);
        let messages = self.ask(query, SchemaReply::into_incompatibilities).await?;

        if self.flag("verbose") {
            reply(&json!({ "is_compatible": messages.is_empty(), "messages": messages }))
        } else {
            reply(&json!({ "is_compatible": messages.is_empty() }))
        }
    }
}
