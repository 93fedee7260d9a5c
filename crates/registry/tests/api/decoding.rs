//! Decodes records with the cluster's registry, and with the same one as an external registry.

use floe_client::{Client, Message, Record, Start};
use floe_model::schema::{SchemaId, frame};
use floe_registry::{Decoder, Effort, ExternalRegistry, Registry};

use super::*;

/// Writes these values in a transaction, and reads them.
async fn written(client: &Client, values: &[Vec<u8>]) -> Vec<Message> {
    client
        .admin()
        .create_topic("t")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let mut producer = client.transactional_producer("p").build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    for value in values {
        transaction
            .enqueue("t", Record::new(value.clone()))
            .await
            .unwrap()
            .await
            .unwrap();
    }
    transaction.commit().await.unwrap();
    let mut reader = client
        .reader()
        .assign("t", 0, Start::Start)
        .build()
        .await
        .unwrap();
    let mut messages = Vec::new();
    while messages.len() < values.len() {
        messages.push(reader.next().await.unwrap().unwrap());
    }
    messages
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_complete_record_of_a_known_schema_is_decoded() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    api.register("a%2Fb", &record("Part", &["a"]))
        .await
        .unwrap();
    api.register("t-value", &whole("a/b", 1)).await.unwrap();
    // Records outlive the soft deletion of their schemas.
    api.ask("DELETE /subjects/t-value").await.unwrap();
    api.ask("DELETE /subjects/a%2Fb").await.unwrap();
    let client = Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();
    let framed = |id, payload: &[u8]| frame(SchemaId(id), payload);
    let messages = written(
        &client,
        &[
            framed(2, &[6]),
            framed(2, &[6, 6]),
            framed(9, &[6]),
            b"text".to_vec(),
            framed(1, &[1]),
        ],
    )
    .await;
    let external = ExternalRegistry::new(&format!("http://{}/", api.addr), None, None, &api.env);
    let (external, clock) = (
        Registry::External(Arc::new(external.unwrap())),
        api.env.clock,
    );
    let decoder = |registry: &Registry, effort| {
        Decoder::new(registry.clone(), Arc::new(InProcess), clock.clone(), effort)
    };
    for registry in [&Registry::Cluster(client.admin()), &external] {
        let decoded = decoder(registry, Effort::Thorough)
            .decode(&messages)
            .await
            .unwrap();
        let texts = Vec::from_iter(decoded.iter().map(|it| it.value_json()));
        assert_eq!(
            texts,
            [
                Some(r#"{"part":{"a":3}}"#),
                None,
                None,
                None,
                Some(r#"{"a":-1}"#)
            ]
        );
    }
    api.server.shutdown().await;
    assert!(
        decoder(&external, Effort::Thorough)
            .decode(&messages)
            .await
            .is_err()
    );
    assert!(
        decoder(&external, Effort::Strict)
            .decode(&messages)
            .await
            .is_err()
    );
    let shown = decoder(&external, Effort::Bounded)
        .decode(&messages)
        .await
        .unwrap();
    assert!(format!("{:?}", shown[0]).contains("cannot use the schema registry"));
    cluster.stop().await;
}
