// What members of both protocols do: they fetch the offsets of new partitions, and commit at an interval and before they give up
// a partition. Each accepted commit advances the offset by one, as if the member had processed a record.

package main

import (
	"log"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The default of Java's max.poll.interval.ms.
const rebalanceTimeout = 5 * time.Minute

// A membership is one of the two group protocols.
type membership interface {
	// heartbeat joins the group or stays in it, and follows the assignment. It sets the member's nextHeartbeat.
	heartbeat()
	// commitRefused handles an error of OffsetCommit.
	commitRefused(err error)
	leave() error
}

type member struct {
	link
	membership membership
	id         string
	// The generation or the member epoch.
	epoch int32
	// The committed offset of each partition that the member owns.
	offsets                   map[int32]int64
	nextHeartbeat, nextCommit time.Time
	stopping, stopped         chan struct{}
}

func startMember(g *group) *member {
	m := &member{group: g, offsets: map[int32]int64{}, stopping: make(chan struct{}), stopped: make(chan struct{})}
	if *protocol == "classic" {
		m.membership = newClassic(m)
	} else {
		m.membership = newConsumer(m)
	}

	go m.run()
	return m
}

// stop returns when the member has left the group.
func (m *member) stop() {
	close(m.stopping)
	select {
	case <-m.stopped:
	case <-time.After(stepLimit):
		log.Fatalf("a member has not left after %v", stepLimit)
	}
}

func (m *member) run() {
	defer close(m.stopped)
	defer m.close()

	for m.awaitWork() {
		if !time.Now().Before(m.nextHeartbeat) {
			m.membership.heartbeat()
		}
		if !time.Now().Before(m.nextCommit) {
			m.commit()
		}
	}

	m.revoke(m.owned())
	err := m.membership.leave()
	for err == errRetry {
		err = m.membership.leave()
	}
	// A repeated request finds that the member has already left.
	if err != nil && err != kerr.UnknownMemberID {
		log.Fatalf("leaving the group: %v", err)
	}
}

// awaitWork returns false if the member must stop.
func (m *member) awaitWork() bool {
	select {
	case <-m.stopping:
		return false
	case <-time.After(min(time.Until(m.nextHeartbeat), time.Until(m.nextCommit))):
		return true
	}
}

func (m *member) owned() []int32 {
	return slices.Sorted(maps.Keys(m.offsets))
}

// follow changes the member's partitions to the assignment. It returns whether it has revoked any.
func (m *member) follow(assignment []int32) bool {
	revoked := slices.DeleteFunc(m.owned(), func(partition int32) bool { return slices.Contains(assignment, partition) })
	added := slices.DeleteFunc(slices.Clone(assignment), func(partition int32) bool {
		_, isOwned := m.offsets[partition]
		return isOwned
	})

	m.acquire(added)
	m.revoke(revoked)
	return len(revoked) > 0
}

func (m *member) acquire(partitions []int32) {
	if len(partitions) == 0 {
		return
	}
	m.group.ledger.acquire(m, partitions)

	request := &kmsg.OffsetFetchRequest{
		Version: 7, Group: m.group.name, RequireStable: true,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: partitions}},
	}
	code := func(response *kmsg.OffsetFetchResponse) int16 { return response.ErrorCode }
	response, err := call(&m.link, request, code)
	for err == errRetry {
		response, err = call(&m.link, request, code)
	}
	if err != nil {
		log.Fatalf("OffsetFetch: %v", err)
	}

	for _, fetched := range response.Topics[0].Partitions {
		if err := kerr.ErrorForCode(fetched.ErrorCode); err != nil {
			log.Fatalf("OffsetFetch for partition %d: %v", fetched.Partition, err)
		}
		m.offsets[fetched.Partition] = max(fetched.Offset, 0)
		m.group.ledger.checkFetched(fetched.Partition, m.offsets[fetched.Partition])
	}
	m.nextCommit = time.Now()
}

func (m *member) revoke(partitions []int32) {
	if len(partitions) > 0 {
		m.commit()
		m.release(partitions)
	}
}

func (m *member) release(partitions []int32) {
	m.group.ledger.release(m, partitions)
	for _, partition := range partitions {
		delete(m.offsets, partition)
	}
}

func (m *member) commit() {
	m.nextCommit = time.Now().Add(*commitInterval)
	if len(m.offsets) == 0 {
		return
	}

	commits := kmsg.OffsetCommitRequestTopic{Topic: topic}
	for partition, offset := range m.offsets {
		commits.Partitions = append(commits.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: partition, Offset: offset + 1, LeaderEpoch: -1})
	}
	request := &kmsg.OffsetCommitRequest{
		Version: 9, Group: m.group.name, MemberID: m.id, Generation: m.epoch, Topics: []kmsg.OffsetCommitRequestTopic{commits},
	}

	_, err := call(&m.link, request, firstCommitError)
	switch err {
	case nil:
		for partition := range m.offsets {
			m.offsets[partition]++
		}
		m.group.ledger.noteCommit(m.offsets)
	case errRetry:
		m.nextCommit = time.Now()
	default:
		m.membership.commitRefused(err)
	}
}

func firstCommitError(response *kmsg.OffsetCommitResponse) int16 {
	for _, partition := range response.Topics[0].Partitions {
		if partition.ErrorCode != 0 {
			return partition.ErrorCode
		}
	}
	return 0
}
