use floe_model::{PartitionIndex, TopicId};

use super::*;

pub(crate) fn part(index: u32) -> FetchPart {
    FetchPart {
        key: PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(index),
        },
        offset: Offset(0),
        bytes_max: 1,
        owner: None,
    }
}

/// Refuses every partition, and returns the indexes in the response.
fn respond(session: &mut FetchSession<FetchPart>) -> Vec<u32> {
    let reads = session.refuse_all(|| ());
    let mut indexes = Vec::new();
    session.respond(reads, |part, _| indexes.push(part.key.partition.0));
    indexes
}

#[test]
fn a_full_response_mirrors_its_request() {
    let mut session = FetchSession::default();
    let requests: [&[u32]; 6] = [&[0, 1, 2], &[2, 0, 1], &[1, 1, 3, 3, 1], &[3, 0], &[], &[2]];
    for request in requests {
        session.replace(request.iter().copied().map(part));
        assert_eq!(respond(&mut session), request);

        let distinct = BTreeSet::from_iter(request).len();
        assert_eq!(session.weight(), distinct);
        assert_eq!(session.by_name.len(), distinct);
    }
}

#[test]
fn a_session_that_shrinks_releases_its_memory() {
    let mut session = FetchSession::default();
    session.replace((0..1000).map(part));
    respond(&mut session);

    (0..998).for_each(|index| session.forget(&part(index).key));
    assert_eq!(respond(&mut session), [998, 999]);
    assert!(session.slots.capacity() < 10);

    session.set(part(0));
    session.forget(&part(998).key);
    assert_eq!(respond(&mut session), [999, 0]);
}
