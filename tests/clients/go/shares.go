// The requests of the Go driver for share groups.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const shareLimit = time.Minute

type place struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
}

type acknowledgement struct {
	place
	Type string `json:"type"`
}

var acknowledgementTypes = map[string]kgo.AckStatus{
	"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew,
}

type shareConsumer struct {
	client *kgo.Client
	// The records of the last poll.
	held map[place]*kgo.Record

	mutex  sync.Mutex
	errors []fields
}

func (d *driver) share(r *request) (fields, error) {
	switch r.Op {
	case "share_join":
		return nil, d.shareJoin(r)
	case "share_poll":
		return d.sharer.poll(time.Duration(r.TimeoutMs) * time.Millisecond)
	case "share_acknowledge":
		return d.sharer.acknowledge(r.Acknowledgements)
	case "share_close":
		d.sharer.client.Close()
		return nil, nil
	}
	if d.plain == nil {
		client, err := d.client()
		if err != nil {
			return nil, err
		}
		d.plain = client
	}
	ctx, cancel := context.WithTimeout(context.Background(), shareLimit)
	defer cancel()
	switch r.Op {
	case "share_configure":
		return nil, shareConfigure(ctx, d.plain, r)
	case "share_configs":
		return shareConfigs(ctx, d.plain, r)
	case "share_request":
		return shareRequest(ctx, d.plain, r)
	}
	return shareAdminister(ctx, kadm.NewClient(d.plain), r)
}

func (d *driver) shareJoin(r *request) (err error) {
	s := &shareConsumer{}
	options := []kgo.Opt{
		kgo.ShareGroup(r.Group), kgo.ConsumeTopics(r.Topic), kgo.ShareMaxRecords(int32(r.Count)),
		kgo.ShareAckCallback(s.noteErrors), kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
	}
	if r.RecordLimit {
		options = append(options, kgo.ShareMaxRecordsStrict())
	}
	s.client, err = d.client(options...)
	d.sharer = s
	return err
}

func (s *shareConsumer) noteErrors(_ *kgo.Client, results kgo.ShareAckResults) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, one := range results {
		if one.Err != nil {
			s.errors = append(s.errors, fields{"partition": one.Partition, "code": code(one.Err), "message": one.Err.Error()})
		}
	}
}

func (s *shareConsumer) poll(timeout time.Duration) (fields, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fetches := s.client.PollFetches(ctx)
	for _, failure := range fetches.Errors() {
		if !errors.Is(failure.Err, context.DeadlineExceeded) {
			return nil, failure.Err
		}
	}
	rows := []fields{}
	s.held = map[place]*kgo.Record{}
	for _, one := range fetches.Records() {
		s.held[place{one.Partition, one.Offset}] = one
		rows = append(rows, fields{"partition": one.Partition, "offset": one.Offset, "deliveries": one.DeliveryCount(), "value": string(one.Value)})
	}
	return fields{"records": rows}, nil
}

func (s *shareConsumer) acknowledge(acknowledgements []acknowledgement) (fields, error) {
	for _, one := range acknowledgements {
		s.held[one.place].Ack(acknowledgementTypes[one.Type])
	}
	ctx, cancel := context.WithTimeout(context.Background(), shareLimit)
	defer cancel()
	if err := s.client.FlushAcks(ctx); err != nil {
		return nil, err
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	failures := append([]fields{}, s.errors...)
	s.errors = nil
	return fields{"errors": failures}, nil
}

// --- administration

func shareConfigure(ctx context.Context, client *kgo.Client, r *request) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: r.Group}
	for name, value := range r.Configs {
		change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value}
		// Null is decoded as the empty string.
		if value == "" {
			change.Op, change.Value = kmsg.IncrementalAlterConfigOpDelete, nil
		}
		resource.Configs = append(resource.Configs, change)
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = append(alter.Resources, resource)
	answer, err := alter.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(answer.Resources[0].ErrorCode)
}

func shareConfigs(ctx context.Context, client *kgo.Client, r *request) (fields, error) {
	describe := kmsg.NewPtrDescribeConfigsRequest()
	describe.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: r.Group}}
	answer, err := describe.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	configs := fields{}
	for _, one := range answer.Resources[0].Configs {
		configs[one.Name] = one.Value
	}
	return fields{"configs": configs}, kerr.ErrorForCode(answer.Resources[0].ErrorCode)
}

// shareRequest sends a request as it is given, to a node or else to where the client routes it.
func shareRequest(ctx context.Context, client *kgo.Client, r *request) (fields, error) {
	message := kmsg.RequestForKey(r.API)
	if err := json.Unmarshal(r.Body, message); err != nil {
		return nil, err
	}
	var target kmsg.Requestor = client
	if r.Node != 0 {
		target = client.Broker(r.Node)
	}
	answer, err := target.Request(ctx, message)
	return fields{"response": answer}, err
}

func shareAdminister(ctx context.Context, admin *kadm.Client, r *request) (fields, error) {
	switch r.Op {
	case "share_describe":
		found, err := admin.DescribeShareGroups(ctx, r.Group)
		if err != nil {
			return nil, err
		}
		one := found[r.Group]
		return fields{"state": one.GroupState, "members": len(one.Members), "topics": one.SubscribedTopics()}, one.Err
	case "share_offsets":
		found, err := admin.DescribeShareGroupOffsets(ctx, r.Group)
		if err != nil {
			return nil, err
		}
		rows := []fields{}
		for _, one := range found[r.Group].Offsets.Sorted() {
			rows = append(rows, fields{"partition": one.Partition, "start": one.StartOffset, "lag": one.Lag})
		}
		return fields{"offsets": rows}, errors.Join(found.Error(), found[r.Group].Offsets.Error())
	case "share_reset":
		offsets := kadm.Offsets{}
		offsets.AddOffset(r.Topic, r.Partition, r.Start.Offset, -1)
		answer, err := admin.AlterShareGroupOffsets(ctx, r.Group, offsets)
		if err != nil {
			return nil, err
		}
		return nil, answer.Error()
	case "share_delete_offsets":
		answer, err := admin.DeleteShareGroupOffsets(ctx, r.Group, r.Topic)
		if err != nil {
			return nil, err
		}
		return nil, answer.Error()
	}
	return nil, lacks("has no " + strings.ReplaceAll(r.Op, "_", " "))
}
