//! Maps the routes `/config` and `/mode` to the broker's requests.

use std::str::FromStr;

use floe_client::schema::{
    InvalidSchemaWord, RegistryErrorKind as Kind, SchemaChange, SchemaQuery, SchemaReply,
    SchemaRequest, Subject, SubjectSettings,
};
use serde_json::{Map, Value, json};

use super::Refusal;
use super::routes::{Call, Reply, reply};
use crate::documents::is_empty;

/// The fields of `/config` that are accepted without effect, because schemas are always normalized and validated.
const ALWAYS_ON: [&str; 2] = ["normalize", "validateFields"];

/// The value of the only field that a body may set.
fn word<T: FromStr<Err = InvalidSchemaWord>>(
    body: &Map<String, Value>,
    field: &str,
    kind: Kind,
) -> Result<Option<T>, Refusal> {
    let is_known = |name: &str| name == field || ALWAYS_ON.contains(&name);
    let mut unknown = body
        .iter()
        .filter(|(name, value)| !is_known(name) && !is_empty(value) && **value != false);
    if let Some((name, _)) = unknown.next() {
        return Err(kind
            .because(format!(
                "the setting '{name}' is not supported; use '{field}'"
            ))
            .into());
    }
    let value = body.get(field).filter(|value| !value.is_null());
    let parsed = value
        .map(|value| value.as_str().unwrap_or_default().parse())
        .transpose();
    let name = if kind == Kind::InvalidMode {
        "mode"
    } else {
        "compatibility level"
    };
    parsed.map_err(|why| kind.because(format!("Invalid {name}; {why}")).into())
}

impl Call<'_> {
    async fn settings(
        &self,
        request: impl Into<SchemaRequest>,
    ) -> Result<SubjectSettings, Refusal> {
        self.ask(request, SchemaReply::into_settings).await
    }

    /// Fails if a subject lacks a setting of its own, unless the request asks for the global one instead.
    fn check_own(
        &self,
        subject: Option<&Subject>,
        is_set: bool,
        kind: Kind,
    ) -> Result<(), Refusal> {
        match subject.filter(|_| !is_set && !self.flag("defaultToGlobal")) {
            Some(subject) => Err(kind
                .because(format!(
                    "Subject '{subject}' does not have this setting of its own"
                ))
                .into()),
            None => Ok(()),
        }
    }

    pub(super) async fn config(&self, method: &str, subject: Option<Subject>) -> Reply {
        let (settings, if_unset) = match method {
            "GET" => (
                self.settings(SchemaQuery::Settings(subject.clone()))
                    .await?,
                Kind::NoCompatibility,
            ),
            "DELETE" => (
                self.settings(SchemaChange::SetCompatibility(subject.clone(), None))
                    .await?,
                Kind::UnknownSubject,
            ),
            "PUT" => {
                let mut body: Map<_, _> = self.body()?;
                match word(&body, "compatibility", Kind::InvalidCompatibility)? {
                    Some(level) => {
                        self.settings(SchemaChange::SetCompatibility(subject, Some(level)))
                            .await?;
                        body.insert("compatibility".to_owned(), level.to_string().into());
                    }
                    None if ALWAYS_ON.iter().any(|name| body.contains_key(*name)) => {}
                    None => {
                        return Err(Kind::InvalidCompatibility
                            .because("the field 'compatibility' is missing")
                            .into());
                    }
                }
                return reply(&body);
            }
            _ => return Err(self.no_route()),
        };
        self.check_own(
            subject.as_ref(),
            settings.own.compatibility.is_some(),
            if_unset,
        )?;
        reply(&json!({ "compatibilityLevel": settings.compatibility.to_string() }))
    }

    pub(super) async fn mode(&self, method: &str, subject: Option<Subject>) -> Reply {
        let set = |mode| SchemaChange::SetMode {
            subject: subject.clone(),
            mode,
            force: self.flag("force"),
        };
        let (settings, if_unset) = match method {
            "GET" => (
                self.settings(SchemaQuery::Settings(subject.clone()))
                    .await?,
                Kind::NoMode,
            ),
            "DELETE" => (self.settings(set(None)).await?, Kind::UnknownSubject),
            "PUT" => {
                let mode = word(&self.body()?, "mode", Kind::InvalidMode)?;
                let mode =
                    mode.ok_or_else(|| Kind::InvalidMode.because("the field 'mode' is missing"))?;
                self.settings(set(Some(mode))).await?;
                return reply(&json!({ "mode": mode.to_string() }));
            }
            _ => return Err(self.no_route()),
        };
        self.check_own(subject.as_ref(), settings.own.mode.is_some(), if_unset)?;
        reply(&json!({ "mode": settings.mode.to_string() }))
    }
}
