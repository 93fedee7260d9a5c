// A consumer that reads a topic from offset 0. It decodes only batch headers, so the brokers limit its throughput.

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The limits are the defaults of Kafka's Java consumer, which also has one fetch in flight per broker.
const (
	fetchVersion        = 11
	fetchWaitMs         = 500
	fetchBytes          = 50 << 20
	partitionFetchBytes = 1 << 20
)

// readBacklog reads every partition up to its offset in ends, and returns the bytes that it has read.
func (t *kafkaTopic) readBacklog(ends []int64, deadline time.Duration) int64 {
	var total atomic.Int64
	var done sync.WaitGroup
	for address, led := range t.led {
		done.Go(func() {
			conn := dialKafka(address)
			defer conn.Close()
			conn.SetDeadline(epoch.Add(deadline))
			if err := readPartitions(conn, led, ends, &total); err != nil {
				check(fmt.Errorf("reading the backlog from %s: %w", address, err))
			}
		})
	}
	done.Wait()
	return total.Load()
}

func readPartitions(conn *kafkaConn, led []int32, ends []int64, total *atomic.Int64) error {
	positions := make([]int64, len(ends))
	for {
		var wanted []kmsg.FetchRequestTopicPartition
		for _, partition := range led {
			if positions[partition] < ends[partition] {
				one := kmsg.NewFetchRequestTopicPartition()
				one.Partition, one.FetchOffset, one.PartitionMaxBytes = partition, positions[partition], partitionFetchBytes
				wanted = append(wanted, one)
			}
		}
		if wanted == nil {
			return nil
		}
		request := kmsg.NewPtrFetchRequest()
		request.Version, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = fetchVersion, fetchWaitMs, 1, fetchBytes
		request.Topics = []kmsg.FetchRequestTopic{{Topic: *topic, Partitions: wanted}}
		body, err := conn.call(request)
		if err != nil {
			return err
		}
		response := kmsg.FetchResponse{Version: fetchVersion}
		if err := errors.Join(response.UnsafeReadFrom(body), kerr.ErrorForCode(response.ErrorCode)); err != nil {
			return err
		}
		for _, fetched := range response.Topics {
			for _, partition := range fetched.Partitions {
				bytes, err := skipBatches(partition.RecordBatches, &positions[partition.Partition])
				if err := errors.Join(err, kerr.ErrorForCode(partition.ErrorCode)); err != nil {
					return err
				}
				total.Add(int64(bytes))
			}
		}
	}
}

// skipBatches advances the position over the complete batches and returns their size. The last batch may be cut off.
func skipBatches(batches []byte, position *int64) (bytes int, err error) {
	for rest := batches; len(rest) >= headerBytes; rest = batches[bytes:] {
		length := lengthEnd + int(binary.BigEndian.Uint32(rest[lengthAt:]))
		if length > len(rest) {
			break
		}
		if base := int64(binary.BigEndian.Uint64(rest)); base != *position {
			return bytes, fmt.Errorf("expected offset %d, but received %d", *position, base)
		}
		*position += int64(binary.BigEndian.Uint32(rest[lastOffsetDeltaAt:])) + 1
		bytes += length
	}
	return bytes, nil
}
