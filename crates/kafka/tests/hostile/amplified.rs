//! Well-formed requests whose elements multiply a name, or the state of the node.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_kafka::GatewayLimits;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeProducersRequest,
    DescribeProducersTopic, DescribeTransactionsRequest, FindCoordinatorRequest,
    ListConfigResourcesRequest, MetadataRequest, MetadataRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, ProducePartition, ProduceRequest,
    ProduceTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError, RequestHeader};

use crate::bystander::Bystander;
use crate::damaged::corpus;
use crate::server::Server;
use crate::target::{Outcome, TARGETS, Target};

/// A response or a handler that copies the name for each element needs 160 MB.
const NAME_BYTES: usize = 32_000;
const ELEMENTS: usize = 5_000;
/// Longer elements are not found, and would amplify less.
const ELEMENT_BYTES_MAX: usize = 40;
const TOPIC_RESOURCE: i8 = 2;

/// A frame of a flexible version, in which a short string or array begins with one byte: its length plus one.
struct Sample<'a> {
    target: &'a Target,
    frame: Vec<u8>,
}

impl Sample<'_> {
    /// Whether the frame is a request without trailing bytes, which the decoder would ignore.
    fn is_exact(&self) -> bool {
        let decodes = |frame| self.target.run(frame) == Outcome::Decoded;
        decodes(&self.frame) && !decodes(&self.frame[..self.frame.len() - 1])
    }

    /// Takes the byte at `at` for a length, and inserts `count` copies of `element` behind it.
    fn extended(&self, at: usize, element: &[u8], count: usize) -> Self {
        let mut frame = self.frame[..at].to_vec();
        let mut length = usize::from(self.frame[at]) + count;
        while length >= 0x80 {
            frame.push(length as u8 | 0x80);
            length >>= 7;
        }
        frame.push(length as u8);

        frame.extend(element.repeat(count));
        frame.extend(&self.frame[at + 1..]);
        Self { frame, ..*self }
    }

    /// The first element of the array that begins at `at`, if one does.
    fn element_at(&self, at: usize) -> Option<&[u8]> {
        if !(2..=4).contains(&self.frame[at]) {
            return None;
        }
        (2..=ELEMENT_BYTES_MAX)
            .map_while(|size| self.frame.get(at + 1..at + 1 + size))
            .find(|element| self.extended(at, element, 1).is_exact())
    }

    /// Where the last string before `end` begins.
    fn string_before(&self, end: usize) -> Option<usize> {
        (0..end)
            .rev()
            .filter(|&at| (1..0x80).contains(&self.frame[at]))
            .find(|&at| self.extended(at, b"n", 200).is_exact())
    }
}

/// For each array of the corpus, a request in which it has many elements and follows a very long string.
fn long_names_before_wide_arrays() -> Vec<(ApiKey, Vec<u8>)> {
    let mut seen = BTreeSet::new();
    let mut requests = Vec::new();

    for frame in corpus() {
        let Ok((header, body)) = RequestHeader::decode(&frame.clone().into()) else {
            continue;
        };
        let Some(target) = TARGETS.iter().find(|it| Some(it.api) == header.api()) else {
            continue;
        };
        let sample = Sample { target, frame };
        if !target.api.versions().is_flexible(header.api_version) || !sample.is_exact() {
            continue;
        }

        for at in sample.frame.len() - body.len()..sample.frame.len() {
            if let Some(element) = sample.element_at(at)
                && !seen.contains(&(target.api, element.len()))
                && let Some(name_at) = sample.string_before(at)
            {
                seen.insert((target.api, element.len()));
                let wide = sample.extended(at, element, ELEMENTS);
                requests.push((target.api, wide.extended(name_at, b"n", NAME_BYTES).frame));
            }
        }
    }
    requests
}

pub(crate) async fn names_are_not_copied_for_each_element() {
    let limits = GatewayLimits {
        drain_limit: Duration::from_millis(200),
        ..GatewayLimits::default()
    };
    let server = Server::with(limits).await;
    let requests = long_names_before_wide_arrays();
    let apis: BTreeSet<_> = requests.iter().map(|(api, _)| *api).collect();
    assert!(apis.len() >= 15, "{apis:?}");

    let mut bystander = Bystander::new(&server).await;
    let mut answered = 0;
    for (api, frame) in &requests {
        let mut client = server.connect().await;
        client.send_frame_and_shut(frame).await;
        answered += usize::from(client.frame().await.is_some());
        bystander.check_memory(&format!("{api:?}"));
    }

    assert!(answered > 0);
    bystander.ends_well().await;
    server.stop().await;
}

pub(crate) async fn a_request_has_a_limited_number_of_elements() {
    let limits = GatewayLimits {
        elements_max: 4_000,
        ..GatewayLimits::default()
    };
    let server = Server::with(limits).await;
    let request = |count| FindCoordinatorRequest {
        coordinator_keys: vec![String::new(); count],
        ..FindCoordinatorRequest::default()
    };

    // Each of these needs the whole budget.
    let widest = request(4_000);
    let calls = (0..3).map(|_| async { server.connect().await.call(4, &widest).await });
    for response in futures::future::join_all(calls).await {
        assert_eq!(response.coordinators.len(), 4_000);
    }

    let mut client = server.connect().await;
    client.send(4, &request(4_001)).await;
    assert!(client.is_closed().await);
    server.stop().await;
}

pub(crate) async fn a_produce_request_has_only_the_elements_that_its_size_justifies() {
    let server = Server::start().await;
    let request = |records, topics| {
        let topic = ProduceTopic {
            name: "?".into(),
            partition_data: vec![ProducePartition { index: 0, records }],
        };
        ProduceRequest {
            acks: -1,
            topic_data: vec![topic; topics],
            ..ProduceRequest::default()
        }
    };

    let mut client = server.connect().await;
    let smallest = Some(vec![0; floe_record::BATCH_HEADER_BYTES].into());
    for (records, topics) in [(smallest, 2_000), (None, 10)] {
        let response = client.call(9, &request(records, topics)).await;
        assert_eq!(response.responses.len(), topics);
    }

    client.send(9, &request(None, 2_000)).await;
    assert!(client.is_closed().await);
    server.stop().await;
}

pub(crate) async fn a_repeated_name_is_answered_once() {
    let server = Server::start().await;
    let topic_id = server.topic("t", 2, &[]).await;
    let mut client = server.connect().await;

    let aliases = ["a", "b"].map(|name| MetadataRequestTopic {
        topic_id,
        name: Some(name.into()),
    });
    let request = MetadataRequest {
        topics: Some(aliases.into()),
        ..MetadataRequest::default()
    };
    assert_eq!(client.call(12, &request).await.topics.len(), 1);

    let resource = DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: "t".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource; 3],
        ..DescribeConfigsRequest::default()
    };
    assert_eq!(client.call(4, &request).await.results.len(), 1);

    let request = ListConfigResourcesRequest {
        resource_types: vec![TOPIC_RESOURCE; 3],
    };
    assert_eq!(client.call(1, &request).await.config_resources.len(), 1);

    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["id".into(); 3],
    };
    assert_eq!(client.call(0, &request).await.transaction_states.len(), 1);

    let topic = DescribeProducersTopic {
        name: "t".into(),
        partition_indexes: vec![0, 1, 0],
    };
    let request = DescribeProducersRequest {
        topics: vec![topic; 2],
    };
    let topics = client.call(0, &request).await.topics;
    assert_eq!(topics.iter().flat_map(|it| &it.partitions).count(), 2);

    let mut groups = Vec::new();
    floe_testkit::eventually("the groups have a coordinator", async || {
        groups = client.call(8, &repeated_offset_fetch()).await.groups;
        groups.iter().all(|it| it.error_code == KafkaError::NONE)
    })
    .await;
    let counts: Vec<usize> = groups
        .iter()
        .map(|group| group.topics.iter().map(|it| it.partitions.len()).sum())
        .collect();
    assert_eq!(counts, [0, 2, 0, 2]);
    server.stop().await;
}

fn repeated_offset_fetch() -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic {
        name: "t".into(),
        partition_indexes: vec![0, 1, 0],
    };
    let group = |name: &str, is_all: bool| OffsetFetchRequestGroup {
        group_id: name.into(),
        topics: (!is_all).then(|| vec![topic.clone(); 2]),
        ..OffsetFetchRequestGroup::default()
    };

    let groups = [
        ("g", true),
        ("g", true),
        ("g", false),
        ("g", false),
        ("h", false),
    ];
    OffsetFetchRequest {
        groups: groups.map(|(name, is_all)| group(name, is_all)).into(),
        ..OffsetFetchRequest::default()
    }
}
