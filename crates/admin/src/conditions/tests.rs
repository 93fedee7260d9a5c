use super::*;

const VALUE: &[u8] = br#"{"id":9007199254740993,"speed":100,"a.b":true,"no":null,"long":"90","zip":"007",
    "at":"2027-01-08T14:00:00Z","full name":"Ann and Bo","courier":{"city":"Oslo"},"items":[{"n":1.5},{"n":"x y"}]}"#;

fn judge(filter: &str, value: Option<&[u8]>) -> Verdict {
    let header = |key: &'static str, value: Option<&'static str>| Header {
        key: key.into(),
        value: value.map(Into::into),
    };
    let headers = [
        header("floe.app.user", Some("courier-42")),
        header("attempt", Some("10")),
        header("empty one", None),
    ];

    filter.parse::<Conditions>().unwrap().judge(value, &headers)
}

#[test]
fn fields_and_headers_are_compared_by_their_kind() {
    for filter in [
        "speed>80",
        "speed >= 100 AND speed<=1e2 and speed!=7 and speed==100.0",
        "speed>-1 and speed<100.5",
        "id>9007199254740992 and id=9007199254740993",
        "long>9 and long=90 and long<\"A\"",
        "zip=007 and zip!=\"7\"",
        "at>='2027-01-08T14:00' and at<\"2027-01-08T14:05\"",
        "\"full name\"='Ann and Bo'",
        "courier.city=Oslo and courier!=null",
        "a.b=true and no=null and no!=0",
        "items.n<2 and items.n=\"x y\"",
        "header:floe.app.user=courier-42 and header:attempt>9 and header:\"empty one\"=null",
    ] {
        assert_eq!(judge(filter, Some(VALUE)), Verdict::Match, "{filter}");
    }

    for filter in [
        "speed>100",
        "speed!=100",
        "speed>80 and courier.city=Paris",
        "id=9007199254740992",
        "zip=07",
        "courier.city>5",
        "no>='null'",
        "missing!=1",
        "city=Oslo",
        "header:attempt<9",
        "header:missing!=1",
    ] {
        assert_eq!(judge(filter, Some(VALUE)), Verdict::Mismatch, "{filter}");
    }
}

#[test]
fn a_value_that_is_not_json_is_unreadable_unless_a_header_decides() {
    for value in [&b"\0a=1"[..], b"", &vec![b'['; 100_000]] {
        assert_eq!(judge("a=1", Some(value)), Verdict::Unreadable);
        assert_eq!(
            judge("a=1 and header:attempt=1", Some(value)),
            Verdict::Mismatch
        );
        assert_eq!(judge("header:attempt=10", Some(value)), Verdict::Match);
    }

    assert_eq!(judge("a!=1", None), Verdict::Mismatch);
}

#[test]
fn the_syntax_of_other_languages_is_refused() {
    let too_long = vec!["a=1"; 33].join(" and ");

    for filter in [
        "",
        "speed",
        "speed>",
        ">80",
        "speed=>80",
        "speed<>80",
        "speed===80",
        "speed=~8",
        "speed>80km",
        "speed>fast",
        "speed>1,000",
        "speed>nan",
        "a=1 or a=2",
        "a=1 && b=2",
        "a=1, b=2",
        "a=1 and",
        "a=1 b=2",
        "not a=1",
        "(a=1)",
        "!a=1",
        "a in (1)",
        "a like 'x%'",
        "a is null",
        "a=x*",
        "a=New York",
        "a=\"open",
        "a='it''s'",
        "a=“x”",
        "1<a<5",
        ".a=1",
        "$.a=1",
        "a[0]=1",
        "a..b=1",
        "header:=1",
        &too_long,
    ] {
        assert!(filter.parse::<Conditions>().is_err(), "{filter}");
    }
}

#[test]
fn the_parameter_field_compares_everything_after_its_first_equals_sign() {
    let judge = |text: &str| Conditions::of_field(text).map(|it| it.judge(Some(VALUE), &[]));

    for text in [
        "id=9007199254740993",
        "a.b = true",
        "items.n=1.50",
        r#"items.n="x y""#,
        "full name=Ann and Bo",
        "no=null",
    ] {
        assert_eq!(judge(text), Ok(Verdict::Match), "{text}");
    }
    for text in [
        "id=9007199254740992",
        "i=9007199254740993",
        "items=1.5",
        "long=90.0",
        "n=1.5",
        "id.x=1",
        "other=null",
    ] {
        assert_eq!(judge(text), Ok(Verdict::Mismatch), "{text}");
    }

    for text in ["=1", "a", "speed>80"] {
        assert_eq!(judge(text), Err(SyntaxError::NoEquation), "{text}");
    }
    for text in ["speed>=80", "speed <= 80", "speed!=80"] {
        assert_eq!(judge(text), Err(SyntaxError::NoEquality), "{text}");
    }
}
