//! Nodes of different levels that connect to each other.

use floe_model::Level;
use floe_rpc::{Levels, LinkLimits, LinkState, PeerIdentity, PeerLink, PeerTarget, Refusal};
use tokio::sync::watch;

use crate::links::{answer, is_up, state};
use crate::support::{env, extra_slots, identity, peer_node};

const OLD: Levels = Levels {
    sealed: Level::FIRST,
    newest: Level::FIRST,
};
const NEW: Levels = Levels {
    sealed: Level::FIRST,
    newest: Level::REASSIGNMENT,
};
const RISEN: Levels = Levels {
    sealed: Level::REASSIGNMENT,
    newest: Level::REASSIGNMENT,
};

fn node(id: u32, levels: Levels) -> PeerIdentity {
    PeerIdentity {
        levels,
        ..identity(id)
    }
}

/// A link of node 1, of these levels, to node 2 of those.
async fn met(ours: Levels, theirs: Levels) -> LinkState {
    let peer = peer_node("127.0.0.1:0", node(2, theirs), answer).await;
    let (_me, link) = link_to(ours, &peer.addr.to_string());
    let has_answer = |state: &LinkState| match state {
        LinkState::Up { .. } => true,
        LinkState::Down { refusal, .. } => refusal.is_some(),
    };
    let met = state(&link, has_answer).await;
    link.shutdown().await;
    peer.stop().await;
    met
}

fn link_to(ours: Levels, addr: &str) -> (watch::Sender<PeerIdentity>, PeerLink) {
    let (sender, me) = watch::channel(node(1, ours));
    let target = PeerTarget {
        node_id: identity(2).node_id,
        addr: addr.to_owned(),
        other_addr: None,
        node_uuid: None,
    };
    (
        sender,
        PeerLink::start(&env(), &me, &target, LinkLimits::default(), &extra_slots(3)),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_all_builds_meet_while_no_disk_is_marked() {
    for (ours, theirs) in [(OLD, OLD), (OLD, NEW), (NEW, OLD), (NEW, NEW)] {
        let LinkState::Up { identity } = met(ours, theirs).await else {
            panic!("{ours:?} does not meet {theirs:?}");
        };
        // One that dials as the first release did is told no levels.
        let told = if ours == OLD { OLD } else { theirs };
        assert_eq!(identity.levels, told);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marked_disk_and_an_old_build_refuse_each_other_in_words_that_the_old_one_reads() {
    for (ours, theirs) in [(OLD, RISEN), (RISEN, OLD)] {
        let refused = met(ours, theirs).await;
        let LinkState::Down { refusal, .. } = refused else {
            panic!("{ours:?} meets {theirs:?}");
        };
        assert!(
            matches!(refusal, Some(Refusal::UnsupportedVersion { .. })),
            "{refusal:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_takes_nothing_from_a_marked_disk_before_its_own_is_marked() {
    let peer = peer_node("127.0.0.1:0", node(2, RISEN), answer).await;
    let (me, link) = link_to(NEW, &peer.addr.to_string());
    let level = Level::REASSIGNMENT;
    let behind = |state: &LinkState| {
        let unsealed = Refusal::Unsealed { level };
        matches!(state, LinkState::Down { refusal: Some(refusal), .. } if *refusal == unsealed)
    };
    state(&link, behind).await;
    me.send_modify(|me| me.levels = RISEN);
    state(&link, is_up).await;
    link.shutdown().await;
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_to_an_old_build_ends_when_the_disk_is_marked() {
    let peer = peer_node("127.0.0.1:0", node(2, OLD), answer).await;
    let (me, link) = link_to(NEW, &peer.addr.to_string());
    state(&link, is_up).await;
    me.send_modify(|me| me.levels = RISEN);
    let refused = |state: &LinkState| {
        matches!(
            state,
            LinkState::Down {
                refusal: Some(_),
                ..
            }
        )
    };
    state(&link, refused).await;
    link.shutdown().await;
    peer.stop().await;
}
