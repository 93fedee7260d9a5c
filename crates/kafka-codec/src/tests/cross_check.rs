//! Checks every version of every message against the independent kafka-protocol crate. Each
//! implementation must decode what the other encodes, with equal fields, and encode it to the same
//! bytes.

use std::fmt::Debug;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable, Message as TheirMessage};

use crate::api::for_each_api;
use crate::consumer_protocol::LAST_VERSION;
use crate::reader::Reader;
use crate::tests::flat_debug::flat;
use crate::tests::sampler::Sampler;
use crate::tests::{versions_of, written};
use crate::wire::Wire;
use crate::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, messages as ours};

const SAMPLES: u64 = 24;

/// Returns each version that both implementations support, and whether it is flexible.
fn agrees<Ours, Theirs>(
    versions: impl Iterator<Item = (i16, bool)>,
    add_unknown_tag: fn(&mut Theirs),
) where
    Ours: Wire + Debug + PartialEq,
    Theirs: Encodable + Decodable + TheirMessage + Debug,
{
    let known = Theirs::VERSIONS.min..=Theirs::VERSIONS.max;
    for (version, flexible) in versions.filter(|(at, _)| known.contains(at)) {
        let read = |bytes: &Bytes| Ours::read(&mut Reader::new(bytes, version, flexible));
        for seed in 0..SAMPLES {
            let sample = Ours::sample(&mut Sampler::new(seed, version, flexible));
            let bytes = written(&sample, version, flexible);
            let context = format!("version {version}, seed {seed}: {sample:?}");

            let mut unread = bytes.clone();
            let mut decoded = match Theirs::decode(&mut unread, version) {
                Ok(decoded) => decoded,
                Err(error) => panic!("{error}, {context}"),
            };
            assert_eq!(unread.remaining(), 0, "{context}");
            assert_same_fields(&sample, &decoded, &context);

            assert_eq!(encoded(&decoded, version), bytes, "{context}");
            assert_eq!(read(&bytes).as_ref(), Ok(&sample), "{context}");

            if flexible {
                add_unknown_tag(&mut decoded);
                let bytes = encoded(&decoded, version);
                assert_eq!(read(&bytes).as_ref(), Ok(&sample), "{context}");
            }
        }
    }
}

/// Fields of versions that kafka-protocol has dropped.
const FORMER_FIELDS: [&str; 2] = [".is_default", ".commit_timestamp"];

/// Fields of versions that kafka-protocol does not have yet, with their values in earlier versions.
const LATER_FIELDS: [&str; 0] = [];

/// Kafka has renamed this field for a version that Floe does not support.
fn with_their_name(line: &str) -> String {
    line.replacen(".generation_id =", ".generation_id_or_member_epoch =", 1)
}

/// Fields that the debug output omits. Their bytes are still compared.
const SECRET_FIELDS: [&str; 3] = [".auth_bytes", ".salt", ".salted_password"];

/// kafka-protocol also has fields of unsupported versions. Records have different types in the two
/// implementations, so they are compared as bytes.
fn assert_same_fields(ours: &impl Debug, theirs: &impl Debug, context: &str) {
    let (ours, theirs) = (flat(ours), flat(theirs));
    let missing: Vec<_> = ours
        .difference(&theirs)
        .filter(|line| !theirs.contains(&with_their_name(line)))
        .filter(|line| !line.contains(".records.slices"))
        .filter(|line| !SECRET_FIELDS.iter().any(|field| line.contains(field)))
        .filter(|line| !FORMER_FIELDS.iter().any(|field| line.contains(field)))
        .filter(|line| !LATER_FIELDS.iter().any(|field| line.ends_with(field)))
        .collect();
    assert!(missing.is_empty(), "not read: {missing:?}, {context}");
}

fn versions<M: Message>() -> impl Iterator<Item = (i16, bool)> {
    versions_of::<M>().map(|version| (version, M::API.versions().is_flexible(version)))
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).unwrap();
    bytes.freeze()
}

/// A kafka-protocol message has a field for unknown tags if any of its versions is flexible.
macro_rules! add_unknown_tag {
    ($message:ident) => {
        let _ = $message;
    };
    ($message:ident $flexible:literal) => {
        $message
            .unknown_tagged_fields
            .insert(99, Bytes::from_static(b"later"));
    };
}

macro_rules! cross_checks {
    ($(
        $key:literal $name:ident $request:ident $response:ident $min:literal..=$max:literal
        $(flexible $flexible:literal)? $(advertised $advertised:literal)?;
    )*) => {
        $(
            #[allow(non_snake_case, reason = "named like the API")]
            mod $name {
                use super::*;

                #[test]
                fn requests_agree_with_an_independent_implementation() {
                    agrees::<ours::$request, theirs::$request>(versions::<ours::$request>(), |message| {
                        add_unknown_tag!(message $($flexible)?);
                    });
                }

                #[test]
                fn responses_agree_with_an_independent_implementation() {
                    agrees::<ours::$response, theirs::$response>(versions::<ours::$response>(), |message| {
                        add_unknown_tag!(message $($flexible)?);
                    });
                }
            }
        )*

        #[test]
        fn keys_and_first_flexible_versions_are_those_of_an_independent_implementation() {
            let mut others = Vec::new();
            $(
                let served = crate::ApiKey::$name.versions();
                assert_eq!(served.key.number(), theirs::ApiKey::$name as i16);
                for version in served.min..=served.max {
                    assert_eq!(
                        served.is_flexible(version),
                        theirs::ApiKey::$name.request_header_version(version) == 2,
                        "{} {version}", stringify!($name),
                    );
                }
                let known = <theirs::$request as TheirMessage>::VERSIONS;
                let is_known = |version: &i16| (known.min..=known.max).contains(version);
                let unknown = (served.min..=served.max).filter(|version| !is_known(version));
                others.extend(unknown.map(|version| (stringify!($name), version)));
            )*
            let in_golden = [
                ("OffsetCommit", 1),
                ("CreateTopics", 0),
                ("CreateTopics", 1),
                ("DeleteTopics", 0),
                ("DescribeAcls", 0),
                ("CreateAcls", 0),
                ("DeleteAcls", 0),
                ("DescribeConfigs", 0),
                ("DescribeLogDirs", 0),
            ];
            assert_eq!(others, in_golden);
        }
    };
}

for_each_api!(cross_checks);

#[test]
fn what_members_tell_each_other_agrees_with_an_independent_implementation() {
    let versions = || (0..=LAST_VERSION).map(|version| (version, false));
    agrees::<ConsumerProtocolSubscription, theirs::ConsumerProtocolSubscription>(
        versions(),
        |_| (),
    );
    agrees::<ConsumerProtocolAssignment, theirs::ConsumerProtocolAssignment>(versions(), |_| ());
}
