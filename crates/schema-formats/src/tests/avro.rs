//! Normal forms, compatibility and records of Avro.

use super::*;

pub(super) const ORDER: &str = "{'type':'record','name':'Order','namespace':'shop','doc':'An order','aliases':['Sale'],'fields':[
    {'name':'id','type':{'type':'long'},'order':'ascending'},
    {'name':'note','type':['null',{'type':'string','avro.java.string':'String'}],'default':null},
    {'name':'state','type':{'type':'enum','name':'State','symbols':['NEW','PAID']},'default':'NEW'},
    {'name':'price','type':{'type':'bytes','logicalType':'decimal','precision':9,'scale':2}},
    {'name':'rates','type':{'type':'map','values':'double'},'default':{'a':1.0}},
    {'name':'parts','type':{'type':'array','items':'Order'},'default':[]}]}";

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

fn logical(base: &str, name: &str) -> String {
    format!("{{'type':'{base}','logicalType':'{name}'}}")
}

#[test]
fn the_normal_form_is_pinned() {
    let normal = "{'aliases':['shop.Sale'],'doc':'An order','fields':[{'name':'id','type':'long'},\
        {'default':null,'name':'note','type':['null',{'avro.java.string':'String','type':'string'}]},\
        {'default':'NEW','name':'state','type':{'name':'shop.State','symbols':['NEW','PAID'],'type':'enum'}},\
        {'name':'price','type':{'logicalType':'decimal','precision':9,'scale':2,'type':'bytes'}},\
        {'default':{'a':1},'name':'rates','type':{'type':'map','values':'double'}},\
        {'default':[],'name':'parts','type':{'items':'shop.Order','type':'array'}}],'name':'shop.Order','type':'record'}";
    assert_eq!(digest(&avro(ORDER)), sha256(&quotes(normal)));
    assert_eq!(digest(&avro(normal)), digest(&avro(ORDER)));
    assert_eq!(digest(&avro(" {'type': 'int'} ")), sha256("\"int\""));
    for (old, new) in [
        ("An order", "A sale"),
        ("'default':'NEW'", "'default':'PAID'"),
        ("'String'", "'Utf8'"),
    ] {
        assert_ne!(
            digest(&avro(&ORDER.replace(old, new))),
            digest(&avro(ORDER))
        );
    }
}

#[test]
fn comments_and_the_name_of_a_primitive_are_only_spelling() {
    let commented = "/* é */{\"doc\":\"a\\\"//\\\\\", // \"\n\"type\":\"int\"}";
    let plain = "        {\"doc\":\"a\\\"//\\\\\",     \n\"type\":\"int\"}";
    assert_eq!(
        crate::avro::without_comments(commented).as_deref(),
        Some(plain)
    );
    assert_eq!(crate::avro::without_comments(plain), None);
    assert_eq!(
        digest(&avro("{'type':'int','name':'x'} // why")),
        sha256("\"int\"")
    );
}

#[test]
fn schemas_that_confluent_accepts_are_valid() {
    let accepted = [
        record("{'name':'a','type':['string','null'],'default':null}"),
        record("{'name':'a','type':'int','default':'none'}"),
        record("{'name':'größe','type':'int','doc':null}"),
        "{'type':'record','name':'Value','namespace':'db-1.public.t','fields':[],'connect.name':'x'}".into(),
        "{'type':'bytes','logicalType':'decimal','precision':-1}".into(),
        "{'type':'int','logicalType':7}".into(),
        logical("string", "date"),
        "[]".into(),
    ];
    let digests: std::collections::BTreeSet<_> =
        accepted.iter().map(|it| digest(&avro(it))).collect();
    assert_eq!(digests.len(), accepted.len());
    let union = importing(
        avro("['shop.Order','shop.State']"),
        "shop.Order",
        &avro(ORDER),
    );
    assert_eq!(decode(&union, &[2, 2]).unwrap(), "\"PAID\"");
}

#[test]
fn errors_name_the_place_and_the_reason() {
    for (text, expected) in [
        ("{\n'type':}".into(), "line 2, column 8: invalid JSON"),
        (
            record("{'name':'a','type':'Nope'}"),
            "$.fields[0].type: the type 'Nope' is not defined",
        ),
        (
            record("{'name':'a'}"),
            "$.fields[0]: the attribute 'type' is missing",
        ),
        (
            record("{'name':'a-b','type':'int'}"),
            "$.fields[0]: 'a-b' is not a valid name",
        ),
        (
            record("{'name':'a','type':'int'},{'name':'a','type':'int'}"),
            "$.fields[1]: the name 'a' is used twice",
        ),
        (
            record(&format!("{{'name':'a','type':{}}}", record(""))),
            "the type 'R' is defined twice",
        ),
        ("['int','int']".into(), "$[1]: the union contains int twice"),
        ("[['int']]".into(), "$[0]: a union cannot contain a union"),
        ("{'type':'fixed','name':'F','size':-1}".into(), "$.size: "),
        (
            "{'type':'enum','name':'E','symbols':['A'],'default':'B'}".into(),
            "$.default: ",
        ),
    ] {
        assert_has(&refusal(&avro(&text)), expected);
    }
    assert_has(
        &refusal(&importing(avro("'int'"), "X", &avro("7"))),
        "reference 'X', $: a type is",
    );
}

#[test]
fn compatibility_follows_schema_resolution_also_behind_a_reference() {
    let a = "{'name':'a','type':'int'}";
    let named = |rest: &str| format!("{{'name':'N',{rest}}}");
    let enumeration = |rest: &str| named(&format!("'type':'enum','symbols':{rest}"));
    let list = |of: &str| {
        record(&format!(
            "{{'name':'next','type':['null','R']}},{{'name':'v','type':'{of}'}}"
        ))
    };
    #[rustfmt::skip]
    let table: [(String, String, &str); 25] = [
        ("'long'".into(), "'int'".into(), ""),
        ("'double'".into(), "['int','float']".into(), ""),
        ("'bytes'".into(), "'string'".into(), ""),
        ("'int'".into(), "'long'".into(), "has int, which cannot read long"),
        ("['null','long']".into(), "'int'".into(), ""),
        ("'int'".into(), "['null','int']".into(), "cannot read null"),
        ("['null','int']".into(), "['string','int']".into(), "no branch for it"),
        (logical("long", "timestamp-millis"), "'long'".into(), ""),
        ("{'type':'map','values':'int'}".into(), "{'type':'map','values':'long'}".into(), "cannot read long"),
        ("{'type':'array','items':'long'}".into(), "{'type':'array','items':'int'}".into(), ""),
        (record(""), record(a), ""),
        (record(a), record(""), "R.a: the writer's schema lacks this field"),
        (record("{'name':'a','type':'int','default':1}"), record(""), ""),
        (record("{'name':'a','type':'int','default':'one'}"), record(""), "does not have the field's type"),
        (record("{'name':'a','type':'int','default':'one'}"), record(a), ""),
        (record("{'name':'a','type':['int','null'],'default':null}"), record(""), ""),
        (record("{'name':'b','aliases':['a'],'type':'int'}"), record(a), ""),
        (record("").replace("'R'", "'S'"), record(""), "keep its old name in 'aliases'"),
        (record("").replace("'R'", "'S','aliases':['R']"), record(""), ""),
        (record("").replace("'R'", "'other.R'"), record(""), ""),
        (enumeration("['A']"), enumeration("['A','B']"), "lacks these symbols of the writer's schema: B"),
        (enumeration("['A'],'default':'A'"), enumeration("['A','B']"), ""),
        (named("'type':'fixed','size':1"), named("'type':'fixed','size':2"), "has 1 bytes"),
        (list("long"), list("int"), ""),
        (list("int"), list("long"), "R.v: "),
    ];
    let hidden = |text: &str| {
        let inner =
            format!("{{'type':'record','name':'Inner','fields':[{{'name':'f','type':{text}}}]}}");
        importing(avro("['null','Inner']"), "Inner", &avro(&inner))
    };
    for (reader, writer, expected) in table {
        assert_compares(&avro(&reader), &avro(&writer), expected);
        assert_compares(&hidden(&reader), &hidden(&writer), expected);
    }
}

#[test]
fn records_convert_in_both_directions() {
    let decimal = "'logicalType':'decimal','precision':4,'scale':2";
    let fixed = |rest: &str| format!("{{'type':'fixed','name':'F',{rest}}}");
    #[rustfmt::skip]
    let table: [(String, &[u8], &str); 21] = [
        ("'long'".into(), b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", "9223372036854775807"),
        ("'float'".into(), b"\xcd\xcc\xcc\x3d", "0.1"),
        ("'float'".into(), b"\x00\x00\x80\xff", "'-Infinity'"),
        ("'bytes'".into(), b"abc", "'YWJj'"),
        (record("{'name':'z','type':'int'},{'name':'a','type':'bytes'}"), b"\x01\x02a", "{'z':-1,'a':'YQ=='}"),
        ("{'type':'map','values':'int'}".into(), b"\x04\x02a\x02\x02b\x04\x00", "{'a':1,'b':2}"),
        ("['null','string']".into(), b"\x02\x02x", "'x'"),
        ("['int','string']".into(), b"\x02\x02x", "'x'"),
        ("['string','bytes']".into(), b"\x02\x02x", "{'bytes':'eA=='}"),
        ("['null',{'type':'map','values':'null'}]".into(), b"\x02\x02\x08null\x00", "{'map':{'null':null}}"),
        (format!("[{{'type':'bytes',{decimal}}}]"), b"\x00\x04\x00\x80", "'1.28'"),
        (format!("[{{'type':'bytes',{decimal}}}]"), b"\x00\x02\x00", "'0.00'"),
        (fixed(&format!("'size':3,{decimal}")), b"\xff\xff\xfb", "'-0.05'"),
        (fixed("'size':16,'logicalType':'uuid'"), &[17; 16], "'11111111-1111-1111-1111-111111111111'"),
        (logical("int", "date"), b"\x01", "'1969-12-31'"),
        (logical("int", "date"), b"\xfe\xff\xff\xff\x0f", "2147483647"),
        (logical("int", "time-millis"), b"\x02", "'00:00:00.001'"),
        (logical("long", "time-micros"), b"\x01", "-1"),
        (logical("long", "timestamp-millis"), b"\x01", "'1969-12-31T23:59:59.999Z'"),
        (logical("long", "timestamp-micros"), b"\x00", "'1970-01-01T00:00:00.000000Z'"),
        (logical("long", "local-timestamp-nanos"), b"\x02", "'1970-01-01T00:00:00.000000001'"),
    ];
    for (text, payload, document) in table {
        assert_eq!(
            decode(&avro(&text), payload),
            Ok(quotes(document)),
            "{text}"
        );
        assert_eq!(
            encode(&avro(&text), document).as_deref(),
            Ok(payload),
            "{text}"
        );
    }
}

#[test]
fn encoding_accepts_other_spellings_and_fills_in_defaults() {
    let millis = logical("long", "timestamp-millis");
    for (text, given, shown) in [
        (
            ORDER,
            "{'price':12.5,'id':1,'note':{'string':'x'}}",
            "{'id':1,'note':'x','state':'NEW','price':'12.50','rates':{'a':1.0},'parts':[]}",
        ),
        (&millis, "1000", "'1970-01-01T00:00:01.000Z'"),
        (
            &millis,
            "'1970-01-01T02:00:00+01:00'",
            "'1970-01-01T01:00:00.000Z'",
        ),
        (
            &millis,
            "'9999-12-31T23:59:59Z'",
            "'9999-12-31T23:59:59.000Z'",
        ),
        (
            &record("{'name':'a','type':'bytes','default':'\\u00ff'}"),
            "{}",
            "{'a':'/w=='}",
        ),
    ] {
        let payload = encode(&avro(text), given).unwrap();
        assert_eq!(decode(&avro(text), &payload), Ok(quotes(shown)));
    }
}

#[test]
fn records_that_do_not_match_are_errors() {
    for (document, expected) in [
        (
            "{'id':1,'price':1,'x':1}",
            "$.x: record shop.Order has no such field",
        ),
        ("{'price':1}", "$.id: the field is missing"),
        (
            "{'id':9223372036854775808,'price':1}",
            "$.id: 9223372036854775808 is not a valid long",
        ),
        (
            "{'id':1,'price':'0.001'}",
            "$.price: the value does not fit",
        ),
        ("{'id':1,'price':0.12345678901234567}", "does not fit"),
        (
            "{'id':1,'price':1,'parts':[{'id':1,'note':5}]}",
            "$.parts[0].note: expected string, but found a number",
        ),
    ] {
        assert_has(&encode(&avro(ORDER), document).unwrap_err(), expected);
    }
    assert_has(
        &encode(&avro("'float'"), "1e300").unwrap_err(),
        "not a valid float",
    );
    assert_has(
        &decode(&avro("'int'"), &[2, 2]).unwrap_err(),
        "byte 1: the payload continues",
    );
    for text in ["'string'", "['null','string']", ORDER] {
        assert!(decode(&avro(text), &[]).is_err() && decode(&avro(text), &[2]).is_err());
    }
}

#[test]
fn a_type_may_be_used_before_its_definition() {
    let state = "{'type':'enum','name':'State','symbols':['NEW','PAID']}";
    let with = |first: &str, second: &str| {
        let fields =
            format!("{{'name':'a','type':['null',{first}]}},{{'name':'b','type':{second}}}");
        avro(&record(&fields).replace("'R'", "'shop.R'"))
    };
    let early = with("'State'", state);

    // Java's serializer sends the second spelling for the first.
    assert_eq!(digest(&early), digest(&with(state, "'State'")));

    let document = "{'a':'PAID','b':'NEW'}";
    assert_eq!(encode(&early, document).unwrap(), [2, 2, 0]);
    assert_eq!(decode(&early, &[2, 2, 0]), Ok(quotes(document)));
    assert_has(&refusal(&with("'other.State'", state)), "is not defined");
}

#[test]
fn a_chain_of_early_uses_counts_as_nesting() {
    let link = |index: usize| {
        let field = format!("{{'name':'next','type':['null','T{}']}}", (index + 1) % 500);
        record(&field).replace("'R'", &format!("'T{index}'"))
    };
    let links: Vec<_> = (0..500).map(link).collect();

    assert_has(
        &refusal(&avro(&format!("[{}]", links.join(",")))),
        "deeper than 120",
    );
}

#[test]
fn the_expanded_form_defines_imported_types_at_their_first_use() {
    let expanded = |schema: &ResolvedSchema| crate::avro::expanded(schema).map(|it| sha256(&it));
    let with = |first: &str, second: &str| {
        avro(&record(&format!(
            "{{'name':'a','type':{first}}},{{'name':'b','type':{second}}}"
        )))
    };
    let referring = |second| importing(with("'shop.Order'", second), "Order", &avro(ORDER));

    assert_eq!(expanded(&avro(ORDER)), Ok(digest(&avro(ORDER))));
    assert_eq!(
        expanded(&referring("'shop.State'")),
        Ok(digest(&with(ORDER, "'shop.State'")))
    );
    assert!(
        expanded(&referring(
            "{'type':'enum','name':'shop.State','symbols':['X']}"
        ))
        .is_err()
    );
}

#[test]
fn as_in_java_the_scale_of_a_decimal_is_not_compared() {
    let rescaled = ORDER.replace("'scale':2", "'scale':4");
    assert_compares(&avro(&rescaled), &avro(ORDER), "");
}
