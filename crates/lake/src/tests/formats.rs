//! What tables store of Floe's own, which every later release must read.

use floe_model::schema::{ScalarType, ValueType};

use super::topic::field;
use super::{TABLE, World};
use crate::rows::columns::Columns;
use crate::table::position::Position;

const POSITION_1: &str = concat!(
    r#"{"version":1,"topic":"positions","cluster_id":"cluster","topic_id":"0","generation":0,"#,
    r#""plain_subject":null,"partitions":["#,
    r#"{"next_offset":1,"history":0,"last":{"offset":0,"leader_epoch":1,"hash":"66380486ef2dbc50f623417da23318e1"}},"#,
    r#"{"next_offset":0,"history":0,"last":null}],"#,
    r#""undecoded_rows":0,"skipped_offsets":0,"skipped_ranges":[],"swept_at_ms":0}"#,
);
const COLUMNS_1: &str =
    r#"{"fields":{"16":"number","17":"price","18":"stops","20":"lat"},"json":[]}"#;

#[tokio::test(start_paused = true)]
async fn the_properties_of_version_1_are_written_and_read() {
    let world = World::new(1);
    world.topic.produce(1, 2);
    world.export().await.unwrap();

    let mut position = world.table().await.position;
    position.swept_at_ms = 0;
    assert_eq!(position.to_json(), POSITION_1);
    assert_eq!(Position::parse(POSITION_1), Ok(position));

    let objects = world.bucket.objects.lock();
    let metadata = &objects[&format!("{TABLE}/metadata/v2.metadata.json")];
    let metadata: serde_json::Value = serde_json::from_slice(metadata).unwrap();
    assert_eq!(metadata["properties"]["floe.columns"], COLUMNS_1);
}

#[test]
fn the_position_of_a_later_release_is_refused() {
    let refusal = Position::parse(r#"{"version": 2, "partitions": "other"}"#).unwrap_err();
    assert!(refusal.contains("upgrade"), "{refusal}");
}

#[test]
fn a_dropped_column_does_not_give_its_id_to_a_new_one() {
    let text = ValueType::Scalar(ScalarType::String);
    let mut columns = Columns::fixed();
    columns.grow(&[field("address", text.clone())]);
    let dropped = columns.top.pop().unwrap();

    columns.grow(&[field("city", text)]);
    assert_eq!(columns.top.last().unwrap().id, dropped.id + 1);
}
