#![allow(clippy::unwrap_used)]

use floe_kafka_codec::messages::{FetchForgottenTopic, FetchTopic};

use super::*;

fn topic(name: &str, partitions: &[i32]) -> FetchTopic {
    let partition = |&partition| FetchPartition {
        partition,
        ..FetchPartition::default()
    };
    FetchTopic {
        topic: name.to_owned(),
        partitions: partitions.iter().map(partition).collect(),
        ..FetchTopic::default()
    }
}

fn request(session_id: i32, session_epoch: i32, topics: Vec<FetchTopic>) -> FetchRequest {
    FetchRequest {
        session_id,
        session_epoch,
        topics,
        ..FetchRequest::default()
    }
}

struct Fixture {
    sessions: FetchSessions,
    rng: Rng,
}

impl Fixture {
    fn new() -> Self {
        Self {
            sessions: FetchSessions::new(MemoryBound::default()),
            rng: Rng::from_seed(1),
        }
    }

    fn open(&self, at_s: u64, request: &FetchRequest) -> Result<Opened, KafkaError> {
        self.open_with(at_s, request, false)
    }

    fn open_with(
        &self,
        at_s: u64,
        request: &FetchRequest,
        has_ids: bool,
    ) -> Result<Opened, KafkaError> {
        let requester = Requester {
            principal: &Arc::new(Principal::anonymous([127, 0, 0, 1].into())),
            connection: &ConnectionSessions::default(),
            has_ids,
        };
        let now = Duration::from_secs(at_s);
        let mut fetch = self.sessions.open(request, &requester, now, &self.rng)?;

        let mut wanted = Vec::new();
        let reads = fetch.partitions.refuse_all(|| ());
        fetch
            .partitions
            .respond(reads, |one, _| wanted.push(one.clone()));

        let opened = Opened {
            session_id: fetch.session_id,
            wanted,
        };
        self.sessions.put_back(fetch);
        Ok(opened)
    }
}

#[derive(Debug, PartialEq)]
struct Opened {
    session_id: i32,
    wanted: Vec<PartitionFetch>,
}

fn indexes(opened: &Opened) -> Vec<i32> {
    opened.wanted.iter().map(|one| one.partition.1).collect()
}

#[test]
fn long_topic_names_count_against_the_limit() {
    let fixture = Fixture::new();
    let (name, partitions) = ("t".repeat(32_000), Vec::from_iter(0..1000));
    let open = || fixture.open(0, &request(0, 0, vec![topic(&name, &partitions)]));
    assert_ne!(open().unwrap().session_id, 0);
    assert_eq!(open().unwrap().session_id, 0);
}

#[test]
fn a_session_keeps_its_partitions_and_takes_changes() {
    let fixture = Fixture::new();
    let first = fixture
        .open(0, &request(0, 0, vec![topic("t", &[0, 1])]))
        .unwrap();
    assert_ne!(first.session_id, 0);
    let id = first.session_id;
    let same = fixture.open(0, &request(id, 1, Vec::new())).unwrap();
    assert_eq!(indexes(&same), [0, 1]);
    let mut change = request(id, 2, vec![topic("t", &[2])]);
    change.forgotten_topics_data = vec![FetchForgottenTopic {
        topic: "t".to_owned(),
        partitions: vec![0],
        ..FetchForgottenTopic::default()
    }];
    assert_eq!(indexes(&fixture.open(0, &change).unwrap()), [1, 2]);
}

#[test]
fn unknown_sessions_and_wrong_epochs_are_refused() {
    let fixture = Fixture::new();
    let unknown = fixture.open(0, &request(7, 1, Vec::new()));
    assert_eq!(unknown, Err(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
    let id = fixture
        .open(0, &request(0, 0, vec![topic("t", &[0])]))
        .unwrap()
        .session_id;
    let early = fixture.open(0, &request(id, 2, Vec::new()));
    assert_eq!(early, Err(KafkaError::INVALID_FETCH_SESSION_EPOCH));
    let other_form = fixture.open_with(0, &request(id, 1, Vec::new()), true);
    assert_eq!(other_form, Err(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR));
}

#[test]
fn a_final_fetch_ends_its_session_and_one_without_session_makes_none() {
    let fixture = Fixture::new();
    let id = fixture
        .open(0, &request(0, 0, vec![topic("t", &[0])]))
        .unwrap()
        .session_id;
    let last = fixture
        .open(0, &request(id, -1, vec![topic("t", &[0])]))
        .unwrap();
    assert_eq!((last.session_id, fixture.sessions.len()), (0, 0));
}

#[test]
fn sessions_are_bounded_and_only_idle_ones_are_evicted() {
    let large = MemoryBound::of(4 << 30);
    for (memory, sessions_max) in [(MemoryBound::default(), 1000), (large, 2000)] {
        let fixture = Fixture {
            sessions: FetchSessions::new(memory),
            ..Fixture::new()
        };
        let full = request(0, 0, vec![topic("t", &[0])]);
        for _ in 0..sessions_max {
            assert_ne!(fixture.open(0, &full).unwrap().session_id, 0);
        }
        assert_eq!(fixture.open(60, &full).unwrap().session_id, 0);
        assert_ne!(fixture.open(120, &full).unwrap().session_id, 0);
        assert_eq!(fixture.sessions.len(), sessions_max);
    }
}

#[test]
fn a_session_that_lost_all_partitions_is_gone() {
    let fixture = Fixture::new();
    let id = fixture
        .open(0, &request(0, 0, vec![topic("t", &[0])]))
        .unwrap()
        .session_id;
    let mut forget = request(id, 1, Vec::new());
    forget.forgotten_topics_data = vec![FetchForgottenTopic {
        topic: "t".to_owned(),
        partitions: vec![0],
        ..FetchForgottenTopic::default()
    }];
    assert_eq!(fixture.open(0, &forget).unwrap().session_id, 0);
    assert_eq!(fixture.sessions.len(), 0);
}

#[test]
fn a_partition_that_does_not_fit_into_its_session_is_read_without_one() {
    let fixture = Fixture::new();
    let partitions_max = session_partitions_max(MemoryBound::default());
    let all: Vec<i32> = (0..partitions_max as i32 - 1).collect();
    let large = request(0, 0, vec![topic("large", &all)]);
    assert_ne!(fixture.open(0, &large).unwrap().session_id, 0);
    let small = |partitions: &[i32]| request(0, 0, vec![topic("small", partitions)]);
    let id = fixture.open(1, &small(&[0])).unwrap().session_id;
    assert_ne!(id, 0);
    let more = request(id, 1, vec![topic("small", &[1])]);
    let refused = fixture.open(2, &more);
    assert_eq!(refused, Err(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
    // The client falls back to full fetches, which return every partition that it names.
    let full = fixture.open(2, &small(&[0, 1])).unwrap();
    assert_eq!((full.session_id, indexes(&full)), (0, vec![0, 1]));
    let later = fixture.open(120, &small(&[0, 1])).unwrap();
    assert_ne!(later.session_id, 0, "the large one is disused");
}

#[test]
fn abandoned_sessions_are_not_reported_as_used() {
    let fixture = Fixture::new();
    for at_s in [0, 60] {
        fixture
            .open(at_s, &request(0, 0, vec![topic("t", &[0, 1])]))
            .unwrap();
    }
    assert_eq!(fixture.sessions.in_use(Duration::from_secs(60)), (2, 4));
    assert_eq!(fixture.sessions.in_use(DISUSE), (1, 2));
}
