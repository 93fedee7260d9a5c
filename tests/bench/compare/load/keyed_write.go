// Writes the keyed workload. Each partition has one connection, so the writes of a key keep their order.

package main

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type writeResult struct {
	Seconds float64 `json:"seconds"`
	// How often a connection failed, so that its unacknowledged writes were sent again.
	Retries int64 `json:"retries"`
	// With -rate: when the first request was due, and the latency of every request, in order.
	StartedAtUnixS float64   `json:"started_at_unix_s"`
	LatenciesMs    []float64 `json:"latencies_ms"`
}

// A keyedWriter writes the keys of one partition.
type keyedWriter struct {
	partition int32
	placed    []int32
	filler    []byte
	begin     time.Duration
	// All writes of the partition before this number are acknowledged.
	acknowledged int
	latenciesMs  []float64
}

type keyedRequest struct {
	due time.Duration
	// The number of the write after the request's last one.
	end int
}

func writeKeys(t *kafkaTopic) writeResult {
	placed, begin := placeKeys(), now()
	writers := make([]keyedWriter, *partitions)
	var retries atomic.Int64
	var leaders sync.Mutex
	var done sync.WaitGroup
	for i := range writers {
		w := &writers[i]
		*w = keyedWriter{partition: int32(i), placed: placed, filler: valueFiller(), begin: begin, acknowledged: *from}
		done.Go(func() {
			for progressed := now(); ; time.Sleep(100 * time.Millisecond) {
				leaders.Lock()
				retry("finding the partition leaders", t.findLeaders)
				address := t.leaders[i]
				leaders.Unlock()
				before := w.acknowledged
				err := w.writeRest(address)
				if err == nil {
					return
				}
				if w.acknowledged > before {
					progressed = now()
				} else if now()-progressed > setupLimit {
					check(err)
				}
				fmt.Fprintf(os.Stderr, "load: retrying from write %d: %v\n", w.acknowledged, err)
				retries.Add(1)
			}
		})
	}
	done.Wait()
	return writeResult{
		Seconds: (now() - begin).Seconds(), Retries: retries.Load(),
		StartedAtUnixS: float64(epoch.Add(begin).UnixMicro()) / 1e6, LatenciesMs: writers[0].latenciesMs,
	}
}

// writeRest sends the unacknowledged writes over a new connection, and stops at the first error.
func (w *keyedWriter) writeRest(address string) error {
	conn := dialKafka(address)
	inFlight := make(chan keyedRequest, inFlightMax()-1)
	go w.send(conn, w.acknowledged, inFlight)
	defer func() {
		conn.Close()
		for range inFlight {
		}
	}()
	for sent := range inFlight {
		conn.SetDeadline(time.Now().Add(setupLimit))
		if err := readAcknowledgement(conn); err != nil {
			return err
		}
		w.acknowledged = sent.end
		if *rate > 0 {
			w.latenciesMs = append(w.latenciesMs, float64((now()-sent.due).Microseconds())/1000)
		}
	}
	return nil
}

func (w *keyedWriter) send(conn *kafkaConn, next int, inFlight chan<- keyedRequest) {
	defer close(inFlight)
	empty := kmsg.ProduceRequest{
		Version: produceVersion, Acks: -1, TimeoutMillis: 30000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic: *topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: w.partition, Records: []byte{}}},
		}},
	}
	// The empty request begins with its own length and ends with the length of its batch.
	prefix := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, &empty, 1)
	var b batch
	for {
		var sent keyedRequest
		if *rate > 0 {
			sent.due = w.begin + time.Duration((next-*from) / *records)*time.Second/time.Duration(*rate)
		}
		if next = w.encode(&b, next); len(b.records) == 0 {
			return
		}
		sent.end = next
		binary.BigEndian.PutUint32(prefix, uint32(len(prefix)-4+headerBytes+len(b.records)))
		binary.BigEndian.PutUint32(prefix[len(prefix)-4:], uint32(headerBytes+len(b.records)))
		sleepUntil(sent.due)
		inFlight <- sent
		parts := net.Buffers{prefix, b.header[:], b.records}
		if _, err := parts.WriteTo(conn.Conn); err != nil {
			conn.Close()
			return
		}
	}
}

// sleepUntil does not use time.Sleep, which wakes up to a millisecond late and would add that to every latency.
func sleepUntil(due time.Duration) {
	for left := due - now(); left > 0; left = due - now() {
		syscall.Nanosleep(new(syscall.NsecToTimespec(int64(left))), nil)
	}
}

// encode fills the batch with the partition's next writes, and returns the number of the write after them.
func (w *keyedWriter) encode(b *batch, next int) int {
	body, count := b.records[:0], 0
	for ; next < *writes && count < *records; next++ {
		key := keyOfWrite(next)
		if w.placed[key] != w.partition {
			continue
		}
		// The attributes, the timestamp delta, the offset delta and the key, followed by the length of the value.
		var buffer [64]byte
		head := binary.AppendVarint(buffer[:2], int64(count))
		head = appendKey(binary.AppendVarint(head, numberBytes), key)
		head = binary.AppendVarint(head, int64(*size))
		body = append(binary.AppendVarint(body, int64(len(head)+*size+1)), head...)
		// The last byte is the number of headers.
		body = append(append(appendNumber(body, uint64(next)), w.filler...), 0)
		count++
	}
	b.header, b.records = newHeader(count, len(body)), body
	b.seal()
	return next
}

func readAcknowledgement(conn *kafkaConn) error {
	body, err := conn.readResponse()
	if err != nil {
		return err
	}
	response := kmsg.ProduceResponse{Version: produceVersion}
	if err := response.UnsafeReadFrom(body); err != nil {
		return err
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return errMismatch
	}
	return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
}
