// The requests that prepare a measurement. They use franz-go's client, because their cost is irrelevant.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type admin struct{ *kgo.Client }

// group is what all members share.
type group struct {
	name    string
	brokers []string
	topicID [16]byte
	ledger  *ledger
}

func connectAdmin() admin {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(*bootstrap, ",")...), kgo.RequestTimeoutOverhead(stepLimit))
	if err != nil {
		log.Fatal(err)
	}
	return admin{client}
}

// retry repeats a request that fails while a cluster starts or elects leaders.
func retry[T any](what string, request func() (T, error)) T {
	deadline := time.Now().Add(stepLimit)
	for {
		result, err := request()
		if err == nil {
			return result
		}

		if time.Now().After(deadline) {
			log.Fatalf("%s: %v", what, err)
		}
		time.Sleep(250 * time.Millisecond)
	}
}

// prepareGroup creates the topic, and chooses a group whose coordinator is not the controller. The failover of a node with both
// roles takes longer, so the results would otherwise depend on chance.
func (a admin) prepareGroup() *group {
	g := &group{brokers: strings.Split(*bootstrap, ","), ledger: newLedger(*size)}
	g.topicID = retry("creating the topic", a.createTopic)
	retry("waiting for the partitions' leaders", a.listOffsets)

	controller := retry("finding the controller", a.controller)
	g.name = retry("finding a coordinator that is not the controller", func() (string, error) {
		name := fmt.Sprintf("rolling-%d", time.Now().UnixMilli())
		if a.coordinator(name) == controller {
			return "", errors.New("the controller coordinates all groups")
		}
		return name, nil
	})
	return g
}

func (a admin) createTopic() (id [16]byte, err error) {
	spec := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: int32(*size), ReplicationFactor: 3}
	create := kmsg.CreateTopicsRequest{TimeoutMillis: int32(stepLimit.Milliseconds()), Topics: []kmsg.CreateTopicsRequestTopic{spec}}
	created, err := create.RequestWith(context.Background(), a)
	if err != nil {
		return id, err
	}
	if code := created.Topics[0].ErrorCode; code != 0 && code != kerr.TopicAlreadyExists.Code {
		return id, kerr.ErrorForCode(code)
	}

	describe := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new(topic)}}}
	metadata, err := describe.RequestWith(context.Background(), a)
	if err != nil {
		return id, err
	}
	return metadata.Topics[0].TopicID, kerr.ErrorForCode(metadata.Topics[0].ErrorCode)
}

// listOffsets succeeds once every leader has created its log.
func (a admin) listOffsets() (*kmsg.ListOffsetsResponse, error) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for partition := range int32(*size) {
		latest := kmsg.NewListOffsetsRequestTopicPartition()
		latest.Partition = partition
		latest.Timestamp = -1
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, latest)
	}

	response, err := request.RequestWith(context.Background(), a)
	if err != nil {
		return nil, err
	}
	for _, listed := range response.Topics {
		for _, partition := range listed.Partitions {
			if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
				return nil, err
			}
		}
	}
	return response, nil
}

// controller uses DescribeQuorum, because Kafka's Metadata response names a random broker.
func (a admin) controller() (int32, error) {
	metadataLog := kmsg.DescribeQuorumRequestTopic{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}
	request := kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{metadataLog}}
	response, err := request.RequestWith(context.Background(), a.SeedBrokers()[0])
	if err != nil {
		return 0, err
	}
	if err := kerr.ErrorForCode(response.ErrorCode); err != nil {
		return 0, err
	}

	quorum := response.Topics[0].Partitions[0]
	return quorum.LeaderID, kerr.ErrorForCode(quorum.ErrorCode)
}

func (a admin) coordinator(name string) int32 {
	return retry("finding the coordinator", func() (int32, error) {
		request := kmsg.FindCoordinatorRequest{CoordinatorKey: name, CoordinatorKeys: []string{name}}
		response, err := request.RequestWith(context.Background(), a.SeedBrokers()[0])
		if err != nil {
			return 0, err
		}
		return response.Coordinators[0].NodeID, kerr.ErrorForCode(response.Coordinators[0].ErrorCode)
	})
}
