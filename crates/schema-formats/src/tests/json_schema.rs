//! Normal forms, compatibility and documents of JSON Schema.

use super::*;

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

#[test]
fn the_normal_form_is_pinned() {
    let text = "{ 'type': 'number', 'title': '\\u00e9', 'minimum': 1.0, 'maximum': 25e-1 }";
    let normal = "{'maximum':2.5e0,'minimum':1,'title':'é','type':'number'}";
    assert_eq!(digest(&json(text)), sha256(&quotes(normal)));
    assert_ne!(
        digest(&json(&text.replace("title", "description"))),
        digest(&json(text))
    );
    assert_eq!(digest(&json(" true ")), sha256("true"));
}

#[test]
fn errors_name_the_place_and_the_reason() {
    for (text, expected) in [
        ("{'type':", "line 1, column 8: invalid JSON"),
        ("[]", "#: a schema is an object or a boolean"),
        (
            "{'properties':{'a':{'type':'text'}}}",
            "#/properties/a/type: ",
        ),
        ("{'pattern':'('}", "regex"),
        (
            "{'items':{'$ref':'#/definitions/x'}}",
            "#/items: '#/definitions/x' is neither",
        ),
        ("{'$ref':'other.json'}", "URLs and files are never loaded"),
        (
            "{'$ref':'https://schemas.invalid/a.json'}",
            "URLs and files are never loaded",
        ),
        ("{'allOf':[{'$ref':'#'}]}", "refers to itself"),
    ] {
        assert_has(&refusal(&json(text)), expected);
    }
}

#[test]
fn a_file_that_a_schema_names_is_not_read() {
    let path = std::env::temp_dir().join(format!("floe-schema-formats-{}", std::process::id()));
    let refusal_with = |content: &str, schema: ResolvedSchema| {
        std::fs::write(&path, content).unwrap();
        let result = run(&SchemaJob::Normalize(schema));
        std::fs::remove_file(&path).unwrap();
        result.unwrap_err().to_string()
    };
    let reference = json(&format!("{{'$ref':'file://{}'}}", path.display()));
    assert_has(&refusal_with("{}", reference), "never loaded");
    let import = proto3(&format!("import '{}';", path.display()));
    assert_has(&refusal_with("syntax = 'proto3';", import), "import");
}

#[test]
fn references_resolve_by_relative_or_absolute_name() {
    let id = "'$id':'https://shop.invalid/v1/order.json',";
    for (id, target, name) in [
        ("", "item.json", "item.json"),
        ("", "./item.json", "item.json"),
        ("", "../common/item.json", "../common/item.json"),
        ("", "https://shop.invalid/item", "https://shop.invalid/item"),
        ("", "https://shop.invalid/own-id", "item"),
        (id, "item.json", "item.json"),
        (id, "item.json", "https://shop.invalid/v1/item.json"),
        ("'$id':'order.json',", "item.json", "item.json"),
        (
            "'$schema':'http://json-schema.org/schema#',",
            "item.json",
            "item.json",
        ),
        (
            "'$schema':'https://shop.invalid/meta',",
            "item.json",
            "item.json",
        ),
    ] {
        let item =
            json("{'$id':'https://shop.invalid/own-id','definitions':{'n':{'$ref':'count.json'}}}");
        let item = importing(item, "count.json", &json("{'type':'integer'}"));
        let text = format!("{{{id}'items':{{'$ref':'{target}#/definitions/n'}}}}");
        let schema = importing(json(&text), name, &item);
        assert_eq!(encode(&schema, "[1]").unwrap(), b"[1]");
        assert_has(
            &encode(&schema, "['x']").unwrap_err(),
            "$.0: \"x\" is not of type",
        );
    }
}

#[test]
fn documents_keep_their_key_order_and_numbers() {
    let document = "{ 'z' : 1.50, 'a': [ 12345678901234567890123, 'x \\' y' ] }";
    let compact = quotes("{'z':1.50,'a':[12345678901234567890123,'x \\' y']}");
    assert_eq!(
        decode(&json("false"), quotes(document).as_bytes()).unwrap(),
        compact
    );
    assert_eq!(encode(&json("{}"), document).unwrap(), compact.as_bytes());
    for payload in [&b"1 2"[..], b"", b"\"\xff\"", b"{"] {
        assert!(decode(&json("{}"), payload).is_err());
    }
}

/// The keywords of the reader and of the writer, and the expected message.
#[rustfmt::skip]
const EVOLUTIONS: &[(&str, &str, &str)] = &[
    ("'type':'string','title':'a','x':1", "'type':'string','default':'b'", ""),
    ("'type':'number'", "'type':'integer'", ""),
    ("'type':'integer'", "'type':'number'", "allows only integer"),
    ("'type':['null','string']", "'type':'string'", ""),
    ("'type':'string'", "'type':['null','string']", "allows only string"),
    ("'minimum':1", "'exclusiveMinimum':1", ""),
    ("'exclusiveMinimum':1", "'minimum':1", "'exclusiveMinimum': 1"),
    ("'maximum':9007199254740992", "'maximum':9007199254740993", "'maximum'"),
    ("'maxLength':5", "'maxLength':4", ""),
    ("'maxLength':5", "'type':'string'", "where it is none"),
    ("'maxLength':5", "'type':'integer'", ""),
    ("'multipleOf':0.1", "'multipleOf':0.3", ""),
    ("'multipleOf':4", "'multipleOf':2", "'multipleOf'"),
    ("'pattern':'a'", "'pattern':'b'", "'pattern'"),
    ("'enum':[1,2]", "'const':1", ""),
    ("'enum':['a']", "'enum':['a','b']", "lacks these values of the writer's schema: \"b\""),
    ("'enum':['a']", "'type':'string'", "only certain values"),
    ("'properties':{'a':{'type':'string'}}", "'type':'object'", "\"additionalProperties\": false"),
    ("'properties':{'a':{'title':'x'}}", "'type':'object'", ""),
    ("'type':'object'", "'type':'object','properties':{'a':{'type':'string'}}", ""),
    ("'properties':{'a':{'type':'string'}},'additionalProperties':false", "'additionalProperties':false", ""),
    ("'additionalProperties':false", "'properties':{'a':{}},'additionalProperties':false", "#/properties/a: the writer's schema allows this"),
    ("'additionalProperties':false", "'type':'object'", "allows additional properties"),
    ("'properties':{'a':{'type':'number'}}", "'additionalProperties':{'type':'integer'}", ""),
    ("'properties':{'s1':{'type':'string'}}", "'patternProperties':{'^s':{'type':'string'}}", ""),
    ("'patternProperties':{'^s':{'type':'string'}}", "'type':'object'", "allows only string"),
    ("'required':['a']", "'type':'object'", "requires the property 'a'"),
    ("'required':['a'],'properties':{'a':{'default':1}}", "'type':'object'", ""),
    ("'dependencies':{'a':['b','c']}", "'dependencies':{'a':['b']}", "requires 'c' whenever 'a'"),
    ("'propertyNames':{'maxLength':3}", "'propertyNames':{'maxLength':4}", "'maxLength'"),
    ("'items':{'type':'integer'}", "'items':{'type':'number'}", "#/items: "),
    ("'items':[{'type':'null'},{'type':'string'}]", "'items':[{'type':'null'}],'additionalItems':false", ""),
    ("'items':[{'type':'null'},{'type':'string'}]", "'items':[{'type':'null'}]", "#/items/1: "),
    ("'uniqueItems':true", "'type':'array'", "'uniqueItems'"),
    ("'oneOf':[{'type':'null'},{'type':'string'}]", "'type':['string','null']", ""),
    ("'oneOf':[{'type':'null'},{'type':'string'}]", "'oneOf':[{'type':'null'},{'type':'array'}]", "no branch"),
    ("'anyOf':[{'minimum':1},{'maximum':5}]", "'oneOf':[{'minimum':1},{'maximum':5}]", ""),
    ("'oneOf':[{'minimum':1},{'maximum':5}]", "'anyOf':[{'minimum':1},{'maximum':5}]", "several branches"),
    ("'allOf':[{'minimum':1}]", "'allOf':[{'maximum':5},{'minimum':1}]", ""),
    ("'allOf':[{'maximum':5},{'minimum':1}]", "'allOf':[{'minimum':1}]", "'maximum'"),
    ("'not':{'type':'integer'}", "'not':{'type':'number'}", ""),
    ("'not':{'type':'number'}", "'not':{'type':'integer'}", "'not'"),
    ("'if':{'minimum':1,'title':'a'},'then':{'maximum':5}", "'if':{'minimum':1},'then':{'maximum':5}", ""),
    ("'if':{'minimum':1},'then':{'maximum':6}", "'if':{'minimum':1},'then':{'maximum':5}", "cannot be checked"),
    ("'items':{'$ref':'#'},'maxItems':3", "'items':{'$ref':'#'},'maxItems':2", ""),
    ("'items':{'$ref':'#'},'maxItems':2", "'items':{'$ref':'#'},'maxItems':3", "'maxItems'"),
];

#[test]
fn evolutions_have_the_same_result_behind_a_reference() {
    let plain = |keywords: &str| json(&format!("{{{keywords}}}"));
    let outer = "{'properties':{'x':{'$ref':'inner.json'}}}";
    let hidden = |keywords: &str| importing(json(outer), "inner.json", &plain(keywords));
    for (reader, writer, expected) in EVOLUTIONS {
        assert_compares(&plain(reader), &plain(writer), expected);
        assert_compares(&hidden(reader), &hidden(writer), expected);
        assert_compares(
            &plain(&format!("{reader},'$comment':'x'")),
            &plain(reader),
            "",
        );
    }
    assert_compares(
        &hidden("'type':'null'"),
        &hidden("'type':'array'"),
        "inner.json#: ",
    );
}

#[test]
fn drafts_are_compared_by_their_meaning() {
    let old = json(&format!(
        "{{{DRAFT_4},'minimum':1,'exclusiveMinimum':true,'items':[{{'type':'null'}}]}}"
    ));
    let new = json(&format!(
        "{{{DRAFT_2020},'exclusiveMinimum':1,'prefixItems':[{{'type':'null'}}]}}"
    ));
    assert_compares(&old, &new, "");
    assert_compares(&new, &old, "");
    let sibling = "'$ref':'#/definitions/a','definitions':{'a':{}},'type':'null'";
    assert_compares(&json(&format!("{{{sibling}}}")), &json("true"), "");
    assert_compares(
        &json(&format!("{{{DRAFT_2020},{sibling}}}")),
        &json("true"),
        "only null",
    );
    let sealed = |properties: &str| {
        json(&format!(
            "{{{DRAFT_2020},'allOf':[{{'properties':{{{properties}}}}}],'unevaluatedProperties':false}}"
        ))
    };
    assert_compares(&sealed("'a':{'title':'x'}"), &sealed("'a':{}"), "");
    assert_compares(&sealed(""), &sealed("'a':{}"), "must equal");
}

#[test]
fn spellings_that_java_accepts_are_valid() {
    let schema = json(&format!(
        r"{{{DRAFT_4},'required':[],'pattern':'^[\\w-.]+$'}}"
    ));
    assert!(encode(&schema, "'a-b.c'").is_ok());
    assert_has(&encode(&schema, "'a b'").unwrap_err(), "does not match");
}

#[test]
fn javas_patterns_keep_their_meaning() {
    for (pattern, matching, other) in [
        (r"(?i)^a$", "A", "b"),
        (r"^((?s).).$", "\na", "a\n"),
        (r"^\Qa.(\E+$", "a.((", "ab("),
        (r"^\\Q$", r"\Q", "Q"),
        (r"^[^\uD800-\uDFFF]$", "😀", "ab"),
        (r"^[\u0020-\uD7FF\uD800\uDC00-\uDBFF\uDFFF]+$", "a😀", "\t"),
        (r"^\uD83D\uDE00+$", "😀😀", "a"),
        (r"\A\p{XDigit}\h[\p{Alnum}-.]\Z", "f -", "g -"),
        (r"^a++b$", "aab", "b"),
        (r"^(?>ab|a)b$", "abb", "ab"),
    ] {
        let [pattern, matching, other] = [pattern, matching, other].map(serde_json::Value::from);

        for draft in [DRAFT_4, "'title':'draft 7'", DRAFT_2020] {
            let schema = json(&format!(
                "{{{draft},'items':{{'pattern':{pattern}}},'patternProperties':{{{pattern}:{{'type':'null'}}}}}}"
            ));
            let documents = [
                format!("[{matching}]"),
                format!("[{other}]"),
                format!("{{{matching}:1}}"),
                format!("{{{other}:1}}"),
            ];

            let accepted = documents.map(|it| encode(&schema, &it).is_ok());
            assert_eq!(accepted, [true, false, false, true], "{}", schema.text);
        }
    }
}

#[test]
fn a_reference_may_have_characters_that_a_uri_cannot() {
    for name in ["Größe", "Page<Item>", "a b", "List[int]", "100%"] {
        let schema = json(&format!(
            "{{'definitions':{{'{name}':{{'type':'null'}}}},'properties':{{'enum':{{'$ref':'#/definitions/{name}'}}}}}}"
        ));
        assert!(encode(&schema, "{'enum':null}").is_ok());
        assert_has(
            &encode(&schema, "{'enum':1}").unwrap_err(),
            "is not of type",
        );
    }

    let outer =
        json("{'$id':'https://shop.invalid/Maß','examples':1,'items':{'$ref':'Größe.json'}}");
    let outer = importing(outer, "Größe.json", &json("{'type':'null'}"));
    assert_has(&encode(&outer, "[1]").unwrap_err(), "is not of type");
}

#[test]
fn only_harmless_violations_of_the_meta_schema_are_tolerated() {
    for keywords in [
        "'examples':'x'",
        "'description':null",
        "'required':['a','a']",
        "'enum':[{'a':1},{'a':1}]",
        "'type':['object','object']",
    ] {
        let with = |more: &str| {
            json(&format!(
                "{{'items':{{{keywords},'maxProperties':1{more}}}}}"
            ))
        };

        assert!(encode(&with(""), "[{'a':1}]").is_ok(), "{keywords}");
        assert!(encode(&with(""), "[{'a':1,'b':2}]").is_err(), "{keywords}");
        assert_has(&refusal(&with(",'multipleOf':0")), "#/items");
    }
}

#[test]
fn a_time_needs_no_zone() {
    for (format, local) in [
        ("date-time", "2024-05-17T13:45:00.250000"),
        ("time", "13:45:00"),
    ] {
        let schema = json(&format!("{{'format':'{format}'}}"));
        for zone in ["", "Z", "+02:00"] {
            assert!(encode(&schema, &format!("'{local}{zone}'")).is_ok());
        }

        assert_has(&encode(&schema, "'noon'").unwrap_err(), format);
    }
}
