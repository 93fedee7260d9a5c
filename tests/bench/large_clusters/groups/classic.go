// The classic protocol with franz-go's cooperative-sticky assignor, and with the timeouts and reactions of the Java client.

package main

import (
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	heartbeatInterval = 3 * time.Second
	sessionTimeout    = 45 * time.Second
)

var assignor = kgo.CooperativeStickyBalancer()

type classic struct {
	*member
	mustJoin bool
}

func newClassic(m *member) *classic {
	m.epoch = -1
	return &classic{member: m, mustJoin: true}
}

func (c *classic) heartbeat() {
	var err error
	if c.mustJoin {
		err = c.rebalance()
	} else {
		request := &kmsg.HeartbeatRequest{Version: 4, Group: c.group.name, MemberID: c.id, Generation: c.epoch}
		_, err = call(&c.link, request, func(response *kmsg.HeartbeatResponse) int16 { return response.ErrorCode })
	}

	switch {
	case err != nil && err != errRetry:
		c.rejoinAfter(err)
	case err == nil && !c.mustJoin:
		c.nextHeartbeat = time.Now().Add(heartbeatInterval)
	}
}

func (c *classic) commitRefused(err error) {
	c.rejoinAfter(err)
}

func (c *classic) rejoinAfter(err error) {
	c.mustJoin = true
	c.nextHeartbeat = time.Now()

	switch err {
	case kerr.RebalanceInProgress, kerr.MemberIDRequired:
	case kerr.IllegalGeneration, kerr.UnknownMemberID:
		c.release(c.owned())
		c.epoch = -1
		if err == kerr.UnknownMemberID {
			c.id = ""
		}
	default:
		log.Fatalf("a classic member failed: %v", err)
	}
}

func (c *classic) rebalance() error {
	joined, err := c.join()
	if err != nil {
		return err
	}
	c.epoch = joined.Generation

	request := &kmsg.SyncGroupRequest{Version: 4, Group: c.group.name, MemberID: c.id, Generation: c.epoch}
	if joined.LeaderID == c.id {
		request.GroupAssignment = assign(joined.Members)
	}
	synced, err := call(&c.link, request, func(response *kmsg.SyncGroupResponse) int16 { return response.ErrorCode })
	if err != nil {
		return err
	}

	assignment, err := assignor.ParseSyncAssignment(synced.MemberAssignment)
	if err != nil {
		return err
	}

	// A revocation needs a second rebalance, which gives the partitions to their new owners.
	c.mustJoin = false
	if c.follow(assignment[topic]) {
		c.mustJoin = true
	}
	return nil
}

func (c *classic) join() (*kmsg.JoinGroupResponse, error) {
	subscription := assignor.JoinGroupMetadata([]string{topic}, map[string][]int32{topic: c.owned()}, c.epoch)
	request := &kmsg.JoinGroupRequest{
		Version: 7, Group: c.group.name, MemberID: c.id, ProtocolType: "consumer",
		SessionTimeoutMillis: int32(sessionTimeout.Milliseconds()), RebalanceTimeoutMillis: int32(rebalanceTimeout.Milliseconds()),
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: assignor.ProtocolName(), Metadata: subscription}},
	}

	response, err := call(&c.link, request, func(response *kmsg.JoinGroupResponse) int16 { return response.ErrorCode })
	if err == nil || err == kerr.MemberIDRequired {
		c.id = response.MemberID
	}
	return response, err
}

func assign(members []kmsg.JoinGroupResponseMember) []kmsg.SyncGroupRequestGroupAssignment {
	balancer, _, err := assignor.MemberBalancer(members)
	if err != nil {
		log.Fatalf("reading the subscriptions: %v", err)
	}

	plan, err := balancer.(kgo.GroupMemberBalancerOrError).BalanceOrError(map[string]int32{topic: int32(*size)})
	if err != nil {
		log.Fatalf("assigning the partitions: %v", err)
	}
	return plan.IntoSyncAssignment()
}

func (c *classic) leave() error {
	request := &kmsg.LeaveGroupRequest{Version: 4, Group: c.group.name, Members: []kmsg.LeaveGroupRequestMember{{MemberID: c.id}}}
	_, err := call(&c.link, request, func(response *kmsg.LeaveGroupResponse) int16 {
		if response.ErrorCode != 0 {
			return response.ErrorCode
		}
		return response.Members[0].ErrorCode
	})
	return err
}
