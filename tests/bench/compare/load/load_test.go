package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"maps"
	"math"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestPatchedCRCEqualsComputedCRC(t *testing.T) {
	b := newBatch(15, 1024)
	b.setProducer(77, 3)
	for _, sequence := range []int32{0, 15, 30, 15, 1 << 20, math.MaxInt32} {
		b.setSequence(sequence)
		if patched := binary.BigEndian.Uint32(b.header[crcAt:]); patched != b.seal() {
			t.Errorf("wrong CRC for sequence %d", sequence)
		}
	}
}

func TestAChangedKeyDecodes(t *testing.T) {
	b := newKeyedBatch(150)
	b.setKey(7)

	response := kmsg.FetchResponseTopicPartition{RecordBatches: append(b.header[:], b.records...)}
	read, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &response, kgo.DefaultDecompressor(), nil)
	if len(read.Records) != 1 || !slices.Equal(read.Records[0].Key, appendKey(nil, 7)) || len(read.Records[0].Value) != 150 {
		t.Errorf("records %v, error %v", read.Records, read.Err)
	}
}

func TestJSONBatchesDecodeWithTheirCodec(t *testing.T) {
	for kind, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		b := newJSONBatch(5, codec)
		response := kmsg.FetchResponseTopicPartition{RecordBatches: append(b.header[:], b.records...)}
		read, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &response, kgo.DefaultDecompressor(), nil)
		if len(read.Records) != 5 {
			t.Fatalf("%s: %d records, error %v", codec, len(read.Records), read.Err)
		}
		if last := read.Records[4]; len(last.Value) != positionBytes || int(last.Attrs.CompressionType()) != kind {
			t.Errorf("%s: %d bytes with codec %d", codec, len(last.Value), last.Attrs.CompressionType())
		}
	}
}

func TestSkewedOrderGivesHotPartitionsFourFifthsAndRepeatsNoneInARequest(t *testing.T) {
	order := must(skewedOrder([]int32{0, 3, 6, 9, 12, 21, 24, 27}, 20))
	batches := map[int32]int{}
	for index, partition := range order {
		batches[partition]++
		if slices.Contains(slices.Concat(order, order)[index+1:][:hotPerCold], partition) {
			t.Errorf("partition %d is repeated after position %d", partition, index)
		}
	}
	if !maps.Equal(batches, map[int32]int{0: 12, 3: 12, 6: 12, 9: 12, 12: 12, 21: 5, 24: 5, 27: 5}) {
		t.Errorf("wrong shares: %v", batches)
	}
}

func TestLongestWaitIncludesRequestsThatOverlapTheInterval(t *testing.T) {
	waits := &latencies{interval: &interval{}}
	waits.set(100, 10)
	for _, step := range []struct{ due, ended, longest time.Duration }{{0, 99, 0}, {80, 101, 21}, {109, 139, 30}} {
		if waits.endRequest(step.due, step.ended); waits.longest != step.longest {
			t.Errorf("the longest wait is %d after %v", waits.longest, step)
		}
	}
	if waits.requests != 1 {
		t.Errorf("%d requests ended in the interval", waits.requests)
	}
}

func TestSlowestShareTellsSlowConnectionsFromSlowLeaders(t *testing.T) {
	for _, c := range []struct {
		shares           []share
		ofAll, ofALeader float64
	}{
		{[]share{{"a", 1}, {"a", 1}, {"b", 3}, {"b", 3}}, 0.5, 1},
		{[]share{{"a", 2}, {"a", 2}, {"b", 3}, {"b", 1}}, 0.5, 0.5},
		{[]share{{"a", 0}, {"b", 3}}, 0, 1},
	} {
		if ofAll, ofALeader := *slowestShare(c.shares), *slowestShareOfALeader(c.shares); ofAll != c.ofAll || ofALeader != c.ofALeader {
			t.Errorf("%v: %v of all, %v of a leader", c.shares, ofAll, ofALeader)
		}
	}
	if idle := []share{{"a", 0}}; slowestShare(idle) != nil || slowestShareOfALeader(idle) != nil {
		t.Error("a run without acknowledgements has a share")
	}
}

func TestThreadsAreGroupedByName(t *testing.T) {
	started := parseStat("7 (a (b)-12) S 1 1 1 0 -1 0 0 0 0 0 150 50 0 0")
	first := map[string]thread{"1": {"a (b)-1", 5}, "2": {"idle", 3}, "3": {"exited", 1}}
	last := map[string]thread{"1": {"a (b)-1", 6}, "2": {"idle", 3}, "7": started}
	if groups := groupThreads(first, last, 4); len(groups) != 1 || groups["a (b)"] != (threadGroup{2, 0.75, 0.5}) {
		t.Errorf("wrong groups: %v", groups)
	}
}

func TestVerifyAllowsOnlyBatchesWithUnknownOutcome(t *testing.T) {
	counts := newLedger(1)
	counts.partitions[0].sent.Store(10)
	counts.partitions[0].acknowledged.Store(7)
	counts.partitions[0].refused.Store(2)
	for _, c := range []struct{ end, missing, surplus int64 }{{160, 10, 0}, {170, 0, 0}, {180, 0, 0}, {190, 0, 10}} {
		if missing, surplus := counts.verify([]int64{100}, []int64{c.end}, 10); missing != c.missing || surplus != c.surplus {
			t.Errorf("end offset %d: %d missing, %d surplus", c.end, missing, surplus)
		}
	}
}

func TestSkipBatchesIgnoresATruncatedBatchAndDetectsAGap(t *testing.T) {
	b := newBatch(3, 8)
	whole := append(b.header[:], b.records...)
	var position int64
	if bytes, err := skipBatches(slices.Concat(whole, whole[:len(whole)-1]), &position); bytes != len(whole) || position != 3 || err != nil {
		t.Errorf("%d bytes, position %d, error %v", bytes, position, err)
	}
	if _, err := skipBatches(whole, &position); err == nil {
		t.Error("offset 0 was accepted at position 3")
	}
}

// serve is a broker that checks sequence numbers, refuses every seventh batch, and disconnects after some requests.
func serve(conn net.Conn, requests int, ends []int64) {
	defer conn.Close()
	for batches := 0; requests > 0; requests-- {
		var length uint32
		if binary.Read(conn, binary.BigEndian, &length) != nil {
			return
		}
		frame := make([]byte, length)
		must(io.ReadFull(conn, frame))
		request := kmsg.ProduceRequest{Version: produceVersion}
		check(request.ReadFrom(frame[10+len(clientID):]))
		var answers []kmsg.ProduceResponseTopicPartition
		for _, partition := range slices.Backward(request.Topics[0].Partitions) {
			answer := kmsg.ProduceResponseTopicPartition{Partition: partition.Partition}
			if batches++; batches%7 == 0 {
				answer.ErrorCode = kerr.NotEnoughReplicas.Code
			} else if int64(binary.BigEndian.Uint32(partition.Records[sequenceAt:])) != ends[partition.Partition] {
				answer.ErrorCode = kerr.OutOfOrderSequenceNumber.Code
			} else {
				ends[partition.Partition]++
			}
			answers = append(answers, answer)
		}
		response := kmsg.ProduceResponse{Version: produceVersion, Topics: []kmsg.ProduceResponseTopic{{Partitions: answers}}}
		encoded := response.AppendTo(make([]byte, 8))
		binary.BigEndian.PutUint32(encoded, uint32(len(encoded)-4))
		must(conn.Write(encoded))
	}
}

func TestIdempotentProducerResumesAfterRefusalsAndReportsALostConnection(t *testing.T) {
	client, server := net.Pipe()
	ends, counts, acks := make([]int64, 3), newLedger(3), &latencies{interval: &interval{}}
	go serve(server, 200, ends)
	one := newKafkaProducer(&kafkaConn{Conn: client, in: bufio.NewReader(client)}, []int32{0, 1, 2}, 2, newBatch(1, 8), counts)
	one.makeIdempotent(1, 0)
	acks.set(now(), time.Minute)
	if own := drive(one, 0, now(), acks, counts); int64(own.batches) != counts.acknowledged() {
		t.Errorf("the share is %d of %d batches", own.batches, counts.acknowledged())
	}
	if missing, surplus := counts.verify(make([]int64, 3), ends, 1); missing != 0 || surplus != 0 || slices.Min(ends) < 30 {
		t.Errorf("end offsets %v, %d missing, %d surplus", ends, missing, surplus)
	}
	if counts.failed.Load() == 0 || counts.lostConnections.Load() != 1 || counts.unanswered.Load() != counts.requests.Load()-200 {
		t.Errorf("%d failed, %d unanswered of %d", counts.failed.Load(), counts.unanswered.Load(), counts.requests.Load())
	}
}
