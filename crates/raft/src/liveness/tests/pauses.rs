//! A short pause of some or all nodes causes only the elections that somebody needs.

use super::priorities::{following, partitions};
use super::*;

/// When `OTHER` is suspected, if it falls silent at time zero.
const SUSPECTED_MS: u64 = 400;

/// The groups for which this node campaigns from `from_ms` to `to_ms`, while `absent` is silent.
fn campaigns(
    liveness: &mut Liveness,
    absent: Option<NodeId>,
    from_ms: u64,
    to_ms: u64,
) -> BTreeSet<RaftGroupId> {
    let mut groups = BTreeSet::new();
    for at in (from_ms..=to_ms).step_by(50) {
        live_until(liveness, absent, at, at);
        for action in liveness.due(ms(at), 100) {
            let DueAction::Campaign(group) = action else {
                panic!("{action:?}");
            };
            groups.insert(group);
        }
    }
    groups
}

#[test]
fn a_leader_that_was_paused_with_its_peers_keeps_serving_and_withdraws_nothing() {
    for pause_ms in [800, 3_600_000] {
        let mut liveness = liveness();
        liveness.open(GROUP, None);
        liveness.update(GROUP, facts(Some(ME), 1), ms(0));
        liveness.tick(ms(0));

        assert_eq!(liveness.tick(ms(pause_ms)).fences, []);
        let effects = live_until(&mut liveness, None, pause_ms + 50, pause_ms + 2000);
        assert_eq!(effects.fences, []);
        assert_eq!(liveness.leading(), 1);
    }
}

#[test]
fn a_leader_that_resumes_without_its_peers_is_fenced_in_the_usual_time() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    liveness.tick(ms(0));

    let mut ticks = (60_000..).step_by(50);
    let fenced_at = ticks.find(|&at| liveness.tick(ms(at)).fences == [GROUP]);
    assert!(fenced_at.map(ms) <= Some(ms(60_000) + liveness.config.fence_after));
}

#[test]
fn only_partitions_that_somebody_needs_leave_a_silent_leader_at_once() {
    let groups = partitions(ME, 3);
    let [busy, requested, idle] = groups[..] else {
        unreachable!()
    };
    let mut liveness = following(&groups, &[busy]);

    let at_once = campaigns(&mut liveness, Some(OTHER), 0, SUSPECTED_MS + 50);
    assert_eq!(at_once, [busy].into());
    liveness.close(busy);

    liveness.note_requested(requested, ms(1000));
    let on_request = campaigns(&mut liveness, Some(OTHER), 500, 1000);
    assert_eq!(on_request, [requested].into());
    liveness.close(requested);

    assert_eq!(campaigns(&mut liveness, Some(OTHER), 1050, 5350), [].into());
    let finally = campaigns(&mut liveness, Some(OTHER), 5400, 5450);
    assert_eq!(finally, [idle].into());
}

#[test]
fn idle_partitions_keep_a_leader_however_often_it_pauses_briefly() {
    let mut liveness = following(&partitions(ME, 10), &[]);

    for began_ms in (0..60_000).step_by(3000) {
        let paused = campaigns(&mut liveness, Some(OTHER), began_ms, began_ms + 2450);
        assert!(liveness.suspects(OTHER));
        let resumed = campaigns(&mut liveness, None, began_ms + 2500, began_ms + 2950);
        assert_eq!((paused, resumed), ([].into(), [].into()));
    }

    assert_eq!(campaigns(&mut liveness, None, 60_000, 65_000), [].into());
    assert_eq!(liveness.next_due(), None);
}

#[test]
fn idle_partitions_stop_waiting_for_a_paused_process_that_ends() {
    let groups = partitions(ME, 10);
    for has_restarted in [false, true] {
        let mut liveness = following(&groups, &[]);
        assert_eq!(campaigns(&mut liveness, Some(OTHER), 0, 1000), [].into());

        if has_restarted {
            liveness.beat(OTHER, &beat(2, 0, &[]), ms(1000));
        } else {
            liveness.refused(OTHER, ms(1000));
        }
        assert_eq!(campaigns(&mut liveness, Some(OTHER), 1050, 1050).len(), 10);
    }
}

#[test]
fn a_leader_that_withdraws_its_claims_gets_time_for_its_confirmation() {
    let groups = partitions(ME, 2);
    let mut liveness = following(&groups, &groups[..1]);
    campaigns(&mut liveness, None, 0, 1000);

    let withdrawal = Beat {
        withdrawn: groups.clone(),
        ..beat(1, 1, &[])
    };
    liveness.beat(OTHER, &withdrawal, ms(1000));
    assert_eq!(campaigns(&mut liveness, None, 1050, 1250), [].into());
    assert_eq!(
        campaigns(&mut liveness, None, 1300, 4000),
        [groups[0]].into()
    );

    let claims = [(groups[0], 1), (groups[1], 1)];
    liveness.beat(OTHER, &beat(1, 2, &claims), ms(4000));
    assert_eq!(campaigns(&mut liveness, None, 4050, 10_000), [].into());
}
