//! Input at and beyond the limits, on a thread with the documented stack.

use super::*;
use crate::STACK_BYTES;
use crate::limits::{JSON_DEPTH_MAX, PROTO_DEPTH_MAX, WALK_DEPTH_MAX};

/// Half of the stack leaves a margin for other compilers and platforms.
pub(super) fn on_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES / 2);
    thread.spawn(test).unwrap().join().unwrap();
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// The record `T{levels}`, in which each level has the given fields of the level below.
fn avro_tower(levels: usize, bottom: &str, fields: &[&str]) -> ResolvedSchema {
    let types = joined(levels + 1, |level| {
        let fields = match level {
            0 => bottom.to_owned(),
            _ => joined(fields.len(), |it| {
                format!(
                    "{{'name':'{}','type':'T{}','default':{{}}}}",
                    fields[it],
                    level - 1
                )
            }),
        };
        format!(
            "{{'name':'f{level}','type':{{'type':'record','name':'T{level}','fields':[{fields}]}}}}"
        )
    });
    let all = avro(&format!(
        "{{'type':'record','name':'All','fields':[{types}]}}"
    ));
    importing(avro(&format!("'T{levels}'")), "All", &all)
}

/// Definitions from `d0` on, in which `NEXT` refers to the following one.
fn json_tower(levels: usize, level: &str, bottom: &str) -> ResolvedSchema {
    let definitions = joined(levels, |it| {
        let next = format!("{{'$ref':'#/definitions/d{}'}}", it + 1);
        format!("'d{it}':{}", level.replace("NEXT", &next))
    });
    json(&format!(
        "{{'$ref':'#/definitions/d0','definitions':{{{definitions},'d{levels}':{bottom}}}}}"
    ))
}

#[test]
fn avro_nesting_is_limited() {
    on_stack(|| {
        let maps = |depth| avro(&nested("{'type':'map','values':", "'int'", "}", depth));
        let document = nested("{'a':", "1", "}", JSON_DEPTH_MAX);
        let payload = encode(&maps(JSON_DEPTH_MAX), &document).unwrap();
        assert_eq!(
            decode(&maps(JSON_DEPTH_MAX), &payload),
            Ok(quotes(&document))
        );
        assert_has(&refusal(&maps(JSON_DEPTH_MAX + 1)), "deeper than 120");
        let list = avro("{'type':'record','name':'L','fields':[{'name':'n','type':['null','L']}]}");
        let links = |count| [vec![2; count], vec![0]].concat();
        assert!(decode(&list, &links(JSON_DEPTH_MAX - 1)).is_ok());
        for count in [JSON_DEPTH_MAX, 100_000] {
            assert_has(
                &decode(&list, &links(count)).unwrap_err(),
                "deeper than 120",
            );
        }
        let endless =
            avro("{'type':'record','name':'L','fields':[{'name':'n','type':'L','default':{}}]}");
        assert_has(&decode(&endless, &[]).unwrap_err(), "deeper than");
        assert_has(&encode(&endless, "{}").unwrap_err(), "deeper than");
        let chain = |bottom| avro_tower(WALK_DEPTH_MAX, bottom, &["a"]);
        assert_compares(
            &chain(""),
            &chain("{'name':'x','type':'int'}"),
            "too complex",
        );
        assert_compares(&chain(""), &chain(""), "");
    });
}

#[test]
fn avro_expansion_is_limited() {
    on_stack(|| {
        let nulls = avro("{'type':'array','items':'null'}");
        assert_has(
            &decode(&nulls, b"\xfe\xff\xff\xff\x0f\x00").unwrap_err(),
            "more than 16 MiB",
        );
        let doubling = |bottom| avro_tower(60, bottom, &["a", "b"]);
        assert_has(&decode(&doubling(""), &[]).unwrap_err(), "more than 16 MiB");
        let text = format!(
            "{{'name':'x','type':'string','default':'{}'}}",
            "x".repeat(10_000)
        );
        assert_has(&encode(&doubling(&text), "{}").unwrap_err(), "steps");
        assert_compares(&doubling(""), &doubling("{'name':'x','type':'int'}"), "");
        assert_compares(
            &doubling("{'name':'x','type':'int'}"),
            &doubling(""),
            "T0.x: ",
        );
    });
}

#[test]
fn output_is_limited() {
    let mut writer = crate::json_text::Writer::default();
    let key = "k".repeat(1 << 20);
    let error = (0..16).find_map(|_| writer.key(&key).err()).unwrap();
    assert_has(&error.to_string(), "more than 16 MiB");
    let fields = joined(50, |it| format!("{{'name':'f{it}','type':'int'}}"));
    let record = |fields: &str| {
        avro(&format!(
            "{{'type':'record','name':'R','fields':[{fields}]}}"
        ))
    };
    assert_eq!(compare(&record(&fields), &record("")).len(), 20);
}

#[test]
fn json_schema_nesting_is_limited() {
    on_stack(|| {
        let arrays = |depth| json(&nested("{'items':", "false", "}", depth));
        let document = |depth| nested("[", "", "]", depth);
        assert!(encode(&arrays(JSON_DEPTH_MAX), &document(JSON_DEPTH_MAX)).is_ok());
        assert_has(&refusal(&arrays(JSON_DEPTH_MAX + 1)), "deeper than 120");
        assert_has(
            &decode(&json("{}"), document(9999).as_bytes()).unwrap_err(),
            "deeper than 120",
        );
        assert_has(&refusal(&json_tower(200, "NEXT", "{}")), "deeper than 128");
        let chain = |bottom| json_tower(WALK_DEPTH_MAX + 1, "{'items':NEXT}", bottom);
        assert_compares(&chain("{'minimum':1}"), &chain("false"), "too complex");
        let recursive = json_tower(
            30,
            "{'anyOf':[NEXT]}",
            "{'type':'array','items':{'$ref':'#'}}",
        );
        assert!(encode(&recursive, &document(10)).is_ok());
        assert_has(
            &encode(&recursive, &document(20)).unwrap_err(),
            "deeper than 1000",
        );
    });
}

#[test]
fn json_schema_expansion_is_limited() {
    assert_has(
        &refusal(&json_tower(40, "{'allOf':[NEXT,NEXT]}", "{}")),
        "expand to more than",
    );
    let doubling = |bottom| json_tower(40, "{'allOf':[{'items':NEXT},{'items':NEXT}]}", bottom);
    let document = nested("[", &format!("'{}'", "x".repeat(10_000)), "]", 40);
    assert_has(
        &encode(&doubling("{}"), &document).unwrap_err(),
        "too complex to validate",
    );
    assert_compares(&doubling("{'minimum':1}"), &doubling("{'minimum':2}"), "");
    let backtracking = json("{'pattern':'^(a|aa)+(?=b)\\\\1$'}");
    assert!(encode(&backtracking, &format!("'{}'", "a".repeat(80))).is_err());
}

#[test]
fn protobuf_nesting_is_limited() {
    on_stack(|| {
        let messages = |depth| proto3(&nested("message M {", "", "}", depth));
        let deepest = messages(PROTO_DEPTH_MAX - 1);
        assert_eq!(digest(&serialize(&deepest)), digest(&deepest));
        assert_has(&refusal(&messages(10_000)), "deeper than 32");
        for option in [
            format!("(o) = {{ {} }}", nested("m <", "", ">", 10_000)),
            format!("(o){} = 1", ".m".repeat(10_000)),
        ] {
            assert_has(
                &refusal(&proto3(&format!("option {option};"))),
                "deeper than 32",
            );
        }
        let list = proto3(
            "import 'google/protobuf/any.proto'; message M { M m = 1; google.protobuf.Any a = 2; }",
        );
        assert!(encode(&list, &nested("{'m':", "{}", "}", 99)).is_ok());
        assert_has(
            &encode(&list, &nested("{'m':", "{}", "}", 119)).unwrap_err(),
            "recursion limit",
        );
        let mut payload = Vec::new();
        for _ in 0..200 {
            let (type_url, value) = ("x/M".into(), std::mem::take(&mut payload));
            prost::encoding::message::encode(
                2,
                &prost_reflect::prost_types::Any { type_url, value },
                &mut payload,
            );
        }
        payload.insert(0, 0);
        assert_has(&decode(&list, &payload).unwrap_err(), "deeper than 120");
    });
}
