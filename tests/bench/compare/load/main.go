// Load is a load generator that uses so little CPU that the brokers limit the throughput.
//
// It encodes its records once and writes Kafka or NATS requests to plain sockets. After the run, it compares the
// log end offsets with the acknowledged records and prints one line of JSON (see result).
//
//	-rate 0   flood: each connection keeps -window requests in flight
//	-rate R   paced: the connections share R requests a second, and latency counts from when a request was due
//
// With -keys, it instead writes, verifies or watches records with keys, for the drills (see keyed.go).
// With -couriers, it runs the delivery workload through an ordinary client (see couriers.go).
//
// Exit codes: 0 the run was measured, even if requests failed; 1 the run could not be measured; 2 invalid usage.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// dialers is below the length of Kafka's accept queue, whose overflow delays a connection by a second.
const dialers = 16

// A target is the topic, or the set of streams, that receives the load.
type target interface {
	// connect opens the connection with the given number to the leader of its partition.
	connect(index int) producer
	// endOffsets returns the log end offset of each partition, or nil if the target keeps no log.
	endOffsets() []int64
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// retry repeats an action that fails while a cluster starts or elects leaders.
func retry(what string, action func() error) {
	deadline := time.Now().Add(setupLimit)
	for err := action(); err != nil; err = action() {
		if time.Now().After(deadline) {
			check(fmt.Errorf("%s: %w", what, err))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func connectAll(to target) []producer {
	producers := make([]producer, *conns)
	var next atomic.Int64
	var done sync.WaitGroup
	for range dialers {
		done.Go(func() {
			for index := int(next.Add(1)) - 1; index < *conns; index = int(next.Add(1)) - 1 {
				producers[index] = to.connect(index)
			}
		})
	}
	done.Wait()
	return producers
}

func main() {
	parseOptions()
	switch {
	case *deletes:
		deleteTopic()
	case *couriers > 0:
		runCouriers()
	case *keys > 0:
		runKeyed()
	default:
		runLoad()
	}
}

func runLoad() {
	listenForEnd()
	out := result{Topic: *topic}
	var to target
	var kafka *kafkaTopic
	counts := newLedger(*partitions)
	out.MemoryAtStart = residentBytes()
	if *isNats {
		to = createStreams(counts)
	} else {
		kafka = createTopic(counts)
		to = kafka
	}
	finishStep("created")

	before := to.endOffsets()
	measured := &interval{}
	acks, reads := &latencies{interval: measured}, &latencies{interval: measured}
	groups := startGroups(func(_ int, record *kgo.Record, _ time.Duration) { reads.add(stampOf(record.Value), 1) })
	out.MemoryBeforeConnecting = residentBytes()
	producers := connectAll(to)
	finishStep("connected")

	begin := now() + 50*time.Millisecond
	measured.set(begin+duration(*warm), duration(*seconds))
	var done sync.WaitGroup
	shares := make([]share, len(producers))
	for index, one := range producers {
		done.Go(func() { shares[index] = drive(one, index, begin, acks, counts) })
	}
	time.Sleep(measured.from() - now())
	first := readUsage()
	var readBytes int64
	switch {
	case *catchUp:
		readBytes = kafka.readBacklog(before, measured.until())
	case *fill > 0:
		out.WasEnded = awaitFill(counts, measured)
	default:
		out.WasEnded = isEndedWithin(measured.until() - now())
	}
	measured.end()
	last := readUsage()
	done.Wait()
	out.MemoryAtEnd = residentBytes()
	finishStep("drained")

	out.addMeasurements(acks, first, last)
	out.SlowestShare, out.SlowestShareOfALeader = slowestShare(shares), slowestShareOfALeader(shares)
	out.addCounts(counts, before, to.endOffsets())
	if !*isNats && !*isFloor {
		out.Elections = kafka.elections()
	}
	out.BacklogMBPerS = float64(readBytes) / 1e6 / out.Seconds
	if *readers > 0 {
		groups.await(counts.acknowledged() * int64(*records))
		out.ReadP50, out.ReadP99 = reads.percentileMs(50), reads.percentileMs(99)
	}
	check(json.NewEncoder(os.Stdout).Encode(out))
}

func awaitFill(counts *ledger, measured *interval) (wasEnded bool) {
	for float64(counts.acknowledged())*float64(*records**size) < *fill*1e9 {
		if now() > measured.until() {
			check(errors.New("the topic was not filled within -seconds"))
		}
		if isEndedWithin(20 * time.Millisecond) {
			return true
		}
	}
	return false
}
