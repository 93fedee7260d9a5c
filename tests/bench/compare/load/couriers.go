// The delivery workload (-couriers), which uses an ordinary client instead of the cheap requests of the other workloads.
//
// Every courier has a key, and sends one position a second through one of a few idempotent franz-go producers.
// Consumer groups read all positions and commit their offsets.
//
// Invariants:
//   - A position's latency runs from when it was due until a group has it, so it includes every delay in this program.
//   - The percentiles cover every position that was due in the measured interval. One that was never read counts as drainLimit.

package main

import (
	"context"
	"encoding/json"
	"math/rand"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	courierProducers = 4
	courierLinger    = 20 * time.Millisecond
	courierKeyPrefix = "courier-"
	// The positions that one producer may have without an acknowledgement.
	bufferedMax = 200_000
	// A producer sleeps at least this long, and reads the clock again after at most burstMax positions.
	pauseMin = 2 * time.Millisecond
	burstMax = 256
	// A run that is cut short still needs a sample of the CPU time.
	measuredMin = 2 * time.Second
)

// A couriersResult has null for the latencies of a run that was cut short.
type couriersResult struct {
	WasCutShort bool `json:"was_cut_short"`

	// These cover the measured interval.
	P50         *float64 `json:"p50_ms"`
	P99         *float64 `json:"p99_ms"`
	NodeCores   float64  `json:"node_cores"`
	ClientCores float64  `json:"client_cores"`
	Cores       int      `json:"cores"`
	StolenShare float64  `json:"stolen_share"`
	// How long after their due time the positions were passed to the client library.
	LatenessP99 float64 `json:"lateness_p99_ms"`

	// These include the warm-up. Reads are the totals of all groups.
	WasBufferFull bool             `json:"was_buffer_full"`
	Positions     int64            `json:"positions"`
	Unwritten     int64            `json:"unwritten"`
	Unread        int64            `json:"unread"`
	Repeated      int64            `json:"repeated"`
	Errors        map[string]int64 `json:"errors"`
}

// A fleet is the state of one run.
type fleet struct {
	schedule
	readers       []*positionReader
	written       atomic.Int64
	lateness      histogram
	wasBufferFull atomic.Bool
	failures      failures
}

func runCouriers() {
	createTopic(newLedger(*partitions))
	f := newFleet(*couriers, *readers, *goal)
	take := func(group int, record *kgo.Record, at time.Duration) { f.readers[group].take(record, at) }
	groups := startGroups(take, kgo.AutoCommitCallback(f.failures.addCommit))

	f.start(now()+50*time.Millisecond, duration(*warm), duration(*seconds))
	for index := range courierProducers {
		go f.produce(index)
	}

	time.Sleep(f.measured.from() - now())
	first := readUsage()
	out := couriersResult{WasCutShort: f.awaitEnd(), Cores: runtime.NumCPU()}
	out.NodeCores, out.ClientCores, out.StolenShare = readUsage().since(first)

	if !out.WasCutShort {
		f.drain()
		groups.commit(f.failures.addCommit)
		out.P50, out.P99 = new(f.latencyMs(50)), new(f.latencyMs(99))
	}
	f.addCounts(&out)
	check(json.NewEncoder(os.Stdout).Encode(out))
}

func newFleet(couriers, groups int, goal time.Duration) *fleet {
	f := &fleet{couriers: couriers, goal: goal}
	for range groups {
		f.readers = append(f.readers, &positionReader{schedule: &f.schedule, nextSecond: make([]int32, couriers)})
	}
	return f
}

// produce sends the positions of its share of the couriers. A courier keeps its producer, so its positions stay in order.
func (f *fleet) produce(index int) {
	client := newClient(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(courierLinger),
		kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.MaxBufferedRecords(bufferedMax))
	done := func(_ *kgo.Record, err error) {
		if err != nil {
			f.failures.add("produce", err)
			return
		}
		f.written.Add(1)
	}

	var at time.Duration
	burst := 0
	for second := 0; f.due(second, 0) < f.measured.until(); second++ {
		for courier := index; courier < f.couriers; courier += courierProducers {
			due := f.due(second, courier)
			if due >= f.measured.until() {
				return
			}

			if due > at || burst == burstMax {
				at, burst = awaitDue(due), 0
				if client.BufferedProduceRecords() >= bufferedMax-burstMax {
					f.wasBufferFull.Store(true)
				}
			}
			burst++

			if f.measured.contains(at) {
				f.lateness.add(at - due)
			}
			client.Produce(context.Background(), newPosition(courier, due), done)
		}
	}
}

// awaitDue returns the time, which is not before due.
func awaitDue(due time.Duration) time.Duration {
	if early := due - now(); early > 0 {
		time.Sleep(max(early, pauseMin))
	}
	return now()
}

// newPosition returns a record of about 130 bytes, whose timestamp is its due time.
func newPosition(courier int, due time.Duration) *kgo.Record {
	const keyField = `{"courier":"`
	value := append(make([]byte, 0, 128), keyField+courierKeyPrefix...)
	value = strconv.AppendInt(value, int64(courier), 10)
	key := value[len(keyField):]

	for _, field := range []string{`","lat":60.`, `,"lon":24.`, `,"speed":7.`, `,"heading":90.`} {
		value = strconv.AppendInt(append(value, field...), 10_000+rand.Int63n(90_000), 10)
	}
	value = append(value, `,"status":"to_customer"}`...)
	return &kgo.Record{Key: key, Value: value, Timestamp: epoch.Add(due)}
}

// awaitEnd waits for the end of the measured interval. With -cut-short, it reports whether it has given up earlier.
func (f *fleet) awaitEnd() (wasCutShort bool) {
	for at := now(); at < f.measured.until(); at = now() {
		if *cutShort && at >= f.measured.from()+measuredMin && f.hasMissedGoal(at) {
			return true
		}
		time.Sleep(min(100*time.Millisecond, f.measured.until()-at))
	}
	return false
}

// hasMissedGoal reports whether so many positions are overdue that the p99 misses the goal, whatever happens later.
func (f *fleet) hasMissedGoal(at time.Duration) bool {
	var overdue int64
	for _, reader := range f.readers {
		overdue += max(0, f.measuredBefore(at-f.goal)-reader.onTime.Load())
	}
	return overdue > f.expectedReads()/100
}

// expectedReads returns the number of latencies that the measured interval has if every group reads everything.
func (f *fleet) expectedReads() int64 {
	return f.measuredBefore(f.measured.until()) * int64(len(f.readers))
}

func (f *fleet) unwritten() int64 { return f.dueBefore(f.measured.until()) - f.written.Load() }

func (f *fleet) unread() (reads int64) {
	for _, reader := range f.readers {
		reads += f.dueBefore(f.measured.until()) - reader.read.Load()
	}
	return reads
}

// drain waits a limited time until every position is written, and read by every group.
func (f *fleet) drain() {
	for f.unwritten()+f.unread() > 0 && now() < f.measured.until()+drainLimit {
		time.Sleep(20 * time.Millisecond)
	}
}

func (f *fleet) latencyMs(percent int64) float64 {
	var all []*histogram
	for _, reader := range f.readers {
		all = append(all, &reader.latencies)
	}
	return percentileMsOf(all, f.expectedReads(), percent)
}

func (f *fleet) addCounts(out *couriersResult) {
	out.Positions, out.Unwritten, out.Unread = f.dueBefore(f.measured.until()), f.unwritten(), f.unread()
	for _, reader := range f.readers {
		out.Repeated += reader.repeated.Load()
	}
	out.Errors = f.failures.snapshot()

	out.WasBufferFull = f.wasBufferFull.Load()
	out.LatenessP99 = percentileMsOf([]*histogram{&f.lateness}, f.lateness.total(), 99)
}
