//! Schemas follow from a model of the source's registry.

use std::future::ready;

use floe_broker::api::{
    RegisteredSchema, RegistryRead, SchemaChange, SchemaParsers, SourceRegistries, SourceRegistry,
    SourceRegistryError, SourceVersion,
};
use floe_model::schema::{
    Compatibility, JobError, JobOutput, Schema, SchemaId, SchemaJob, SchemaReference, SchemaType,
    Subject,
};

use super::*;

/// Tells schemas apart by their texts.
#[derive(Debug)]
struct ByText;

impl SchemaParsers for ByText {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        let mut digest = [0; 32];
        digest[..4].copy_from_slice(&crc32c::crc32c(format!("{job:?}").as_bytes()).to_le_bytes());

        Box::pin(ready(Ok(match job {
            SchemaJob::Compare { .. } => JobOutput::Compared(Vec::new()),
            SchemaJob::Expand(_) => JobOutput::Expanded(digest),
            _ => JobOutput::Normalized {
                digest,
                numbering: None,
                printed: None,
            },
        })))
    }
}

#[derive(Debug, Default)]
struct ModelSubject {
    versions: Vec<RegisteredSchema>,
    is_deleted: bool,
    level: Option<Compatibility>,
    first_version_reads: usize,
}

#[derive(Clone, Debug, Default)]
struct Model(Arc<Mutex<BTreeMap<Subject, ModelSubject>>>);

fn subject(name: &str) -> Subject {
    name.parse().unwrap()
}

fn schema(text: &str, referenced: &[&str]) -> Schema {
    let reference = |name: &&str| SchemaReference {
        name: (*name).to_owned(),
        subject: subject(name),
        version: 1,
    };
    Schema {
        schema_type: SchemaType::Json,
        text: text.into(),
        references: referenced.iter().map(reference).collect(),
    }
}

impl Model {
    fn edit(&self, name: &str, edit: impl FnOnce(&mut ModelSubject)) {
        edit(self.0.lock().entry(subject(name)).or_default());
    }

    fn add(&self, name: &str, id: u32, referenced: &[&str]) {
        let schema = schema(&format!("source {id}"), referenced);
        self.edit(name, |it| {
            it.versions.push(RegisteredSchema {
                id: SchemaId(id),
                guid: None,
                schema,
            })
        });
    }
}

impl SourceRegistries for Model {
    fn open(&self, _: &MirrorName) -> RegistryRead<'_, Option<Box<dyn SourceRegistry>>> {
        let registry: Box<dyn SourceRegistry> = Box::new(self.clone());
        Box::pin(ready(Ok(Some(registry))))
    }
}

impl SourceRegistry for Model {
    fn all_subjects(&self) -> RegistryRead<'_, Vec<String>> {
        Box::pin(ready(Ok(self
            .0
            .lock()
            .keys()
            .map(Subject::to_string)
            .collect())))
    }

    fn subjects_with(&self, _: SchemaId) -> RegistryRead<'_, Vec<String>> {
        let reason = "this registry lacks the route".to_owned();
        Box::pin(ready(Err(SourceRegistryError::Request(reason))))
    }

    fn numbers<'a>(&'a self, subject: &'a Subject, deleted: bool) -> RegistryRead<'a, Vec<u32>> {
        let all = self.0.lock();
        let count = if deleted || !all[subject].is_deleted {
            all[subject].versions.len()
        } else {
            0
        };
        Box::pin(ready(Ok(Vec::from_iter((1..).take(count)))))
    }

    fn read<'a>(&'a self, subject: &'a Subject, number: u32) -> RegistryRead<'a, SourceVersion> {
        self.edit(subject.as_str(), |it| {
            it.first_version_reads += usize::from(number == 1);
        });

        let found = self.0.lock()[subject].versions[number as usize - 1].clone();
        Box::pin(ready(Ok(SourceVersion {
            id: found.id,
            content: Ok(found),
        })))
    }

    fn level<'a>(
        &'a self,
        subject: Option<&'a Subject>,
    ) -> RegistryRead<'a, Option<Compatibility>> {
        Box::pin(ready(Ok(subject.and_then(|it| self.0.lock()[it].level))))
    }
}

impl Site {
    async fn register(&self, name: &str) -> u32 {
        let change = SchemaChange::Register(subject(name), schema(name, &[]));
        let reply = self.admin().schema_registry(change).await.unwrap().unwrap();
        reply.into_version().unwrap().registered.id.0
    }

    fn schema_text(&self, id: u32) -> Option<String> {
        let state = self.nodes.broker(1).metadata_state();
        Some(state.schemas().get(SchemaId(id))?.schema.text.to_string())
    }

    async fn receives_schema(&self, id: u32) {
        let text = format!("source {id}");
        eventually(&text, async || self.schema_text(id).as_ref() == Some(&text)).await;
    }
}

async fn with_registry() -> (Site, Site, Model) {
    let (old, mut new) = Site::pair(1, &[]).await;
    let model = Model::default();

    new.kill(1).await;
    let mut config = new.nodes.config(NodeId(1));
    config.schema_parsers = Some(Arc::new(ByText));
    config.mirror.sources = Some(new.source.clone());
    config.mirror.registries = Some(Arc::new(model.clone()));
    config.mirror.interval = Duration::from_millis(100);

    let gateway = start_with_gateway(
        &mut new.nodes,
        config,
        Env::real().unwrap(),
        GatewayLimits::default(),
    )
    .await;
    new.gateways.insert(1, gateway);
    new.reconnect(1).await;
    (old, new, model)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemas_follow_with_their_ids_and_a_failover_skips_the_next_ones() {
    let (old, new, model) = with_registry().await;
    let schemas = || Arc::clone(new.nodes.broker(1).metadata_state().schemas());
    model.add("z", 7, &[]);
    model.add("a", 9, &["z"]);
    new.add(Vec::new()).await.unwrap();
    new.receives_schema(9).await;
    assert!(new.register("early").await > 100_000_000);

    for level in [Compatibility::Full, Compatibility::None] {
        model.edit("a", |it| it.level = Some(level));
        eventually("the level", async || {
            schemas().compatibility(&subject("a")) == level
        })
        .await;
    }
    model.edit("a", |it| it.is_deleted = true);
    eventually("the deletion", async || {
        schemas().find(&subject("a"), None, false).is_err()
    })
    .await;

    // The source has been restored, so its ids are in the high range too.
    model.add("z", 500_000_000, &[]);
    new.receives_schema(500_000_000).await;
    new.fail_over().await;
    assert!(new.register("late").await > 500_100_000);

    model.edit("z", |it| it.is_deleted = true);
    for id in [10, 11] {
        model.add("z", id, &[]);
        new.receives_schema(id).await;
    }
    assert_eq!(schemas().find(&subject("z"), None, false).unwrap().0, 2);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicts_are_reported_and_overwrite_nothing() {
    let (old, new, model) = with_registry().await;
    assert_eq!(new.register("both").await, 1);
    let level = SchemaChange::SetCompatibility(Some(subject("both")), Some(Compatibility::Full));
    new.admin().schema_registry(level).await.unwrap().unwrap();

    model.add("same-id", 1, &[]);
    model.add("referrer", 2, &["same-id"]);
    model.add("both", 3, &[]);
    model.add("reused", 4, &[]);
    model.edit("both", |it| it.level = Some(Compatibility::None));
    new.add(Vec::new()).await.unwrap();
    for text in [
        "the id 1 belongs to another schema",
        "references version 1 of 'same-id', which is not copied",
        "version 1 of 'both' has another id",
        "conflicts with FULL",
    ] {
        new.status_says(text).await;
    }
    new.receives_schema(3).await;
    new.receives_schema(4).await;

    // The source deletes a version permanently, and uses its number again.
    model.edit("reused", |it| {
        it.versions[0].id = SchemaId(5);
        it.versions[0].schema = schema("source 5", &[]);
    });
    new.receives_schema(5).await;

    let state = new.nodes.broker(1).metadata_state();
    let (number, latest) = state.schemas().find(&subject("both"), None, false).unwrap();
    assert_eq!((number, latest.id), (1, SchemaId(1)));
    assert_eq!(
        state.schemas().compatibility(&subject("both")),
        Compatibility::Full
    );
    assert_eq!(
        [1, 2].map(|id| new.schema_text(id)),
        [Some("both".to_owned()), None]
    );

    for is_permanent in [false, true] {
        let deletion = SchemaChange::Delete {
            subject: subject("both"),
            version: None,
            is_permanent,
        };
        new.admin()
            .schema_registry(deletion)
            .await
            .unwrap()
            .unwrap();
    }
    eventually("the source's version", async || {
        let state = new.nodes.broker(1).metadata_state();
        state
            .schemas()
            .find(&subject("both"), Some(1), false)
            .is_ok_and(|it| it.1.id == SchemaId(3))
    })
    .await;
    old.stop(new).await;
}

/// An import that overlaps the permanent deletion of its subject would make the source's live version a deleted one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renumbered_version_is_not_imported_again_while_its_number_is_taken() {
    let (old, new, model) = with_registry().await;
    new.register("both").await;
    model.add("both", 3, &[]);
    model.add("both", 4, &[]);
    new.add(Vec::new()).await.unwrap();
    new.status_says("version 1 of 'both' has another id").await;

    let reads = || model.0.lock()[&subject("both")].first_version_reads;
    let reads_before = reads();
    for id in [5, 6, 7] {
        model.add("other", id, &[]);
        new.receives_schema(id).await;
    }

    assert_eq!(reads(), reads_before);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_needs_the_schemas_of_its_own_topics() {
    let (old, new, model) = with_registry().await;
    assert_eq!(new.register("local").await, 1);
    model.add("orders-value", 1, &[]);
    model.add("other-value", 1, &[]);
    new.add(Vec::new()).await.unwrap();
    new.status_says("'orders-value' conflicts").await;
    new.refuses_to_promote("the source's file): version 1 of 'orders-value'")
        .await;

    model.edit("orders-value", |it| {
        it.versions[0].id = SchemaId(2);
        it.versions[0].schema = schema("source 2", &[]);
    });
    new.receives_schema(2).await;
    new.begin_promotion(100, 25_000).await;
    assert_eq!(new.cutover().await, 0);
    old.stop(new).await;
}
