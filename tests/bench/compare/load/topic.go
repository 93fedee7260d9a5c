// The requests to a Kafka cluster before and after the measurement. They use franz-go, because their cost is irrelevant.

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type kafkaTopic struct {
	// The admin client is nil for the floor.
	admin *kgo.Client
	// The address of each partition's leader, and the partitions that each address leads.
	leaders []string
	led     map[string][]int32
	batch   batch
	counts  *ledger
	// The sum of the leader epochs of all partitions.
	epochs int
}

func newClient(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.Dialer(dial), kgo.SeedBrokers(strings.Split(*boot, ",")...))...))
}

// createTopic returns when every partition accepts writes.
func createTopic(counts *ledger) *kafkaTopic {
	t := &kafkaTopic{batch: newBatch(*records, *size), counts: counts}
	if *codec != "" {
		t.batch = newJSONBatch(*records, *codec)
	}
	if *indexed {
		t.batch = newKeyedBatch(*size)
	}
	if *isFloor {
		t.setLeaders(slices.Repeat([]string{*boot}, *partitions))
		return t
	}
	t.admin = newClient(kgo.RequestTimeoutOverhead(setupLimit))
	retry("creating the topic", t.create)
	retry("waiting for the partition leaders", func() error {
		if err := t.findLeaders(); err != nil {
			return err
		}
		return t.probe()
	})
	return t
}

func (t *kafkaTopic) create() error {
	spec := kmsg.CreateTopicsRequestTopic{Topic: *topic, NumPartitions: int32(*partitions), ReplicationFactor: replicationFactor}
	if *synced {
		spec.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "flush.messages", Value: new("1")}}
	}
	if *indexed {
		spec.Configs = append(spec.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: "key.index.enable", Value: new("true")})
	}
	request := kmsg.CreateTopicsRequest{TimeoutMillis: 60000, Topics: []kmsg.CreateTopicsRequestTopic{spec}}
	response, err := request.RequestWith(context.Background(), t.admin)
	if err != nil || response.Topics[0].ErrorCode == kerr.TopicAlreadyExists.Code {
		return err
	}
	return kerr.ErrorForCode(response.Topics[0].ErrorCode)
}

// deleteTopic also succeeds if the topic does not exist.
func deleteTopic() {
	admin := newClient(kgo.RequestTimeoutOverhead(setupLimit))
	request := kmsg.DeleteTopicsRequest{TimeoutMillis: 60000, TopicNames: []string{*topic}, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: topic}}}
	retry("deleting the topic", func() error {
		response, err := request.RequestWith(context.Background(), admin)
		if err != nil || response.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code {
			return err
		}
		return kerr.ErrorForCode(response.Topics[0].ErrorCode)
	})
}

func (t *kafkaTopic) findLeaders() error {
	request := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: topic}}}
	metadata, err := request.RequestWith(context.Background(), t.admin)
	if err != nil {
		return err
	}
	if found := len(metadata.Topics[0].Partitions); found != *partitions {
		return fmt.Errorf("the topic has %d partitions instead of %d", found, *partitions)
	}
	addresses := map[int32]string{}
	for _, broker := range metadata.Brokers {
		addresses[broker.NodeID] = net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
	}
	leaders, epochs := make([]string, *partitions), 0
	for _, partition := range metadata.Topics[0].Partitions {
		leaders[partition.Partition] = addresses[partition.Leader]
		epochs += int(partition.LeaderEpoch)
	}
	if slices.Contains(leaders, "") {
		return errors.New("a partition has no leader")
	}
	t.setLeaders(leaders)
	t.epochs = epochs
	return nil
}

// elections returns by how much the leader epochs have grown since the leaders were last looked up.
func (t *kafkaTopic) elections() int {
	before := t.epochs
	retry("waiting for the partition leaders", t.findLeaders)
	return t.epochs - before
}

func (t *kafkaTopic) setLeaders(leaders []string) {
	t.leaders, t.led = leaders, map[string][]int32{}
	for partition, address := range leaders {
		t.led[address] = append(t.led[address], int32(partition))
	}
}

// probe writes one record to every partition, because Kafka names a leader before the leader has created its log.
func (t *kafkaTopic) probe() error {
	counts := newLedger(*partitions)
	for address, led := range t.led {
		one := newKafkaProducer(dialKafka(address), led, len(led), newBatch(1, stampBytes), counts)
		defer one.Close()
		sent := one.next(0)
		if err := one.flush(); err != nil {
			return err
		}
		if _, err := one.receive(sent); err != nil {
			return err
		}
	}
	if len(counts.errors) > 0 {
		return fmt.Errorf("writes fail: %v", counts.errors)
	}
	return nil
}

// connect returns a producer for one partition if the load is paced, and for all partitions of one leader otherwise.
func (t *kafkaTopic) connect(index int) producer {
	partition := index % *partitions
	address := t.leaders[partition]
	to := t.led[address]
	if *rate > 0 {
		to = []int32{int32(partition)}
	}
	if *hot > 0 {
		to = must(skewedOrder(to, *hot))
	}
	one := newKafkaProducer(dialKafka(address), to, min(*spread, len(to)), t.batch, t.counts)
	if *idempotent {
		one.makeIdempotent(t.initProducerID())
	}
	if *indexed {
		one.batch.unshare()
	}
	if *readers > 0 {
		one.enableStamps()
	}
	return one
}

func (t *kafkaTopic) initProducerID() (id int64, epoch int16) {
	if *isFloor {
		return 0, 0
	}
	retry("InitProducerId", func() error {
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(context.Background(), t.admin)
		if err != nil {
			return err
		}
		id, epoch = response.ProducerID, response.ProducerEpoch
		return kerr.ErrorForCode(response.ErrorCode)
	})
	return id, epoch
}

func (t *kafkaTopic) endOffsets() []int64 {
	if *isFloor {
		return nil
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: *topic}}
	for partition := range int32(*partitions) {
		latest := kmsg.NewListOffsetsRequestTopicPartition()
		latest.Partition, latest.Timestamp = partition, -1
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, latest)
	}
	offsets := make([]int64, *partitions)
	retry("listing the log end offsets", func() error {
		response, err := request.RequestWith(context.Background(), t.admin)
		if err != nil {
			return err
		}
		for _, listed := range response.Topics {
			for _, partition := range listed.Partitions {
				if partition.ErrorCode != 0 {
					return kerr.ErrorForCode(partition.ErrorCode)
				}
				offsets[partition.Partition] = partition.Offset
			}
		}
		return nil
	})
	return offsets
}
