/*
 * A model of direct appends and direct commits (ADR 46) in one Raft group of three replicas, for the model checker SPIN.
 *
 * Both paths write entries to the journal that openraft learns of later, from a report. A leader even commits such
 * entries by a rule of its own. `scripts/jepsen model` searches every state of this model within the bounds below.
 *
 * Properties:
 * - leader_completeness: a leader has every entry that was committed in an earlier term.
 * - state_machine_safety: no two leaders commit different entries at one index.
 * - openraft_knows_log: openraft accepts every report, and saves no vote before it. In Floe, a violation only stops the
 *   replica. The planted bugs disable this second line of defense, so they must violate one of the other properties.
 *
 * Abstractions:
 * - Openraft's queue. A message ends the direct paths when it is queued, its report is queued before it, and nothing is
 *   direct again until openraft has handled both in that order. One step therefore queues and handles both. A reply
 *   with a higher vote bypasses the queue, but waits for the report, so it is such a step too. Only an append of the
 *   accepted leader leaves direct appends enabled, and `report_one_entry` covers the case that they overtake it.
 * - Requests. A replica reads an append or a vote request from its sender's state, at any time or never. It accepts
 *   a delayed request only if it has seen no later term, so it could have accepted it before the sender moved on.
 * - Replies to appends stay in flight for any time, and may never arrive.
 * - An append has one entry, and a term has one candidate.
 * - A new leader's blank entry and a membership entry count as ordinary writes, so a run may begin directly after them.
 *   Floe needs one more write there, which would only lengthen the logs.
 * - A leader applies and acknowledges an entry as soon as it can commit it, which is the worst case.
 * - A replica that stops is one that crashes. Timers, leases, snapshots and the followers' state machines are left out.
 */

/* --- Parameters ------------------------------------------------------------------------------------------------- */

/* The most entries in a log, and the last term. The number of crashes is unlimited. */
#ifndef ENTRIES
#define ENTRIES 2
#endif
#ifndef TERMS
#define TERMS 2
#endif

/* Sets of replicas have one bit for each. If these two differ, a leader may change the voters by joint consensus. */
#ifndef OLD_VOTERS
#define OLD_VOTERS 7
#endif
#ifndef NEW_VOTERS
#define NEW_VOTERS OLD_VOTERS
#endif

/* Whether a follower may restart without entries that it has synced (ADR 10). */
#ifndef ROLLBACKS
#define ROLLBACKS 0
#endif

#define NO_BUG 0
#define COUNT_UNSYNCED_LEADER 1
#define COUNT_STALE_REPLY 2
#define LEADER_VOTES_BEFORE_REPORT 3
#define FOLLOWER_VOTES_BEFORE_REPORT 4
#define COMMIT_IN_JOINT_MEMBERSHIP 5
#ifndef BUG
#define BUG NO_BUG
#endif

/* --- State ------------------------------------------------------------------------------------------------------ */

#define REPLICAS 3

#define FOLLOWER 0
#define CANDIDATE 1
#define LEADER 2
#define DAMAGED 3

#define OLD 0
#define JOINT 1
#define NEW 2

/* An entry consists of its term and the membership that is in effect from it on. Zero is no entry. */
#define ENTRY(term, membership) (4 * (term) + (membership))
#define TERM(entry) ((entry) / 4)
#define MEMBERSHIP(entry) ((entry) % 4)

typedef Replica {
    /* The journal. A crash keeps `term` and the entries up to `synced`. Index 0 stands for the log before the search. */
    byte term;
    byte log[ENTRIES + 1];
    byte length;
    byte synced;

    /* Openraft. Its view of the log ends at `known`. */
    byte known;
    byte role;
    byte votes;

    /* Direct appends: openraft has accepted the leader of `term`, and has received no other message since. */
    bool is_following;

    /* A leader's commit position, and for each follower its newest reply: sent, received, and sent before a rollback. */
    byte commit;
    byte replied[REPLICAS];
    byte acknowledged[REPLICAS];
    byte stale[REPLICAS];

    /* Direct commits: the gate, and the run with the index before it, its followers and how far they have synced. */
    bool is_last_message_write;
    bool is_running;
    byte run_prev;
    byte participants;
    byte positions[REPLICAS]
}

Replica replica[REPLICAS];
byte newest_term;

/* What any leader has committed at each index, and in which term. Only the properties read this. */
byte committed[ENTRIES + 1];
byte committed_in[ENTRIES + 1];

/* Temporary values of one step. */
byte log_index, position, other, holders;
bool is_committed, had_direct_commit;
bool leader_completeness, state_machine_safety, openraft_knows_log;

#define me replica[_pid]

#define ONLY(id) (1 << (id))
#define HAS(set, id) (((set) >> (id)) & 1)
#define COUNT(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2))

#define FIRST_VOTERS(membership) ((membership) == NEW -> NEW_VOTERS : OLD_VOTERS)
#define LAST_VOTERS(membership) ((membership) == OLD -> OLD_VOTERS : NEW_VOTERS)
#define ALL_VOTERS(membership) (FIRST_VOTERS(membership) | LAST_VOTERS(membership))

/* Openraft's rule for elections and commits. */
#define IS_MAJORITY(set, voters) (2 * COUNT((set) & (voters)) > COUNT(voters))
#define IS_QUORUM(set, membership) (IS_MAJORITY(set, FIRST_VOTERS(membership)) && IS_MAJORITY(set, LAST_VOTERS(membership)))

/* The rule of a run, as in `Run::begin` and `Positions`. It equals openraft's rule only in a uniform membership. */
#define IS_RUN_MAJORITY(set, membership) (2 * COUNT((set) & ALL_VOTERS(membership)) > COUNT(FIRST_VOTERS(membership)))

/* The newest membership in openraft's view. */
#define MEMBERSHIP_OF(one) MEMBERSHIP(one.log[one.known])

/* Prints once that the search has reached a situation. The caller checks these lines, so that no search is vacuous. */
#define reached_if(condition, goal) \
    if \
    :: condition -> c_code { static int is_reached; if (!is_reached) { is_reached = 1; puts("reached: " goal); } } \
    :: else \
    fi

/* --- Properties ------------------------------------------------------------------------------------------------- */

inline check_leader_completeness() {
    for (other : 0 .. REPLICAS - 1) {
        for (position : 1 .. ENTRIES) {
            leader_completeness = replica[other].role != LEADER ||
                committed[position] == 0 ||
                committed_in[position] >= replica[other].term ||
                replica[other].log[position] == committed[position];
            assert(leader_completeness)
        }
    }
}

inline record_commit() {
    for (position : 1 .. me.commit) {
        state_machine_safety = committed[position] == 0 || committed[position] == me.log[position];
        assert(state_machine_safety);

        if
        :: committed[position] == 0 || committed_in[position] > me.term ->
            committed[position] = me.log[position];
            committed_in[position] = me.term
        :: else
        fi
    }

    check_leader_completeness()
}

inline check_openraft_knows_log(condition) {
    openraft_knows_log = BUG != NO_BUG || (condition);
    assert(openraft_knows_log)
}

/* --- The log ---------------------------------------------------------------------------------------------------- */

inline append_to_journal(entry) {
    me.log[me.length + 1] = entry;
    me.length++
}

/* Openraft appends at the end of its own view. */
inline store(entry) {
    check_openraft_knows_log(me.known == me.length);
    append_to_journal(entry);
    me.known = me.length
}

inline truncate_after(last) {
    for (position : last + 1 .. ENTRIES) {
        me.log[position] = 0
    }

    me.length = last;
    me.known = me.length;
    me.synced = (me.synced < me.length -> me.synced : me.length)
}

/* --- Commits ---------------------------------------------------------------------------------------------------- */

/* The two commit rules. Each sets `is_committed` for the entry at `log_index`. */
inline count_in_run() {
    holders = (me.synced >= log_index || BUG == COUNT_UNSYNCED_LEADER -> ONLY(_pid) : 0);
    for (other : 0 .. REPLICAS - 1) {
        holders = holders | (me.positions[other] >= log_index -> ONLY(other) : 0)
    }

    is_committed = IS_RUN_MAJORITY(holders, MEMBERSHIP(me.log[me.run_prev]));
    reached_if(is_committed, "a direct commit");
    reached_if(is_committed && me.synced < log_index, "a direct commit before the leader has synced");
    reached_if(is_committed && COUNT(me.participants) == 1, "a direct commit with one follower absent");
    reached_if(is_committed && me.term > 1, "a direct commit by a later leader");
    reached_if(is_committed && MEMBERSHIP_OF(me) == NEW, "a direct commit after a membership change")
}

inline count_in_openraft() {
    holders = (me.synced >= log_index -> ONLY(_pid) : 0);
    for (other : 0 .. REPLICAS - 1) {
        holders = holders | (me.acknowledged[other] >= log_index -> ONLY(other) : 0)
    }

    is_committed = log_index <= me.known && TERM(me.log[log_index]) == me.term && IS_QUORUM(holders, MEMBERSHIP_OF(me));
    reached_if(is_committed && MEMBERSHIP(me.log[log_index]) == NEW, "a completed membership change")
}

inline advance_commit() {
    for (log_index : me.commit + 1 .. (me.role == LEADER -> me.length : 0)) {
        if
        :: me.is_running -> count_in_run()
        :: else -> count_in_openraft()
        fi;

        if
        :: is_committed ->
            printf("%d commits entry %d\n", _pid, log_index);
            me.commit = log_index;
            record_commit()
        :: else
        fi
    }
}

/* --- Reports and votes ------------------------------------------------------------------------------------------ */

inline forget_run() {
    me.is_running = false;
    me.run_prev = 0;
    me.participants = 0;
    for (other : 0 .. REPLICAS - 1) {
        me.positions[other] = 0
    }
}

/* Ends the run, and tells openraft about all direct entries. Openraft takes over those that are not committed yet. */
inline report() {
    if
    :: me.is_running ->
        /* The write has the options `with_leader` and `expect_last_log_id`. */
        check_openraft_knows_log(me.role == LEADER && me.term == TERM(me.log[me.run_prev]) && me.known == me.run_prev);
        reached_if(me.commit < me.length, "a report with uncommitted entries");
        forget_run()
    :: else ->
        /* The append has the vote of the leader that sent the entries. */
        check_openraft_knows_log(me.known == me.length || me.term == TERM(me.log[me.length]))
    fi;

    me.known = me.length
}

/* `Replica::pause_direct_paths`, which precedes every message that can change the vote. */
inline pause() {
    report();
    me.is_following = false;
    me.is_last_message_write = false
}

inline become_follower() {
    forget_run();
    me.role = FOLLOWER;
    me.votes = 0;
    me.commit = 0;
    me.is_following = false;
    me.is_last_message_write = false;

    for (other : 0 .. REPLICAS - 1) {
        me.replied[other] = 0;
        me.acknowledged[other] = 0;
        me.stale[other] = 0
    }
}

/* A vote follows the earlier entries into the journal, so it is durable only after them. */
#define CAN_SAVE_VOTE (me.role != DAMAGED && me.synced == me.length)

inline save_vote(new_term) {
    check_openraft_knows_log(me.known == me.length && !me.is_running);
    become_follower();
    me.term = new_term
}

/* --- Elections -------------------------------------------------------------------------------------------------- */

inline count_vote(candidate) {
    replica[candidate].votes = replica[candidate].votes | ONLY(_pid);

    if
    :: IS_QUORUM(replica[candidate].votes, MEMBERSHIP_OF(replica[candidate])) ->
        printf("%d leads term %d\n", candidate, replica[candidate].term);
        replica[candidate].role = LEADER;
        replica[candidate].votes = 0;
        check_leader_completeness()
    :: else
    fi
}

/* If replicas 1 and 2 vote in the same memberships, a first campaign of 2 is only the mirror image of one of 1. */
#define IS_SYMMETRIC (HAS(OLD_VOTERS, 1) == HAS(OLD_VOTERS, 2) && HAS(NEW_VOTERS, 1) == HAS(NEW_VOTERS, 2))
#define IS_MIRROR_IMAGE (IS_SYMMETRIC && _pid == 2 && newest_term == 1)

inline campaign() {
    CAN_SAVE_VOTE && me.role != LEADER && HAS(ALL_VOTERS(MEMBERSHIP_OF(me)), _pid) &&
        newest_term < TERMS && !IS_MIRROR_IMAGE ->
    newest_term++;
    printf("%d campaigns in term %d\n", _pid, newest_term);

    pause();
    save_vote(newest_term);
    me.role = CANDIDATE;
    count_vote(_pid)
}

/* Votes are decided on openraft's view of the log, not on the journal. */
#define LAST_LOG_ID(one) (TERM(one.log[one.known]) * (ENTRIES + 1) + one.known)

inline handle_vote_request(candidate) {
    CAN_SAVE_VOTE && replica[candidate].role == CANDIDATE && replica[candidate].term >= me.term &&
        !HAS(replica[candidate].votes, _pid) ->
    had_direct_commit = me.is_running && me.commit > me.known;

    if
    :: BUG == LEADER_VOTES_BEFORE_REPORT && me.role == LEADER
    :: BUG == FOLLOWER_VOTES_BEFORE_REPORT && me.role == FOLLOWER
    :: else -> pause()
    fi;

    if
    :: LAST_LOG_ID(replica[candidate]) >= LAST_LOG_ID(me) ->
        printf("%d votes for %d, and openraft knows %d of its %d entries\n", _pid, candidate, me.known, me.length);
        save_vote(replica[candidate].term);
        count_vote(candidate);
        reached_if(had_direct_commit && replica[candidate].role == LEADER, "an election after a direct commit")
    :: else ->
        printf("%d refuses to vote for %d\n", _pid, candidate)
    fi
}

/* `DirectCommits::yield_to`. */
inline receive_higher_vote(peer) {
    CAN_SAVE_VOTE && me.role != FOLLOWER && replica[peer].term > me.term ->
    printf("%d learns of term %d\n", _pid, replica[peer].term);

    report();
    save_vote(replica[peer].term)
}

/* --- The leader ------------------------------------------------------------------------------------------------- */

#define CAN_PROPOSE (me.role == LEADER && me.length < ENTRIES)

inline write_through_openraft() {
    CAN_PROPOSE ->
    printf("%d writes entry %d through openraft\n", _pid, me.length + 1);

    report();
    store(ENTRY(me.term, MEMBERSHIP_OF(me)));
    me.is_last_message_write = true
}

/* Takes one of the two steps of joint consensus. Other writes may come between them, as after a timeout. */
inline change_membership() {
    CAN_PROPOSE && OLD_VOTERS != NEW_VOTERS && HAS(NEW_VOTERS, _pid) && MEMBERSHIP_OF(me) != NEW &&
        me.log[me.commit] == ENTRY(me.term, MEMBERSHIP_OF(me)) ->
    printf("%d writes the next membership as entry %d\n", _pid, me.length + 1);

    pause();
    store(ENTRY(me.term, MEMBERSHIP_OF(me) + 1));
    me.is_last_message_write = true
}

#define NEXT ((_pid + 1) % REPLICAS)
#define PREVIOUS ((_pid + 2) % REPLICAS)

/* A follower takes part in a run if it has acknowledged the whole log. Any other one counts as unreachable. */
#define IF_CAUGHT_UP(follower) (me.acknowledged[follower] == me.length -> ONLY(follower) : 0)
#define CAUGHT_UP (IF_CAUGHT_UP(NEXT) | IF_CAUGHT_UP(PREVIOUS))

/* `Gate::idle_at` and `Run::begin`. */
#define CAN_BEGIN_RUN (me.is_last_message_write && me.commit == me.length \
    && (MEMBERSHIP_OF(me) != JOINT || BUG == COMMIT_IN_JOINT_MEMBERSHIP) \
    && IS_RUN_MAJORITY(CAUGHT_UP | ONLY(_pid), MEMBERSHIP_OF(me)))

inline write_directly() {
    CAN_PROPOSE && (me.is_running || CAN_BEGIN_RUN) ->
    printf("%d writes entry %d directly\n", _pid, me.length + 1);

    if
    :: !me.is_running ->
        me.is_running = true;
        me.is_last_message_write = false;
        me.run_prev = me.length;
        me.participants = CAUGHT_UP
    :: else
    fi;

    append_to_journal(me.log[me.run_prev])
}

/* A run ends at its limit of entries, after a pause in the writes, or when an append fails. */
inline end_run() {
    me.is_running ->
    printf("%d ends its run\n", _pid);
    report()
}

inline receive_reply(follower) {
    me.replied[follower] > me.acknowledged[follower] ->
    /* Replies for entries of earlier terms commit nothing. */
    do
    :: me.acknowledged[follower]++;
        if
        :: TERM(me.log[me.acknowledged[follower]]) == me.term -> break
        :: else
        fi
    od;
    printf("%d receives the reply of %d for entry %d\n", _pid, follower, me.acknowledged[follower]);

    if
    :: HAS(me.participants, follower) -> me.positions[follower] = me.acknowledged[follower]
    :: else
    fi
}

/* `Acknowledgements::note` refuses a reply if the follower's log was checked meanwhile. That ends the run. */
inline receive_stale_reply(follower) {
    me.stale[follower] > 0 ->
    printf("%d receives the stale reply of %d for entry %d\n", _pid, follower, me.stale[follower]);
    reached_if(me.is_running, "a stale reply during a run");

    if
    :: BUG == COUNT_STALE_REPLY && HAS(me.participants, follower) -> me.positions[follower] = me.stale[follower]
    :: else -> report()
    fi;
    me.stale[follower] = 0
}

/* --- The follower ----------------------------------------------------------------------------------------------- */

#define IS_LED_BY(leader) (replica[leader].role == LEADER && replica[leader].term == me.term)

/* The last entry that a leader has sent to this replica. Openraft sends only what it knows. */
#define SENT_BY(leader) (HAS(replica[leader].participants, _pid) -> replica[leader].length : replica[leader].known)

inline accept_leader(leader) {
    CAN_SAVE_VOTE && replica[leader].role == LEADER &&
        (replica[leader].term > me.term || replica[leader].term == me.term && !me.is_following) ->
    printf("%d follows %d\n", _pid, leader);

    report();
    save_vote(replica[leader].term);
    me.is_following = true
}

/* Stores the first entry in which the logs differ, and drops what conflicts with it. */
inline append_through_openraft(leader) {
    me.is_following && IS_LED_BY(leader) && me.log[SENT_BY(leader)] != replica[leader].log[SENT_BY(leader)] ->
    report();

    log_index = 1;
    do
    :: me.log[log_index] == replica[leader].log[log_index] -> log_index++
    :: else -> break
    od;
    printf("%d appends entry %d through openraft\n", _pid, log_index);

    reached_if(log_index <= me.length, "a truncation");
    truncate_after(log_index - 1);
    store(replica[leader].log[log_index])
}

/* `DirectState::allows`: the entry has records, and continues the journal in the leader's term. */
inline append_directly(leader) {
    me.is_following && IS_LED_BY(leader) && me.length < SENT_BY(leader) &&
        TERM(me.log[me.length]) == me.term &&
        replica[leader].log[me.length] == me.log[me.length] &&
        replica[leader].log[me.length + 1] == me.log[me.length] ->
    printf("%d appends entry %d directly\n", _pid, me.length + 1);

    append_to_journal(replica[leader].log[me.length + 1]);
    reached_if(true, "a direct append")
}

/* A partial report, or a queued append whose entry a direct append has stored first (`begin_storing`). */
inline report_one_entry() {
    me.is_following && me.known < me.length ->
    printf("%d reports entry %d\n", _pid, me.known + 1);
    me.known++
}

inline reply_to(leader) {
    if
    :: IS_LED_BY(leader) && TERM(me.log[me.synced]) == me.term -> replica[leader].replied[_pid] = me.synced
    :: else
    fi
}

/* --- The disk --------------------------------------------------------------------------------------------------- */

inline sync_one_entry() {
    me.synced < me.length ->
    me.synced++;
    printf("%d syncs entry %d\n", _pid, me.synced);

    reply_to(NEXT);
    reply_to(PREVIOUS)
}

/* The replica loses its unsynced entries, and openraft reopens the rest. A leader does not resume its term. */
inline crash() {
    me.role != DAMAGED ->
    printf("%d crashes, and restarts with %d entries\n", _pid, me.synced);

    truncate_after(me.synced);
    become_follower()
}

/*
 * The replica also loses its last synced entry, and the leader checks its log (`Acknowledgements::is_lost`). ADR 10
 * promises to detect this only while the leader that was sent the reply still runs, and can be reached.
 */
inline roll_back(leader) {
    ROLLBACKS && me.role == FOLLOWER && IS_LED_BY(leader) && me.synced > 0 && TERM(me.log[me.synced]) == me.term ->
    printf("%d loses the synced entry %d, and %d checks its log\n", _pid, me.synced, leader);

    truncate_after(me.synced - 1);
    become_follower();

    if
    :: replica[leader].acknowledged[_pid] > me.length ->
        me.role = DAMAGED;
        reached_if(true, "a detected rollback")
    :: else ->
        replica[leader].stale[_pid] = me.length + 1
    fi;

    replica[leader].replied[_pid] = replica[leader].acknowledged[_pid];
    reply_to(leader)
}

/* --- The search ------------------------------------------------------------------------------------------------- */

/* Replica 0 leads term 1. Its last write, at index 0, is applied, and both followers have acknowledged it. */
inline start() {
    newest_term = 1;
    for (other : 0 .. REPLICAS - 1) {
        replica[other].term = 1;
        replica[other].log[0] = ENTRY(1, OLD);
        replica[other].is_following = other != 0
    }

    replica[0].role = LEADER;
    replica[0].is_last_message_write = true
}

/* Left as they are, these would make equal states differ. */
inline clear_temporary_values() {
    log_index = 0;
    position = 0;
    other = 0;
    holders = 0;
    is_committed = false;
    had_direct_commit = false;
    leader_completeness = false;
    state_machine_safety = false;
    openraft_knows_log = false
}

#define STEP(action) d_step { action; clear_temporary_values() }

/* One process for each replica. Each step is indivisible, and begins with the condition that enables it. */
active [REPLICAS] proctype run_replica() {
    if
    :: STEP(_pid == 0 -> start())
    :: newest_term > 0
    fi;

    do
    :: STEP(campaign())
    :: STEP(handle_vote_request(NEXT))
    :: STEP(handle_vote_request(PREVIOUS))
    :: STEP(receive_higher_vote(NEXT))
    :: STEP(receive_higher_vote(PREVIOUS))

    :: STEP(write_through_openraft())
    :: STEP(write_directly())
    :: STEP(change_membership())
    :: STEP(end_run())

    :: STEP(accept_leader(NEXT))
    :: STEP(accept_leader(PREVIOUS))
    :: STEP(append_through_openraft(NEXT))
    :: STEP(append_through_openraft(PREVIOUS))
    :: STEP(append_directly(NEXT))
    :: STEP(append_directly(PREVIOUS))
    :: STEP(report_one_entry())

    :: STEP(crash())
    :: STEP(roll_back(NEXT))
    :: STEP(roll_back(PREVIOUS))

    /* These steps can add a replica to the majority. */
    :: STEP(receive_reply(NEXT); advance_commit())
    :: STEP(receive_reply(PREVIOUS); advance_commit())
    :: STEP(receive_stale_reply(NEXT); advance_commit())
    :: STEP(receive_stale_reply(PREVIOUS); advance_commit())
    :: STEP(sync_one_entry(); advance_commit())
    od
}
