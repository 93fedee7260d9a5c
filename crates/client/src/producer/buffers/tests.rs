use super::*;

const SPAN: Duration = Duration::from_secs(15);

fn buffers(partition_count: u32) -> Buffers {
    let rng = Rng::from_seed(1);
    Buffers::new(partition_count, 1 << 20, SPAN, Compression::None, rng)
}

/// Adds a record, and returns whether the sender task must be woken.
fn push(buffers: &mut Buffers, record: Record, called_at: Duration) -> bool {
    let pushed = buffers.push(record, 0, called_at, || 0, || called_at);
    pushed.expect("accepted").1
}

fn partitions(buffers: &Buffers) -> BTreeSet<u32> {
    let ready = buffers.ready_partitions(Duration::MAX, true).into_iter();
    ready.map(|one| one.partition.0).collect()
}

#[test]
fn keys_go_by_the_count_of_a_topic_made_again_with_fewer_partitions() {
    let mut buffers = buffers(12);
    for partition in 0..12 {
        let record = Record::new("x").partition(partition);
        push(&mut buffers, record, Duration::ZERO);
    }
    let stranded = buffers.resize(5);
    let stranded = stranded.iter().map(|batch| batch.slot.partition().0);
    assert_eq!(stranded.collect::<Vec<_>>(), [5, 6, 7, 8, 9, 10, 11]);
    assert_eq!(partitions(&buffers), (0..5).collect());
    drop(buffers.take_called_by(Duration::MAX));
    for number in 0..20 {
        let key = format!("courier-{number}");
        let partition = partition_for_key(key.as_bytes(), 5);
        push(&mut buffers, Record::new("x").key(key), Duration::ZERO);
        assert_eq!(partitions(&buffers), BTreeSet::from([partition]));
        drop(buffers.take_called_by(Duration::MAX));
    }
}

#[test]
fn records_without_a_key_leave_a_partition_that_is_gone() {
    for partition_count in [1, 2, 5] {
        let mut buffers = buffers(12);
        buffers.sticky = 11;
        assert!(buffers.resize(partition_count).is_empty());
        push(&mut buffers, Record::new("x"), Duration::ZERO);
        assert!(buffers.sticky < partition_count);
    }
}

#[test]
fn a_record_does_not_expire_with_one_called_for_much_earlier() {
    let mut buffers = buffers(1);
    for called_at in [Duration::ZERO, SPAN, SPAN * 2] {
        push(&mut buffers, Record::new("x"), called_at);
    }
    let expired = buffers.take_called_by(Duration::ZERO);
    assert_eq!(expired.len(), 1);
    assert_eq!(expired[0].builder.record_count(), 2);
    assert_eq!(buffers.oldest_called_at(), Some(SPAN * 2));
}

#[test]
fn the_sender_hears_of_a_record_that_expires_before_all_others() {
    let mut buffers = buffers(1);
    assert!(push(&mut buffers, Record::new("x"), SPAN));
    drop(buffers.take(PartitionIndex(0), 1, usize::MAX));
    assert!(!push(&mut buffers, Record::new("x"), SPAN));
    assert!(push(&mut buffers, Record::new("x"), Duration::ZERO));
}
