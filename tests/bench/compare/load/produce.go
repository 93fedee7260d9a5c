// Produce requests (version 7, acks=all). Only headers are encoded per request, and writev adds the shared records.

package main

import (
	"encoding/binary"
	"errors"
	"math"
	"math/rand"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const produceVersion = 7

// The sequence numbers of one producer in one partition.
type sequences struct {
	// The sending goroutine owns next, and the receiving goroutine owns afterAcknowledged.
	next, afterAcknowledged int32
}

type kafkaProducer struct {
	*kafkaConn
	counts *ledger
	batch  batch
	stamps bool
	// Each request goes to perRequest of the partitions, starting at cursor.
	partitions         []int32
	perRequest, cursor int
	// The request up to its partitions, the headers of its batches, and all of its parts in order.
	prefix, headers []byte
	parts           [][]byte
	unwritten       net.Buffers
	// One for each of the partitions if the producer is idempotent.
	sequences []sequences
	hasGap    atomic.Bool
}

func newKafkaProducer(conn *kafkaConn, partitions []int32, perRequest int, b batch, counts *ledger) *kafkaProducer {
	empty := kmsg.ProduceRequest{
		Version: produceVersion, Acks: -1, TimeoutMillis: 30000, Topics: []kmsg.ProduceRequestTopic{{Topic: *topic}},
	}
	// The empty request begins with its length and ends with its partition count.
	prefix := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, &empty, 1)
	binary.BigEndian.PutUint32(prefix, uint32(len(prefix)-4+perRequest*(8+headerBytes+len(b.records))))
	binary.BigEndian.PutUint32(prefix[len(prefix)-4:], uint32(perRequest))
	return &kafkaProducer{
		kafkaConn: conn, counts: counts, batch: b,
		partitions: partitions, perRequest: perRequest, cursor: rand.Intn(len(partitions)),
		prefix: prefix, headers: make([]byte, 0, len(prefix)+perRequest*(8+headerBytes)),
	}
}

func (p *kafkaProducer) makeIdempotent(id int64, epoch int16) {
	p.batch.setProducer(id, epoch)
	p.sequences = make([]sequences, len(p.partitions))
}

func (p *kafkaProducer) enableStamps() {
	p.batch.unshare()
	p.stamps = true
}

func nextSequence(sequence int32) int32 { return (sequence + int32(*records)) & math.MaxInt32 }

func (p *kafkaProducer) next(due time.Duration) request {
	sent := request{due: due, first: p.cursor}
	if p.stamps {
		p.batch.stamp(due)
	}
	if p.batch.keyAt > 0 {
		p.batch.setKey(rand.Intn(indexedKeys))
	}
	headers, start := append(p.headers, p.prefix...), 0
	p.parts = p.parts[:0]
	for range p.perRequest {
		if p.sequences != nil {
			own := &p.sequences[p.cursor]
			p.batch.setSequence(own.next)
			sent.sequences = append(sent.sequences, own.next)
			own.next = nextSequence(own.next)
		}
		partition := p.partitions[p.cursor]
		p.counts.partitions[partition].sent.Add(1)
		headers = binary.BigEndian.AppendUint32(headers, uint32(partition))
		headers = binary.BigEndian.AppendUint32(headers, uint32(headerBytes+len(p.batch.records)))
		headers = append(headers, p.batch.header[:]...)
		p.parts = append(p.parts, headers[start:], p.batch.records)
		start, p.cursor = len(headers), (p.cursor+1)%len(p.partitions)
	}
	return sent
}

func (p *kafkaProducer) flush() error {
	p.unwritten = p.parts
	if *ca != "" {
		// TLS has no writev, and would send each part in a record of its own.
		p.unwritten = net.Buffers{slices.Concat(p.parts...)}
	}
	_, err := p.unwritten.WriteTo(p.Conn)
	return err
}

func (p *kafkaProducer) receive(sent request) (outcome, error) {
	body, err := p.readResponse()
	if err != nil {
		return outcome{}, err
	}
	if *isFloor {
		// The floor's response is a constant.
		for step := range p.perRequest {
			p.acknowledge(sent, step)
		}
		return outcome{acknowledged: p.perRequest}, nil
	}
	response := kmsg.ProduceResponse{Version: produceVersion}
	if err := response.UnsafeReadFrom(body); err != nil {
		return outcome{}, err
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != p.perRequest {
		return outcome{}, errMismatch
	}
	var got outcome
	for _, partition := range response.Topics[0].Partitions {
		// A response may list the partitions in any order.
		step := p.stepOf(sent, partition.Partition)
		switch {
		case step < 0:
			return outcome{}, errMismatch
		case partition.ErrorCode == 0:
			p.acknowledge(sent, step)
			got.acknowledged++
		default:
			got.failed = true
			p.hasGap.Store(p.sequences != nil)
			name := kerr.TypedErrorForCode(partition.ErrorCode).Message
			p.counts.fail(partition.Partition, name, slices.Contains(refusals, partition.ErrorCode))
		}
	}
	return got, nil
}

var errMismatch = errors.New("a response does not match its request")

// After these errors the batch is not in the log. After any other error it may be.
var refusals = []int16{
	kerr.NotEnoughReplicas.Code, kerr.OutOfOrderSequenceNumber.Code, kerr.UnknownProducerID.Code,
	kerr.CorruptMessage.Code, kerr.MessageTooLarge.Code,
}

// stepOf returns the position of a partition in a request, or -1.
func (p *kafkaProducer) stepOf(sent request, partition int32) int {
	for step := range p.perRequest {
		if p.partitions[(sent.first+step)%len(p.partitions)] == partition {
			return step
		}
	}
	return -1
}

func (p *kafkaProducer) acknowledge(sent request, step int) {
	index := (sent.first + step) % len(p.partitions)
	p.counts.partitions[p.partitions[index]].acknowledged.Add(1)
	if p.sequences != nil {
		p.sequences[index].afterAcknowledged = nextSequence(sent.sequences[step])
	}
}

func (p *kafkaProducer) mustRewind() bool { return p.hasGap.Load() }

func (p *kafkaProducer) rewind() {
	for i := range p.sequences {
		p.sequences[i].next = p.sequences[i].afterAcknowledged
	}
	p.hasGap.Store(false)
}
