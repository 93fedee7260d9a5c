//! Normal forms, descriptors, compatibility and records of Protobuf.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::protobuf_clients::printed;
use super::*;

pub(super) const PROTO3: &str = "syntax = 'proto3'; package shop;
    import 'google/protobuf/timestamp.proto'; import 'google/protobuf/any.proto';
    import 'google/protobuf/struct.proto';
    message Order { // A comment.
        map<string, Item> items = 3; int64 id = 1; int32 item_count = 2;
        message Item { repeated float sizes = 1; }
        map<int32, bytes> blobs = 4;
        oneof payment { string card = 6; State state = 5; }
        optional bool gift = 7 [json_name = 'present', deprecated = true];
        google.protobuf.Timestamp at = 8; google.protobuf.Any extra = 9; google.protobuf.Value free = 10;
        reserved 21, 20; reserved 'old';
    }
    enum State { option allow_alias = true; NEW = 0; OPEN = 0; PAID = 1; }
    service Shop { rpc Watch(Order) returns (stream Order.Item); }";

pub(super) const PROTO2: &str = r#"package legacy;
    import "google/protobuf/descriptor.proto";
    option java_package = "a\"b"; option (tags) = "x"; option (tags) = "y";
    extend google.protobuf.FileOptions { repeated string tags = 50000; }
    extend google.protobuf.FieldOptions { optional Rule rule = 50000; }
    extend google.protobuf.ExtensionRangeOptions { optional sint32 level = 50000; }
    message Rule { optional double max = 1; map<string, int32> by = 2; optional Level level = 3; }
    enum Level { LOW = -1; HIGH = 2 [deprecated = true]; reserved 5 to max; }
    message Old {
        required string a = 1 [default = "é\n", (rule).max = -1.5, (rule).level = HIGH];
        optional bytes b = 2 [default = "\000\377", (rule) = { by { key: "z" value: 1 } by { key: "a" value: 2 } }];
        optional float c = 3 [default = -inf]; optional Level d = 4 [default = HIGH];
        message First {}
        repeated group Part = 5 { optional double e = 1 [default = 1e30]; }
        oneof choice { group Left = 7 {} int32 right = 6; }
        repeated int32 f = 8 [packed = true];
        extensions 100 to 199 [(level) = -3]; extensions 1000 to max;
        extend Old { optional int32 inner = 100 [default = 5]; }
    }
    extend Old { optional group Outer = 101 { optional int32 g = 1; } }"#;

fn edited(schema: &ResolvedSchema, edit: impl FnOnce(&mut FileDescriptorProto)) -> ResolvedSchema {
    let bytes = BASE64_STANDARD.decode(&*serialize(schema).text).unwrap();
    let mut file = FileDescriptorProto::decode(&*bytes).unwrap();
    edit(&mut file);
    proto(&BASE64_STANDARD.encode(file.encode_to_vec()))
}

#[test]
fn the_normal_forms_are_pinned() {
    let goldens = [include_str!("normal3.proto"), include_str!("normal2.proto")];
    for (text, golden) in [PROTO3, PROTO2].into_iter().zip(goldens) {
        let descriptor = serialize(&proto(text));
        assert_eq!(&*printed(&descriptor).text, golden);
        assert_eq!(digest(&descriptor), sha256(golden));
        assert_eq!(
            digest(&proto(&normalize(&descriptor).1.unwrap())),
            sha256(golden)
        );
        assert_eq!(normalize(&proto(text)), (sha256(golden), None));
        assert_eq!(digest(&proto(golden)), sha256(golden));
    }
}

#[test]
fn respelling_keeps_the_digest() {
    let original = digest(&proto(PROTO3));
    let as_clients_send = edited(&proto(PROTO3), |file| {
        file.name = Some("any/name.proto".into());
        let fields = file.message_type[0].field.iter_mut();
        fields
            .filter(|it| it.name() != "gift")
            .for_each(|it| it.json_name = None);
    });
    assert_eq!(digest(&as_clients_send), original);
    assert_eq!(
        digest(&proto(&PROTO3.replace("State state", ".shop.State state"))),
        original
    );
    assert_ne!(
        digest(&proto(&PROTO3.replace("present", "other"))),
        original
    );
    let message = |body: &str| digest(&proto3(&format!("message M {{ {body} }}")));
    let (a, b) = ("map<int32, int32> a = 1;", "map<int32, int32> b = 2;");
    assert_eq!(message(&format!("{a} {b}")), message(&format!("{b} {a}")));
    let explicit = "repeated AEntry a = 1; message AEntry { option map_entry = true; int32 key = 1; int32 value = 2; }";
    assert_eq!(message(explicit), message(a));
    // These give `N` different indexes.
    assert_ne!(
        message(&format!("{a} message N {{}}")),
        message(&format!("message N {{}} {a}"))
    );
}

#[test]
fn imports_may_be_text_descriptors_or_built_in() {
    let time = proto3(
        "package google.protobuf; message Timestamp { int64 seconds = 1; int32 nanos = 2; }",
    );
    let inner = proto3(
        "import 'google/protobuf/timestamp.proto'; message A { google.protobuf.Timestamp t = 1; }",
    );
    let inner = importing(inner, "google/protobuf/timestamp.proto", &serialize(&time));
    let outer = proto3("import 'x/a.proto'; message B { A a = 1; }");
    let as_text = importing(outer.clone(), "x/a.proto", &inner);
    let as_descriptors = serialize(&importing(outer, "x/a.proto", &serialize(&inner)));
    assert_eq!(digest(&as_text), digest(&as_descriptors));
    let shown = decode(&as_descriptors, b"\x00\x0a\x02\x0a\x00");
    assert_eq!(shown, Ok(quotes("{'a':{'t':'1970-01-01T00:00:00Z'}}")));

    let types = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text \
        money month phone_number postal_address quaternion timeofday";
    let imports: String = types
        .split(' ')
        .map(|it| format!("import 'google/type/{it}.proto';"))
        .collect();
    let all = proto3(&format!(
        "{imports} import 'confluent/meta.proto'; import 'confluent/types/decimal.proto';
        import 'confluent/type/variant.proto';
        message M {{ confluent.type.Decimal d = 1 [(confluent.field_meta) = {{
            params: [{{ key: 'scale', value: '2' }}, {{ key: 'precision', value: '8' }}], tags: ['PII'] }}]; }}"
    ));
    assert_eq!(digest(&serialize(&all)), digest(&all));
}

#[test]
fn errors_name_the_place_and_the_reason() {
    let looped = proto3("import 'a';");
    let map = proto3("message M { map<int32, int32> m = 1; }");
    for (schema, expected) in [
        (proto(" "), "the schema is empty"),
        (
            proto3("\nmessage M { int32 a 1; }"),
            "line 2, column 21: expected '='",
        ),
        (
            proto3("\nmessage M { Nope a = 1; }"),
            "line 2, column 13: name 'Nope' is not defined",
        ),
        (
            proto3("import 'a.proto';"),
            "import 'a.proto': the file is neither",
        ),
        (
            importing(looped.clone(), "a", &looped),
            "reference 'a', import 'a': the imports form a cycle",
        ),
        (proto("edition = '2023';"), "editions are not supported"),
        (
            proto3("message M { option map_entry = true; }"),
            "M: a map entry has only",
        ),
        (
            edited(&map, |it| it.syntax = Some("editions".into())),
            "editions are not supported",
        ),
        (
            edited(&map, |it| it.package = Some("a; b".into())),
            "not a valid name",
        ),
        (
            edited(&map, |it| it.message_type[0].nested_type[0].field.clear()),
            "a map entry has only",
        ),
        (
            edited(&map, |it| it.message_type[0].field[0].label = None),
            "M.m: the map entry",
        ),
    ] {
        assert_has(&refusal(&schema), expected);
    }
}

/// The body of the reader's and of the writer's message, and the expected message.
#[rustfmt::skip]
const EVOLUTIONS: &[(&str, &str, &str)] = &[
    ("optional int32 b = 2;", "optional int32 a = 1;", ""),
    ("optional uint64 b = 1;", "optional bool a = 1;", ""),
    ("optional E a = 1; enum E { X = 0; }", "optional int32 a = 1;", ""),
    ("optional bytes a = 1;", "repeated string a = 1;", ""),
    ("optional sint32 a = 1;", "optional int32 a = 1;", "p.M.a: field 1 is sint32 in the reader's schema"),
    ("optional double a = 1;", "optional float a = 1;", "cannot read float"),
    ("optional int32 a = 1;", "repeated int32 a = 1;", "cannot read repeated int32"),
    ("optional bytes a = 1;", "optional M a = 1;", "cannot read p.M"),
    ("optional N a = 1; message N {}", "optional M a = 1;", "cannot read p.M"),
    ("map<int64, M> b = 1;", "map<int32, M> a = 1;", ""),
    ("map<int32, string> a = 1;", "map<int32, M> a = 1;", "cannot read map<int32, p.M>"),
    ("required int32 a = 1;", "", "the reader's schema requires"),
    ("", "required int32 a = 1;", "the writer's schema requires"),
    ("oneof o { int32 a = 1; int32 b = 2; }", "optional int32 a = 1;", ""),
    ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", ""),
    ("oneof o { int32 a = 1; }", "oneof o { int32 a = 1; int32 b = 2; }", "p.M.b: the field is in the oneof 'o'"),
    ("oneof o { int32 a = 1; int32 b = 2; }", "optional int32 a = 1; optional int32 b = 2;", "p.M.o: "),
    ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; } optional int32 b = 2;", "together"),
];

#[test]
fn evolutions_have_the_same_result_behind_a_reference() {
    let plain = |body: &str| proto(&format!("package p; message M {{ {body} }}"));
    let outer = proto3("import 'm'; message Outer { map<string, p.M> m = 1; }");
    let hidden = |body: &str| importing(outer.clone(), "m", &plain(body));
    for (reader, writer, expected) in EVOLUTIONS {
        assert_compares(&plain(reader), &plain(writer), expected);
        assert_compares(&hidden(reader), &hidden(writer), expected);
    }
    assert_compares(&plain("message N {}"), &plain("enum E { X = 0; }"), "");
    assert_compares(
        &plain(""),
        &plain("message N {}"),
        "p.M.N: the writer's schema has this message",
    );
    assert_compares(
        &proto3("package a;"),
        &proto3("package b;"),
        "package: it is 'a'",
    );
}

#[test]
fn records_convert_in_both_directions() {
    let schema = proto(PROTO3);
    let empty = "{'id':'0','item_count':0,'items':{},'blobs':{}}";
    assert_eq!(decode(&schema, &[0]), Ok(quotes(empty)));
    assert_eq!(decode(&schema, &[2, 0]), Ok(quotes(empty)));
    let full = "{'id':'9007199254740993','item_count':1,'items':{'a':{'sizes':[0.1,'NaN']},'b':{'sizes':[]}},\
        'blobs':{'1':'','2':'YQ==','3':'','10':''},'state':'PAID','gift':false,'at':'2024-05-17T13:45:00Z',\
        'extra':{'@type':'x/google.protobuf.Struct','value':{'a':1.0,'b':2.0,'c':3.0,'d':4.0}},'free':{'k':[null,true]}}";
    let payload = encode(&schema, full).unwrap();
    assert_eq!(decode(&schema, &payload), Ok(quotes(full)));
    assert_eq!(encode(&schema, full).unwrap(), payload);
    let old = "{'a':'x','part':[{'e':1.0}],'f':[1,2],'[legacy.Old.inner]':3}";
    let payload = encode_as(&proto(PROTO2), Some("legacy.Old"), old).unwrap();
    assert_eq!(decode(&proto(PROTO2), &payload), Ok(quotes(old)));
}

#[test]
fn nested_messages_are_found_with_and_without_counting_map_entries() {
    let schema = proto(PROTO3);
    assert_eq!(
        encode_as(&schema, Some("Order.Item"), "{}").unwrap(),
        [4, 0, 0]
    );
    for indexes in [[4, 0, 2], [4, 0, 0]] {
        assert_eq!(decode(&schema, &indexes), Ok(quotes("{'sizes':[]}")));
    }
}

#[test]
fn records_that_do_not_match_are_errors() {
    for (payload, expected) in [
        (&b""[..], "message indexes: they are missing"),
        (b"\x02\x02", "no message at [1]"),
        (b"\x00\x08", "$: "),
        (b"\x00\x58\x01", "$: the record has field 11"),
    ] {
        assert_has(&decode(&proto(PROTO3), payload).unwrap_err(), expected);
    }
    assert_has(
        &encode(&proto(PROTO3), "{'x':1}").unwrap_err(),
        "$.x: unrecognized field name 'x'",
    );
    assert!(encode(&proto(PROTO3), "{'item_count':3000000000}").is_err());
    assert_has(
        &encode_as(&proto(PROTO2), Some("Old"), "{}").unwrap_err(),
        "$.a: the required field",
    );
}
