//! Clients of different nodes register, delete, reference and import schemas. This is not part of the history.
//!
//! A run is valid only if all of these hold:
//! - An id never means two schemas, not even across a recovery.
//! - Every node finds an acknowledged version.
//! - The versions of a subject obey its compatibility level. They are enums, so each must keep the symbols before it.
//! - No live version references a deleted one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_broker::api::SchemaParsers;
use floe_client::Admin;
use floe_client::schema::{
    RegistryError, Schema, SchemaChange, SchemaId, SchemaImport, SchemaKey, SchemaQuery,
    SchemaReference, SchemaReply, SchemaRequest, SchemaType, SchemaVersion, Subject,
};
use floe_env::Env;
use floe_model::schema::{JobError, JobOutput, SchemaJob};
use futures::future::{BoxFuture, join_all};

use super::{Workload, connect};
use crate::signals::Phase;

const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_millis(1_500);

/// Runs the parsers in the simulator's process.
#[derive(Debug)]
pub struct DirectParsers;

impl SchemaParsers for DirectParsers {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        Box::pin(async move {
            // Other requests overtake a job in a real node too.
            tokio::time::sleep(Duration::from_millis(5)).await;
            floe_schema_formats::Parsers::default().run(&job)
        })
    }
}

type Symbols = BTreeSet<u64>;

fn avro(text: String, references: Vec<SchemaReference>) -> Schema {
    Schema {
        schema_type: SchemaType::Avro,
        text: text.into(),
        references,
    }
}

fn enum_of(symbols: &Symbols) -> Schema {
    let names = Vec::from_iter(symbols.iter().map(|number| format!("\"s{number}\"")));
    avro(
        format!(
            r#"{{"type":"enum","name":"E","symbols":[{}]}}"#,
            names.join(",")
        ),
        Vec::new(),
    )
}

/// What the clients have learned in the whole run.
#[derive(Default)]
struct Known {
    texts: RefCell<BTreeMap<SchemaId, Arc<str>>>,
    last_number: Cell<u64>,
}

struct RegistryRun<'a> {
    workload: &'a Workload,
    env: &'a Env,
    known: &'a Known,
    /// One client for each node.
    admins: Vec<Admin>,
}

/// Works until the run stops.
pub async fn use_registry(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let known = &Known::default();
    let work = || async move {
        let clients = join_all(workload.seeds.split(',').map(|seed| connect(seed, env)));
        // A node that is down must not keep the others from being used.
        let clients = match tokio::time::timeout(TIMEOUT, clients).await {
            Ok(clients) => clients,
            Err(_) => vec![connect(&workload.seeds, env).await],
        };
        let admins = clients
            .iter()
            .map(|it| it.admin().timeout(TIMEOUT))
            .collect();
        let run = RegistryRun {
            workload,
            env,
            known,
            admins,
        };
        loop {
            let outcome = match env.rng.below(4) {
                0 => Box::pin(run.evolve()).await,
                1 => Box::pin(run.delete()).await,
                2 => Box::pin(run.reference()).await,
                _ => Box::pin(run.import()).await,
            };
            workload
                .signals
                .count_effect("schema-round", outcome.is_some().into());
            tokio::time::sleep(env.rng.jitter(Duration::ZERO, PAUSE_MAX)).await;
        }
    };
    tokio::select! {
        biased;
        () = workload.signals.until(Phase::Stop) => {}
        () = workload.restarting(work) => {}
    }
}

impl RegistryRun<'_> {
    fn number(&self) -> u64 {
        let last = &self.known.last_number;
        last.set(last.get() + 1);
        last.get()
    }

    fn subject(&self) -> Subject {
        format!("subject-{}", self.number())
            .parse()
            .expect("the name is valid")
    }

    fn unique(&self) -> Schema {
        enum_of(&[self.number()].into())
    }

    /// Asks some node. `None` means that the outcome is unknown.
    async fn ask(
        &self,
        request: impl Into<SchemaRequest>,
    ) -> Option<Result<SchemaReply, RegistryError>> {
        let admin = &self.admins[self.env.rng.below(self.admins.len() as u64) as usize];
        Box::pin(admin.schema_registry(request.into())).await.ok()
    }

    fn note(&self, id: SchemaId, schema: &Schema) {
        let mut texts = self.known.texts.borrow_mut();
        let first = texts.entry(id).or_insert_with(|| schema.text.clone());
        if *first != schema.text {
            self.workload.book.trouble(format!(
                "schema-id-reused: {id} is {first} and {}",
                schema.text
            ));
        }
    }

    /// Adds a version, and checks that every node finds it.
    async fn add(&self, change: SchemaChange, sent: &Schema) -> Option<SchemaVersion> {
        let added = self.ask(change).await?.ok()?.into_version()?;
        let id = added.registered.id;
        self.note(id, sent);
        let query = || SchemaQuery::Schema(SchemaKey::Id(id));
        let lookups = self
            .admins
            .iter()
            .map(|admin| Box::pin(admin.schema_registry(query())));
        for found in join_all(lookups).await.into_iter().flatten() {
            match found.map(SchemaReply::into_schema) {
                Ok(Some(found)) => self.note(id, &found.schema),
                other => self
                    .workload
                    .book
                    .trouble(format!("schema-missing: {id} was acknowledged: {other:?}")),
            }
        }
        Some(added)
    }

    async fn register(&self, subject: &Subject, schema: Schema) -> Option<SchemaVersion> {
        Box::pin(self.add(
            SchemaChange::Register(subject.clone(), schema.clone()),
            &schema,
        ))
        .await
    }

    async fn evolve(&self) -> Option<()> {
        let (subject, first) = (self.subject(), self.number());
        self.register(&subject, enum_of(&[first].into())).await?;
        let rivals = [self.number(), self.number()]
            .map(|own| self.register(&subject, enum_of(&[first, own].into())));
        match &join_all(rivals).await[..] {
            [Some(one), Some(other)] => self.workload.book.trouble(format!(
                "schema-incompatible: the versions {} and {} of {subject} cannot read each other",
                one.version, other.version
            )),
            [None, None] => return None,
            _ => {}
        }
        Some(())
    }

    async fn remove(&self, subject: &Subject, is_permanent: bool) -> Option<SchemaReply> {
        self.ask(SchemaChange::Delete {
            subject: subject.clone(),
            version: None,
            is_permanent,
        })
        .await?
        .ok()
    }

    async fn delete(&self) -> Option<()> {
        let subject = self.subject();
        self.register(&subject, self.unique()).await?;
        self.remove(&subject, false).await?;
        self.remove(&subject, true).await?;
        self.register(&subject, self.unique()).await.map(drop)
    }

    async fn reference(&self) -> Option<()> {
        let (base, referrer) = (self.subject(), self.subject());
        let version = self.register(&base, self.unique()).await?.version;
        let reference = SchemaReference {
            name: "E".to_owned(),
            subject: base.clone(),
            version,
        };
        let text = format!(
            r#"{{"type":"record","name":"R{}","fields":[{{"name":"e","type":"E"}}]}}"#,
            self.number()
        );
        let deleting = async {
            tokio::time::sleep(
                self.env
                    .rng
                    .jitter(Duration::ZERO, Duration::from_millis(80)),
            )
            .await;
            self.remove(&base, false).await
        };
        let (added, deleted) = tokio::join!(
            self.register(&referrer, avro(text, vec![reference])),
            deleting
        );
        if added.is_some() && deleted.is_some() {
            self.workload.book.trouble(format!(
                "schema-dangling: {referrer} references the deleted {base}"
            ));
        }
        added.map(drop).or(deleted.map(drop))
    }

    async fn import(&self) -> Option<()> {
        let highest = self.known.texts.borrow().keys().next_back().copied()?;
        let schema = self.unique();
        let import = SchemaImport {
            subject: self.subject(),
            version: Some(3),
            id: SchemaId(highest.0 + 1),
            guid: None,
            schema: schema.clone(),
            is_deleted: false,
            needs_mode: false,
            keeps_invalid: false,
        };
        self.add(SchemaChange::Import(import), &schema).await?;
        self.register(&self.subject(), self.unique())
            .await
            .map(drop)
    }
}
