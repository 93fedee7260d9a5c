//! Mutated schemas, descriptors and payloads cause no panic, and whatever is accepted stays consistent.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use proptest::prelude::*;
use proptest::sample::Index;

use super::avro::ORDER;
use super::protobuf::{PROTO2, PROTO3};
use super::*;

const MESSAGE_BYTES_MAX: usize = 1300;

const UNIONS: &str = "{'type':'array','items':['null','int','long','float','double','string','bytes',
    {'type':'enum','name':'E','symbols':['A']},{'type':'map','values':['int','string']},
    {'type':'record','name':'R','fields':[{'name':'int','type':{'type':'long','logicalType':'timestamp-micros'}}]},
    {'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':5,'scale':1}]}";
const TREE: &str = "{'$schema':'https://json-schema.org/draft/2020-12/schema','$id':'urn:a','type':'object',
    'properties':{'a':{'$ref':'#/$defs/n'},'b':{'prefixItems':[{'$ref':'#'}],'items':{'enum':[1,null]}}},
    'patternProperties':{'^x+':{'oneOf':[{'type':'null'},{'not':{'const':1}}]}},'required':['a'],
    '$defs':{'n':{'$anchor':'n','minimum':0,'multipleOf':0.5}},'unevaluatedProperties':false}";

/// Schemas, each with a document.
static SEEDS: LazyLock<[(ResolvedSchema, &str); 5]> = LazyLock::new(|| {
    [
        (
            avro(ORDER),
            "{'id':1,'price':'1.50','note':'x','parts':[{'id':2,'price':3}]}",
        ),
        (
            avro(UNIONS),
            "[null,1,{'long':1},0.5,'A',{'E':'A'},{'k':1},{'R':{'int':5}},{'F':'1.5'}]",
        ),
        (json(TREE), "{'a':1.5,'b':[{'a':0},1],'xx':2}"),
        (
            proto(PROTO2),
            "{'max':1.5,'by':{'a':1,'b':2},'level':'LOW'}",
        ),
        (
            proto(PROTO3),
            "{'id':5,'items':{'a':{'sizes':[1]}},'card':'x','at':'2024-05-17T13:45:00Z',
            'extra':{'@type':'x/shop.Order','gift':true},'free':{'k':[1,'a']}}",
        ),
    ]
});

type Mutation = (u8, Index, Index, u8);

fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    prop::collection::vec(any::<Mutation>(), 1..3)
}

fn mutated<T: Clone>(
    mut items: Vec<T>,
    mutations: &[Mutation],
    alter: impl Fn(&T, u8) -> T,
) -> Vec<T> {
    for (kind, target, source, byte) in mutations {
        let (target, source) = (target.index(items.len()), source.index(items.len()));
        match kind % 6 {
            0 if items.len() > 1 => drop(items.remove(target)),
            1 => items.insert(target, items[source].clone()),
            2 | 3 => items[target] = items[source].clone(),
            _ => items[target] = alter(&items[target], *byte),
        }
    }
    items
}

fn mutated_bytes(bytes: Vec<u8>, mutations: &[Mutation]) -> Vec<u8> {
    mutated(bytes, mutations, |old, new| {
        if new & 1 == 0 { old ^ (new >> 5) } else { new }
    })
}

/// Mutates whole words, which leaves more texts valid than mutating bytes does.
fn mutated_text(text: &str, mutations: &[Mutation]) -> String {
    let words = text
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_alphanumeric() == b.is_ascii_alphanumeric());
    let words = words.map(|word| String::from_utf8_lossy(word).into_owned());
    let odd = [
        "0",
        "-1",
        "2147483647",
        "1e999",
        "",
        "null",
        "é",
        "#",
        "a.b",
        "max",
        "group",
        "true",
    ];
    mutated(words.collect(), mutations, |_, it| {
        odd[usize::from(it) % odd.len()].into()
    })
    .concat()
}

fn check_schema(schema: &ResolvedSchema, seed: usize) {
    let (original, document) = &SEEDS[seed];
    if let Err(error) = run(&SchemaJob::Normalize(schema.clone())) {
        return assert!(error.to_string().len() < MESSAGE_BYTES_MAX);
    }
    if schema.schema_type == SchemaType::Protobuf {
        let (digest_of_descriptor, printed) = normalize(&serialize(schema));
        let stored = ResolvedSchema {
            text: printed.unwrap().into(),
            ..schema.clone()
        };
        assert_eq!(digest_of_descriptor, digest(&stored));

        // A descriptor lacks the uninterpreted options, but the normal form has them.
        if crate::protobuf::parse(schema)
            .unwrap()
            .0
            .has_uninterpreted_options()
        {
            assert_eq!(digest(&protobuf_clients::printed(schema)), digest(schema));
        } else {
            assert_eq!(digest_of_descriptor, digest(schema));
        }
    }
    for messages in [compare(schema, original), compare(original, schema)] {
        assert!(messages.len() <= 20 && messages.iter().all(|it| it.contains(": ")));
    }
    let job = SchemaJob::Encode {
        schema: schema.clone(),
        message: None,
        documents: vec![quotes(document)],
    };
    if let Ok(JobOutput::Encoded(results)) = run(&job)
        && let Ok(payload) = &results[0]
    {
        assert!(decode(schema, payload).is_ok());
    }
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn mutated_schemas_are_refused_or_usable(seed in 0..5usize, mutations in mutations()) {
        let original = &SEEDS[seed].0;
        check_schema(&schema(original.schema_type, &mutated_text(&original.text, &mutations), &[]), seed);
    }

    #[test]
    fn mutated_descriptors_are_refused_or_usable(seed in 3..5usize, mutations in mutations()) {
        static BYTES: LazyLock<[Vec<u8>; 2]> =
            LazyLock::new(|| [3, 4].map(|seed| BASE64_STANDARD.decode(&*serialize(&SEEDS[seed].0).text).unwrap()));
        let bytes = mutated_bytes(BYTES[seed - 3].clone(), &mutations);
        check_schema(&proto(&BASE64_STANDARD.encode(bytes)), seed);
    }

    #[test]
    fn mutated_records_are_refused_or_survive_a_round_trip(seed in 0..5usize, mutations in mutations()) {
        let (schema, document) = &SEEDS[seed];
        let mut parsers = Parsers::default();
        let mut encode = |document: String| {
            let job = SchemaJob::Encode { schema: schema.clone(), message: None, documents: vec![document] };
            let Ok(JobOutput::Encoded(mut results)) = parsers.run(&job) else { panic!("the seed is invalid") };
            results.remove(0)
        };
        let from_payload = mutated_bytes(encode(quotes(document)).unwrap(), &mutations);
        let from_document = encode(mutated_text(&quotes(document), &mutations));
        for payload in from_document.into_iter().chain([from_payload]) {
            // JSON is decoded without validation, and other indexes select another message.
            let is_reversible = seed < 2 || (seed > 2 && payload[0] == 0);
            match decode(schema, &payload) {
                Ok(shown) if is_reversible => match encode(shown.clone()) {
                    Ok(again) => {
                        let [shown, again] = [shown, decode(schema, &again).unwrap()];
                        let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
                        prop_assert_eq!(parse(&shown), parse(&again));
                    }
                    // A writer can exceed the precision of a decimal.
                    Err(error) => assert_has(&error, "does not fit a decimal"),
                },
                Ok(shown) => prop_assert!(!shown.is_empty()),
                Err(error) => prop_assert!(error.len() < MESSAGE_BYTES_MAX),
            }
        }
    }
}
