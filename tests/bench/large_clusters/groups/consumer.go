// The consumer protocol (KIP-848) with the broker's default assignor. As in the Java client, a heartbeat has only what has changed,
// and a member acknowledges a new assignment at once.

package main

import (
	"crypto/rand"
	"log"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const leaveEpoch = -1

type consumer struct {
	*member
	// Whether the coordinator has answered the last heartbeat, and the partitions that it then knew as owned.
	isInSync bool
	reported []int32
}

func newConsumer(m *member) *consumer {
	m.id = rand.Text()
	return &consumer{member: m}
}

func (c *consumer) heartbeat() {
	owned := c.owned()
	response, err := c.send(c.request(owned))
	if err != nil {
		c.recoverFrom(err)
		return
	}

	c.isInSync = true
	c.reported = owned
	c.epoch = response.MemberEpoch
	c.nextHeartbeat = time.Now().Add(time.Duration(response.HeartbeatIntervalMillis) * time.Millisecond)
	if response.Assignment == nil {
		return
	}

	var assignment []int32
	for _, assigned := range response.Assignment.Topics {
		assignment = append(assignment, assigned.Partitions...)
	}
	c.follow(assignment)
	if !slices.Equal(c.owned(), c.reported) {
		c.nextHeartbeat = time.Now()
	}
}

func (c *consumer) request(owned []int32) *kmsg.ConsumerGroupHeartbeatRequest {
	request := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: c.group.name, MemberID: c.id, MemberEpoch: c.epoch, RebalanceTimeoutMillis: -1}
	if !c.isInSync {
		request.RebalanceTimeoutMillis = int32(rebalanceTimeout.Milliseconds())
		request.SubscribedTopicNames = []string{topic}
	}

	if !c.isInSync || !slices.Equal(owned, c.reported) {
		request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		if len(owned) > 0 {
			request.Topics = append(request.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: c.group.topicID, Partitions: owned})
		}
	}
	return request
}

func (c *consumer) send(request *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	return call(&c.link, request, func(response *kmsg.ConsumerGroupHeartbeatResponse) int16 { return response.ErrorCode })
}

func (c *consumer) commitRefused(err error) {
	c.recoverFrom(err)
	c.nextCommit = time.Now().Add(backoffMin)
}

func (c *consumer) recoverFrom(err error) {
	c.isInSync = false
	c.nextHeartbeat = time.Now()

	switch err {
	case errRetry, kerr.StaleMemberEpoch:
	case kerr.FencedMemberEpoch, kerr.UnknownMemberID:
		c.release(c.owned())
		c.epoch = 0
	default:
		log.Fatalf("a member of the consumer protocol failed: %v", err)
	}
}

func (c *consumer) leave() error {
	_, err := c.send(&kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: c.group.name, MemberID: c.id, MemberEpoch: leaveEpoch, RebalanceTimeoutMillis: -1})
	return err
}
