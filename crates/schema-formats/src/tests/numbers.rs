//! Integers and decimals are stored exactly or refused, and a union takes the branch that loses least.

use proptest::prelude::*;
use proptest::sample::subsequence;

use super::*;

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':38,'scale':18}";

/// What a consumer sees of a document.
fn stored(schema: &ResolvedSchema, document: &str) -> Result<String, String> {
    let payload = encode(schema, document)?;
    Ok(decode(schema, &payload).unwrap().replace('"', "'"))
}

fn union(branches: &str) -> ResolvedSchema {
    avro(&format!("[{}]", branches.replace("DECIMAL", DECIMAL)))
}

fn record(name: &str, x: &str, y: &str) -> String {
    format!(
        "{{'type':'record','name':'{name}','fields':[{{'name':'x','type':{x}}},{{'name':'y','type':{y}}}]}}"
    )
}

/// Integers around the limits of every type.
fn integers() -> impl Strategy<Value = i128> {
    let bits = prop::sample::select(vec![0, 24, 31, 32, 53, 63, 64, 70]);
    (bits, -2..=2i128, any::<bool>()).prop_map(|(bits, distance, is_negative)| {
        let magnitude = (1i128 << bits) + distance;
        if is_negative { -magnitude } else { magnitude }
    })
}

/// Spells `unscaled / 10^scale` with the point at any place, and an exponent that makes up for it.
fn spelled(unscaled: i128, scale: i32, places: usize) -> String {
    let digits = format!("{:01$}", unscaled.unsigned_abs(), places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    let sign = if unscaled < 0 { "-" } else { "" };

    format!("{sign}{whole}.{fraction}0E{:+}", places as i32 - scale)
}

#[test]
fn a_decimal_is_read_from_its_text() {
    let schema = avro(DECIMAL);
    for (given, shown) in [
        ("19.999999999999999999", "'19.999999999999999999'"),
        ("'0E-8'", "'0.000000000000000000'"),
        ("-0e999", "'0.000000000000000000'"),
        ("'-007.'", "'-7.000000000000000000'"),
    ] {
        assert_eq!(stored(&schema, given).as_deref(), Ok(shown));
    }

    for refused in [
        "1e20",
        "1.0000000000000000001",
        "1e-999",
        "'1e2000000000'",
        "'1e'",
        "''",
    ] {
        assert!(encode(&schema, refused).is_err(), "{refused}");
    }
}

#[test]
fn a_union_keeps_dates_zones_and_codes() {
    let date = "{'type':'int','logicalType':'date'}";
    let time = "{'type':'int','logicalType':'time-millis'}";
    let instant = "{'type':'long','logicalType':'timestamp-millis'}";
    let local = "{'type':'long','logicalType':'local-timestamp-millis'}";

    for (first, second, for_first, for_second) in [
        (time, instant, "'10:00'", "'2026-01-01T10:00:00+09:00'"),
        (time, local, "'10:00'", "'2026-01-01T10:00:00'"),
        (date, instant, "'2026-01-01'", "'2026-01-01T00:00:00+09:00'"),
        (
            local,
            "'string'",
            "'2026-01-01T10:00'",
            "'2026-01-01T10:00:00+02:00'",
        ),
        (time, "'string'", "'12:00'", "'12'"),
        (date, "'string'", "'2026-01-01'", "'20260101'"),
        (date, "'long'", "'2026-01-01'", "5"),
        (date, "'long'", "{'int':5}", "5.0"),
        (instant, "'double'", "9007199254740993", "5"),
        (DECIMAL, "'string'", "'0.5'", "'007'"),
    ] {
        let schema = union(&format!("{first},{second}"));
        let branch = |document| encode(&schema, document).unwrap()[0] / 2;
        assert_eq!(
            [branch(for_first), branch(for_second)],
            [0, 1],
            "{for_second}"
        );
    }
}

#[test]
fn a_time_type_refuses_what_it_cannot_store() {
    for (base, logical, text, part) in [
        ("int", "date", "2026-01-01T00:00:00+09:00", "a zone"),
        ("int", "time-millis", "01:00:00-02:00", "a zone"),
        ("long", "time-micros", "2026-01-01T10:00", "a date"),
        (
            "long",
            "local-timestamp-millis",
            "9999-12-31 23:00-02:00",
            "a zone",
        ),
        (
            "long",
            "local-timestamp-millis",
            "2026-01-01T10:00[Asia/Tokyo]",
            "a zone",
        ),
        (
            "long",
            "timestamp-millis",
            "2026-01-01T10:00+02:00Z",
            "a second zone",
        ),
        (
            "long",
            "timestamp-millis",
            "2016-12-31T23:59:60Z",
            "a leap second",
        ),
    ] {
        let schema = avro(&format!("{{'type':'{base}','logicalType':'{logical}'}}"));
        assert_has(&stored(&schema, &format!("'{text}'")).unwrap_err(), part);
    }
}

#[test]
fn a_big_decimal_keeps_its_digits_and_its_scale() {
    let schema = union("{'type':'bytes','logicalType':'big-decimal'}");
    assert_eq!(encode(&schema, "12.34"), Ok(vec![0, 8, 4, 4, 0xd2, 4]));

    for (given, shown) in [
        ("'1234'", "'1234'"),
        ("-1.50", "'-1.50'"),
        ("19.999999999999999999", "'19.999999999999999999'"),
        ("'0E-3'", "'0.000'"),
        ("'1.2e4'", "'12E+3'"),
        ("'1e-2000000000'", "'1E-2000000000'"),
        ("'BATSBA=='", "'12.34'"),
    ] {
        assert_eq!(stored(&schema, given).unwrap(), shown);
        assert_eq!(encode(&schema, given), encode(&schema, shown));
    }

    assert_has(
        &stored(&schema, "'abcd'").unwrap_err(),
        "expected a decimal",
    );
    assert_has(
        &decode(&schema, &[0, 4, 4, 4]).unwrap_err(),
        "not a big-decimal",
    );
}

#[test]
fn digits_in_strings_and_repeated_members_do_not_shift_the_numbers() {
    let schema = avro("{'type':'map','values':['long','string','boolean']}");
    let document = r"{'z-1':'2\'3\\', 'b':4, 'c':true, 'b' : -5e+0, 'a':6}";

    assert_eq!(
        stored(&schema, document).unwrap(),
        r"{'a':6,'b':-5,'c':true,'z-1':'2\'3\\'}"
    );
}

#[test]
fn a_union_takes_the_branch_that_loses_least() {
    let arrays = |items: &str| format!("{{'type':'array','items':['null','{items}']}}");
    let nested = [
        record("A", &arrays("float"), "'int'"),
        record("B", &arrays("double"), "'int'"),
    ]
    .join(",");
    let crossed = [
        record("A", "'double'", "'double'"),
        record("B", "'float'", "'long'"),
    ]
    .join(",");

    for (branches, document, expected) in [
        ("'null','float','double'", "1234567.89", 2),
        ("'float','double'", "0.1", 1),
        ("'float','double'", "0.5", 0),
        ("'float','double'", "0.12345678901234567890123", 1),
        ("'float','double'", "{'float':0.1}", 0),
        ("'null','double','long'", "9007199254740993", 2),
        ("'double','long'", "9007199254740993.0", 1),
        ("'double','long'", "5", 0),
        ("'int','double'", "2.0", 1),
        ("'int','string'", "2.0", 0),
        ("'double',DECIMAL", "19.99", 1),
        ("DECIMAL,'string'", "'1e5'", 1),
        (&nested, "{'x':[0.5,null],'y':1}", 0),
        (&nested, "{'x':[1234567.89,null],'y':1}", 1),
        (&crossed, "{'x':0.1,'y':9007199254740993}", 1),
    ] {
        let payload = encode(&union(branches), document).unwrap();
        assert_eq!(payload[0] / 2, expected, "{document} in {branches}");
    }
}

#[test]
fn nested_unions_of_equal_records_stay_within_the_budget() {
    let next = "['null','A','B']";
    let schema = union(&[record("A", "'double'", next), record("B", "'double'", next)].join(","));
    let document = format!("{}null{}", "{'x':0.1,'y':".repeat(25), "}".repeat(25));

    limits::on_stack(move || assert_eq!(stored(&schema, &document), Ok(document)));
}

#[test]
fn protobuf_numbers_are_exact_wherever_they_are() {
    let schema = proto3(
        "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
         import 'google/protobuf/wrappers.proto';
         message M {
           repeated sint64 long_list = 1; map<string, M> children = 2; google.protobuf.UInt64Value wrapper = 3;
           google.protobuf.Any any = 4; google.protobuf.Struct untyped = 5; float single = 6;
         }",
    );

    for template in [
        "{'longList':[1.0,#]}",
        "{'children':{'key':{'wrapper':#}}}",
        "{'any':{'long_list':[#],'@type':'type.googleapis.com/M'}}",
        "{'any':{'@type':'type.googleapis.com/google.protobuf.Int64Value','value':#}}",
    ] {
        let with = |number| stored(&schema, &template.replace('#', number));
        assert_has(&with("9007199254740993.0").unwrap(), "'9007199254740993'");
        assert_has(&with("9007199254740993.5").unwrap_err(), "not an integer");
    }

    assert!(stored(&schema, "{'single':3.4028235e38,'untyped':{'a':[0.1,7]}}").is_ok());
    assert_has(
        &stored(&schema, "{'single':'1e39'}").unwrap_err(),
        "out of range",
    );
    assert_has(
        &stored(&schema, "{'untyped':{'id':9007199254740993}}").unwrap_err(),
        "$.untyped.id: ",
    );
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn an_integer_in_any_spelling_is_exact_or_refused(value in integers(), places in 0..25usize) {
        let wrapped = |name: &str| proto3(&format!("message M {{ {name} x = 1; }}"));
        let map = |name: &str| avro(&format!("{{'type':'map','values':'{name}'}}"));

        for (schema, fits) in [
            (map("int"), i32::try_from(value).is_ok()),
            (map("long"), i64::try_from(value).is_ok()),
            (wrapped("sint32"), i32::try_from(value).is_ok()),
            (wrapped("fixed32"), u32::try_from(value).is_ok()),
            (wrapped("int64"), i64::try_from(value).is_ok()),
            (wrapped("uint64"), u64::try_from(value).is_ok()),
        ] {
            let with = |text: String| stored(&schema, &format!("{{'x':{text}}}")).ok();
            for text in [value.to_string(), spelled(value, 0, places)] {
                let shown = with(text).map(|it| it.replace('\'', ""));
                prop_assert_eq!(shown, fits.then(|| format!("{{x:{value}}}")));
            }
            prop_assert_eq!(with(format!("{value}.00000000000000000001")), None);
        }
    }

    #[test]
    fn a_decimal_in_any_spelling_is_exact(unscaled: i128, scale in 0..39, places in 0..45usize) {
        let schema = avro(&format!(
            "{{'type':'fixed','name':'D','size':16,'logicalType':'decimal','precision':39,'scale':{scale}}}"
        ));
        let text = spelled(unscaled, scale, places);

        prop_assert_eq!(encode(&schema, &text).unwrap(), unscaled.to_be_bytes());
        prop_assert_eq!(encode(&schema, &format!("'{text}'")).unwrap(), unscaled.to_be_bytes());
        prop_assert_eq!(encode(&schema, &spelled(unscaled, scale + 1, places)).is_ok(), unscaled % 10 == 0);
        prop_assert_eq!(stored(&json("{'type':'number'}"), &text), Ok(text));
    }

    #[test]
    fn a_decoded_union_is_encoded_to_the_same_bytes(
        names in subsequence(vec!["int", "long", "float", "double", "bytes"], 2..=5).prop_shuffle(),
        unscaled in integers(),
        scale in 0..3,
    ) {
        let schema = union(&format!("'{}'", names.join("','")).replace("'bytes'", DECIMAL));
        let number = spelled(unscaled, scale, 0);

        for name in names {
            if let Ok(payload) = encode(&schema, &format!("{{'{name}':{number}}}")) {
                let shown = decode(&schema, &payload).unwrap();
                prop_assert_eq!(encode(&schema, &shown), Ok(payload), "{}", shown);
            }
        }
    }
}
