//! The Protobuf schemas and records that Java's serializer, Kafka Connect and `protoc` produce.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use floe_model::schema::DecodedJson;

use super::*;

const MAP: &str = "map<string, string> labels = 1;";
const ENTRY: &str = "repeated LabelsEntry labels = 1;
    message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn account(labels: &str) -> ResolvedSchema {
    proto3(&format!(
        "package bank; message Account {{ {labels}
            message Deposit {{ int32 deposited = 1; }}
            message Withdrawal {{ int32 withdrawn = 1; string place = 2; }} }}"
    ))
}

fn numbering(schema: &ResolvedSchema) -> Option<String> {
    match run(&SchemaJob::Normalize(schema.clone())) {
        Ok(JobOutput::Normalized { numbering, .. }) => numbering.map(|it| to_hex(&it)),
        other => panic!("{other:?}"),
    }
}

/// The schema with its normal form as its text.
pub(super) fn printed(schema: &ResolvedSchema) -> ResolvedSchema {
    match run(&SchemaJob::Print(schema.clone())) {
        Ok(JobOutput::Printed(text)) => ResolvedSchema {
            text: text.into(),
            ..schema.clone()
        },
        other => panic!("{other:?}"),
    }
}

fn decoded(schema: ResolvedSchema, payload: &[u8]) -> DecodedJson {
    let payloads = vec![payload.to_vec()];
    match run(&SchemaJob::Decode { schema, payloads }) {
        Ok(JobOutput::Decoded(mut results)) => results.remove(0).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_round_trip(schema: &ResolvedSchema, document: &str) {
    let payload = encode(schema, document).unwrap();
    assert_eq!(decode(schema, &payload), Ok(quotes(document)));
}

#[test]
fn the_numberings_are_pinned() {
    let implied = Some(sha256(
        "bank.Account.Deposit 0\nbank.Account.Withdrawal 1\n",
    ));
    assert_eq!(numbering(&account(MAP)), implied);
    assert_eq!(numbering(&printed(&account(ENTRY))), implied);

    let explicit = Some(sha256(
        "bank.Account.Deposit 1\nbank.Account.Withdrawal 2\n",
    ));
    let descriptor = serialize(&account(MAP));
    assert_eq!(numbering(&account(ENTRY)), explicit);
    assert_eq!(
        numbering(&account(&ENTRY.replace("Labels", "labels"))),
        explicit
    );
    assert_eq!(numbering(&descriptor), explicit);
    assert_eq!(
        numbering(&proto(&normalize(&descriptor).1.unwrap())),
        explicit
    );

    assert_eq!(
        numbering(&proto3(&format!("message M {{ message N {{}} {MAP} }}"))),
        None
    );
}

#[test]
fn records_have_the_indexes_of_the_text() {
    for (labels, index) in [(MAP, 1), (ENTRY, 2)] {
        let document = "{'withdrawn':5,'place':'x'}";
        let payload = encode_as(&account(labels), Some("Account.Withdrawal"), document).unwrap();

        assert_eq!(payload[..3], [4, 0, 2 * index]);
        assert_eq!(decoded(account(labels), &payload), quotes(document).into());
    }
}

#[test]
fn a_record_that_could_be_another_message_has_a_warning() {
    let both = decoded(account(MAP), &[4, 0, 2, 8, 5]);
    let readings = "{'@ambiguous':{'bank.Account.Withdrawal':{'withdrawn':5,'place':''},\
        'bank.Account.Deposit':{'deposited':5}}}";
    assert_eq!(both.text, quotes(readings));
    assert_has(&both.warning.unwrap(), "Python means bank.Account.Deposit");

    let agreed = decoded(account(ENTRY), &[4, 0, 2, 8, 5]);
    assert_eq!(agreed.text, quotes("{'deposited':5}"));
    assert_has(&agreed.warning.unwrap(), "for bank.Account.Withdrawal");

    let only_the_other = decoded(account(ENTRY), &[4, 0, 2, 18, 1, b'x']);
    assert_has(
        &only_the_other.warning.unwrap(),
        "shown as bank.Account.Withdrawal",
    );
}

#[test]
fn undefined_options_are_kept_as_text() {
    let text = "option (a) = 101; option plain = 'a-102';
        message M { option (a).b = -103; extensions 9 to 10 [(a) = 104];
            optional int32 f = 1 [deprecated = true, (confluent.field_meta) = { params: [{ key: 'a . b', n: -105 }] }];
            oneof o { option (a) = 106.5; int32 g = 2; } }
        extend M { optional int32 x = 9 [(a) = 107]; }
        enum E { option (a) = E108; B = 1 [(a) = 109]; A = 0; }
        service S { option (a) = 110; rpc R(M) returns (M) { option (a) = 111; } }";
    let schema = proto(text);

    for number in 101..=111 {
        let changed = proto(&text.replace(&number.to_string(), "1"));
        assert_ne!(digest(&changed), digest(&schema), "{number}");
    }
    assert_has(&printed(&schema).text, r#"{ key: "a . b", n: -105 }"#);
    assert_eq!(digest(&printed(&schema)), digest(&schema));

    assert_round_trip(&schema, "{'f':3}");
    assert_round_trip(&serialize(&schema), "{'f':3}");
    assert_has(&refusal(&proto(&text.replace("true", "7"))), "deprecated");
    assert_has(
        &refusal(&proto(&text.replace("int32 g", "Nope g"))),
        "'Nope' is not defined",
    );
}

#[test]
fn a_package_may_have_hyphens_and_leading_digits() {
    let schema = proto3(
        "package my-db.2024; option go_package = 'a-b.1'; message M { N n = 1; } message N {}",
    );

    let normal = printed(&schema);
    assert_has(&normal.text, ".my-db.2024.N n = 1;");
    assert_has(&normal.text, "\"a-b.1\"");
    assert_eq!(digest(&normal), digest(&schema));
    assert_eq!(digest(&serialize(&schema)), digest(&schema));

    assert_round_trip(&schema, "{'n':{}}");
    assert_has(
        &refusal(&proto3("message M { int32 a-b = 1; }")),
        "not a valid name",
    );
}

#[test]
fn fields_may_have_similar_names() {
    let schema = proto3(
        "message M { string _id = 1; optional string id = 2; string user_name = 3; map<string, int32> username = 4;
            int64 op = 5; int64 __op = 6; }",
    );
    assert_round_trip(
        &schema,
        "{'_id':'a','id':'b','user_name':'c','username':{'d':1},'op':'2','__op':'3'}",
    );
    assert_eq!(
        encode(&schema, "{'__op':9007199254740993.0}").unwrap(),
        encode(&schema, "{'Op':'9007199254740993'}").unwrap()
    );

    let descriptor = serialize(&schema);
    let bytes = BASE64_STANDARD.decode(&*descriptor.text).unwrap();
    assert_has(&String::from_utf8_lossy(&bytes), "\x04__op");
    assert_eq!(digest(&descriptor), digest(&schema));

    let equal_in_json = "message M { optional int32 a_b = 1; optional int32 aB = 2; }";
    assert_round_trip(&proto(equal_in_json), "{'a_b':1,'aB':2}");
    assert_has(&refusal(&proto3(equal_in_json)), "JSON name");
    assert!(
        run(&SchemaJob::Normalize(proto3(
            "message M { int32 a = 1; int32 a = 2; }"
        )))
        .is_err()
    );
}

#[test]
fn an_any_that_the_schema_does_not_describe_keeps_its_bytes() {
    let schema = proto3(
        "import 'google/protobuf/any.proto';
        message M { google.protobuf.Any one = 1; repeated google.protobuf.Any list = 2; map<int32, google.protobuf.Any> by = 3; }
        message N { google.protobuf.Any inner = 1; }",
    );
    for any in [
        "{}",
        "{'@type':'x/Unknown','@value':'CAU='}",
        "{'@type':'x/N','@value':'EAU='}",
        "{'@type':'x/N','inner':{}}",
    ] {
        assert_round_trip(
            &schema,
            &format!("{{'one':{any},'list':[{any}],'by':{{'7':{any}}}}}"),
        );
    }

    let mistyped = encode(&schema, "{'list':[{'@type':'x/Unknown','value':'abcd'}]}");
    assert_has(
        &mistyped.unwrap_err(),
        "$.list[0]: the schema does not define the type",
    );
}

#[test]
fn wrappers_show_numbers_that_are_not_finite() {
    let schema = proto3(
        "import 'google/protobuf/wrappers.proto';
        message M { google.protobuf.DoubleValue d = 1; google.protobuf.FloatValue f = 2; google.protobuf.Int64Value i = 3; }",
    );
    for number in ["'NaN'", "'Infinity'", "'-Infinity'", "0.0", "0.1"] {
        assert_round_trip(&schema, &format!("{{'d':{number},'f':{number},'i':'0'}}"));
    }
}

#[test]
fn a_oneof_takes_one_field() {
    let schema = proto3("message M { oneof o { int32 a = 1; M b = 2; } }");
    assert_eq!(encode(&schema, "{'a':0,'b':null}"), Ok(vec![0, 8, 0]));
    assert_has(&encode(&schema, "{'a':0,'b':{}}").unwrap_err(), "oneof 'o'");
}

#[test]
fn descriptors_keep_the_options_that_connect_does_not_import() {
    use prost::Message as _;
    use prost_reflect::prost_types::FileDescriptorProto;
    use prost_reflect::{DynamicMessage, ReflectMessage as _};

    let sent_by_connect = |scale: u32| {
        let served = serialize(&proto3(&format!(
            "message M {{ bytes price = 1 [(other) = 1, (confluent.field_meta) = {{
                params: [{{ key: 'precision', value: '9' }}, {{ key: 'scale', value: '{scale}' }}] }}]; }}"
        )));
        let bytes = BASE64_STANDARD.decode(&*served.text).unwrap();
        let descriptor = FileDescriptorProto::default().descriptor();
        let mut file = DynamicMessage::decode(descriptor, bytes.as_slice()).unwrap();
        file.clear_field_by_name("dependency");
        proto(&BASE64_STANDARD.encode(file.encode_to_vec()))
    };

    let stored = normalize(&sent_by_connect(2)).1.unwrap();
    assert_has(&stored, r#"{ key: "scale", value: "2" }"#);
    assert_eq!(digest(&proto(&stored)), digest(&sent_by_connect(2)));
    assert_ne!(digest(&proto(&stored)), digest(&sent_by_connect(4)));
}

#[test]
fn a_zero_keeps_its_sign() {
    let schema = proto3(
        "import 'google/protobuf/wrappers.proto'; import 'google/protobuf/struct.proto'; import 'google/protobuf/any.proto';
        message M { google.protobuf.DoubleValue a = 1; google.protobuf.FloatValue b = 2; double c = 3; float d = 4;
            map<string, double> e = 5; repeated float f = 6; google.protobuf.Value g = 7; google.protobuf.Any h = 8; }",
    );
    let document = "{'a':Z,'b':Z,'c':Z,'d':Z,'e':{'k':Z},'f':[Z],'g':Z,\
        'h':{'@type':'x/google.protobuf.FloatValue','value':Z}}";

    for zero in ["0.0", "-0.0"] {
        assert_round_trip(&schema, &document.replace('Z', zero));
    }
}

#[test]
fn members_are_not_merged_and_times_are_not_cut() {
    let schema = proto3(
        "import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto'; import 'google/protobuf/any.proto';
        message M { map<int32, int32> by_id = 1; map<uint64, M> inner = 2; map<string, int32> named = 3;
            google.protobuf.Timestamp at = 4; repeated google.protobuf.Duration spans = 5; google.protobuf.Any any = 6; }",
    );

    for (document, reason) in [
        (
            "{'by_id':{'1':1,'01':2}}",
            "$.by_id: '01' and '1' are the same key",
        ),
        ("{'inner':{'1':{},'+1':{}}}", "the same key"),
        ("{'by_id':{},'byId':{}}", "the same key"),
        ("{'at':'2026-01-01T00:00:00.1234567891Z'}", "nanosecond"),
        ("{'at':'2016-12-31T23:59:60Z'}", "leap second"),
        ("{'spans':['0.0000000001s']}", "nanosecond"),
        (
            "{'any':{'@type':'x/google.protobuf.Duration','value':'0.0000000001s'}}",
            "nanosecond",
        ),
    ] {
        assert_has(&encode(&schema, document).unwrap_err(), reason);
    }

    let exact = "{'by_id':{'01':1},'named':{'1':1,'01':2},'spans':['0.1234567890s']}";
    encode(&schema, exact).unwrap();
}
