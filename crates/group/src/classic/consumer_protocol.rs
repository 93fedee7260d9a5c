//! The subscriptions and assignments of Kafka's `consumer` protocol type.
//!
//! Both start with a version (i16). A subscription continues with topic names, user data, the owned partitions (from
//! version 1), a generation (from version 2) and a rack (from version 3). An assignment has partitions and user data. A
//! classic group treats these bytes as opaque.

use std::collections::{BTreeMap, BTreeSet};

/// Partition indexes by topic name.
pub(crate) type NamedPartitions = BTreeMap<String, Vec<u32>>;

/// What a classic consumer sends with each protocol of its JoinGroup request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub(crate) topics: BTreeSet<String>,
    pub(crate) has_user_data: bool,
    pub(crate) owned: NamedPartitions,
    pub(crate) rack: Option<String>,
}

/// What a classic consumer receives in its SyncGroup response.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) partitions: NamedPartitions,
    pub(crate) has_user_data: bool,
}

impl Subscription {
    /// Returns `None` if the bytes are malformed. Some clients omit the last fields of the version that they declare.
    pub(crate) fn parse(mut rest: &[u8]) -> Option<Self> {
        let rest = &mut rest;
        let version = version(rest)?;
        let mut subscription = Self {
            topics: topics(rest)?,
            has_user_data: has_user_data(rest)?,
            ..Self::default()
        };

        if version >= 1 && !rest.is_empty() {
            subscription.owned = partitions(rest)?;
        }
        if version >= 3 && take::<4>(rest).is_some() {
            subscription.rack = text(rest).filter(|rack| !rack.is_empty());
        }
        Some(subscription)
    }
}

impl Assignment {
    /// Returns `None` if the bytes are malformed. A member that the leader omitted has no bytes at all.
    pub(crate) fn parse(mut rest: &[u8]) -> Option<Self> {
        let rest = &mut rest;
        if rest.is_empty() {
            return Some(Self::default());
        }

        version(rest)?;
        Some(Self {
            partitions: partitions(rest)?,
            has_user_data: has_user_data(rest)?,
        })
    }
}

/// Returns the topics in an encoded subscription, or `None` if it is malformed.
#[must_use]
pub fn subscribed_topics(mut metadata: &[u8]) -> Option<BTreeSet<String>> {
    version(&mut metadata)?;
    topics(&mut metadata)
}

/// Whether an encoded subscription says that its member still owns partitions.
#[must_use]
pub fn claims_partitions(metadata: &[u8]) -> bool {
    let subscription = Subscription::parse(metadata);
    subscription.is_some_and(|it| it.owned.values().any(|indexes| !indexes.is_empty()))
}

/// Returns the partitions in an encoded assignment by topic, or `None` if it is malformed.
#[must_use]
pub fn assigned_partitions(mut assignment: &[u8]) -> Option<BTreeMap<String, Vec<u32>>> {
    version(&mut assignment)?;
    partitions(&mut assignment)
}

/// Encodes an assignment without user data in version 0, which every client reads. The names must be valid topic names.
pub(crate) fn encode_assignment(partitions: &NamedPartitions) -> Vec<u8> {
    let mut bytes = 0_i16.to_be_bytes().to_vec();
    bytes.extend((partitions.len() as u32).to_be_bytes());
    for (topic, indexes) in partitions {
        bytes.extend((topic.len() as u16).to_be_bytes());
        bytes.extend(topic.as_bytes());
        bytes.extend((indexes.len() as u32).to_be_bytes());
        bytes.extend(indexes.iter().flat_map(|index| index.to_be_bytes()));
    }
    bytes.extend((-1_i32).to_be_bytes());
    bytes
}

fn version(rest: &mut &[u8]) -> Option<u16> {
    u16::try_from(i16::from_be_bytes(*take::<2>(rest)?)).ok()
}

fn number(rest: &mut &[u8]) -> Option<u32> {
    u32::try_from(i32::from_be_bytes(*take::<4>(rest)?)).ok()
}

fn topics(rest: &mut &[u8]) -> Option<BTreeSet<String>> {
    let mut topics = BTreeSet::new();
    for _ in 0..number(rest)? {
        topics.insert(text(rest)?);
    }
    Some(topics)
}

fn partitions(rest: &mut &[u8]) -> Option<NamedPartitions> {
    let mut topics = NamedPartitions::new();
    for _ in 0..number(rest)? {
        let partitions = topics.entry(text(rest)?).or_default();
        for _ in 0..number(rest)? {
            partitions.push(number(rest)?);
        }
    }
    Some(topics)
}

fn has_user_data(rest: &mut &[u8]) -> Option<bool> {
    if rest.is_empty() {
        return Some(false);
    }

    // A negative length means null.
    let length = usize::try_from(i32::from_be_bytes(*take::<4>(rest)?)).unwrap_or(0);
    *rest = rest.get(length..)?;
    Some(length > 0)
}

fn text(rest: &mut &[u8]) -> Option<String> {
    let length = u16::from_be_bytes(*take::<2>(rest)?);
    let (text, behind) = rest.split_at_checked(length.into())?;
    *rest = behind;
    Some(str::from_utf8(text).ok()?.to_owned())
}

fn take<'a, const N: usize>(rest: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (head, behind) = rest.split_first_chunk::<N>()?;
    *rest = behind;
    Some(head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_and_other_bytes_have_none() {
        let bytes = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff rest";
        let topics = BTreeSet::from(["a".to_owned(), "bc".to_owned()]);
        assert_eq!(subscribed_topics(bytes), Some(topics));
        for bad in [
            &b""[..],
            b"{\"a\":1}",
            b"\xff\xff\0\0\0\0",
            b"\0\0\x7f\xff\xff\xff\0\0",
            b"\0\0\xff\xff\xff\xff",
        ] {
            assert_eq!(subscribed_topics(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_subscription_may_end_after_any_field() {
        let fields: [&[u8]; 5] = [
            b"\0\x03\0\0\0\x01\0\x01a",
            b"\0\0\0\x01u",
            b"\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x07",
            b"\0\0\0\x09",
            b"\0\x04east",
        ];
        for count in 1..=fields.len() {
            let parsed = Subscription::parse(&fields[..count].concat()).unwrap();
            assert_eq!(parsed.topics, ["a".to_owned()].into());
            assert_eq!(parsed.has_user_data, count >= 2);
            assert_eq!(parsed.owned.get("a"), (count >= 3).then_some(&vec![7]));
            assert_eq!(parsed.rack.as_deref(), (count == 5).then_some("east"));
        }
        assert_eq!(Subscription::parse(&fields.concat()[..20]), None);
    }

    #[test]
    fn assigned_partitions_are_read_and_other_bytes_have_none() {
        let bytes = b"\0\0\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\x01\0\0\0\x05\xff\xff\xff\xff";
        let partitions = BTreeMap::from([("a".to_owned(), vec![1, 5])]);
        assert_eq!(encode_assignment(&partitions), bytes);
        assert_eq!(assigned_partitions(bytes), Some(partitions));
        for bad in [
            &b""[..],
            &bytes[..12],
            b"\0\0\0\0\0\x01\0\x01a\x7f\xff\xff\xff",
        ] {
            assert_eq!(assigned_partitions(bad), None, "{bad:?}");
        }
    }
}
