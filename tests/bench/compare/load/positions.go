// When the couriers' positions are due, and what has become of them. The memory does not grow during a run.

package main

import (
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const bucketWidth = 100 * time.Microsecond

// A schedule spreads the couriers evenly over each second, from the start of the warm-up to the end of the measurement.
type schedule struct {
	couriers        int
	goal            time.Duration
	whole, measured interval
}

func (s *schedule) start(begin, warm, length time.Duration) {
	s.whole.set(begin, warm+length)
	s.measured.set(begin+warm, length)
}

func (s *schedule) due(second, courier int) time.Duration {
	return s.whole.from() + time.Duration(second)*time.Second + time.Duration(courier)*time.Second/time.Duration(s.couriers)
}

// dueBefore returns the number of positions, including those of the warm-up.
func (s *schedule) dueBefore(t time.Duration) int64 {
	elapsed := max(0, t-s.whole.from())
	couriers := time.Duration(s.couriers)
	inLastSecond := (elapsed%time.Second*couriers + time.Second - 1) / time.Second
	return int64(elapsed/time.Second*couriers + inLastSecond)
}

func (s *schedule) measuredBefore(t time.Duration) int64 {
	return max(0, s.dueBefore(t)-s.dueBefore(s.measured.from()))
}

// A positionReader checks what one group reads. Only that group's goroutine may call take.
type positionReader struct {
	*schedule
	// For each courier, the second after that of its newest position.
	nextSecond []int32
	// A position is repeated if it is not newer than all earlier ones of its courier.
	read, repeated atomic.Int64
	// These cover the measured interval.
	onTime    atomic.Int64
	latencies histogram
}

func (r *positionReader) take(record *kgo.Record, at time.Duration) {
	courier, err := strconv.Atoi(string(record.Key[min(len(courierKeyPrefix), len(record.Key)):]))
	if err != nil || courier < 0 || courier >= r.couriers {
		check(fmt.Errorf("a group has read the key %q, which belongs to no courier", record.Key))
	}

	// A timestamp has only milliseconds, which suffice to identify the position.
	second := int((record.Timestamp.Sub(epoch) - r.due(0, courier)).Round(time.Second) / time.Second)
	if second < int(r.nextSecond[courier]) {
		r.repeated.Add(1)
		return
	}
	r.nextSecond[courier] = int32(second + 1)

	if due := r.due(second, courier); r.measured.contains(due) {
		r.latencies.add(at - due)
		if at-due < r.goal {
			r.onTime.Add(1)
		}
	}
	r.read.Add(1)
}

// A histogram counts durations up to drainLimit. Its last bucket also has all longer ones.
type histogram [drainLimit / bucketWidth]atomic.Int64

func (h *histogram) add(value time.Duration) {
	h[min(max(0, int(value/bucketWidth)), len(h)-1)].Add(1)
}

func (h *histogram) total() (count int64) {
	for bucket := range h {
		count += h[bucket].Load()
	}
	return count
}

// percentileMsOf returns the upper end of a bucket. Expected values that the histograms lack count as drainLimit.
func percentileMsOf(all []*histogram, expected, percent int64) float64 {
	rank := (expected*percent + 99) / 100
	value := time.Duration(0)
	for bucket := 0; rank > 0 && value < drainLimit; bucket++ {
		for _, one := range all {
			rank -= one[bucket].Load()
		}
		value += bucketWidth
	}
	return float64(value.Microseconds()) / 1000
}

// failures counts the errors that the client library has not overcome by retrying.
type failures struct {
	mutex  sync.Mutex
	counts map[string]int64
}

func (f *failures) add(action string, err error) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if f.counts == nil {
		f.counts = map[string]int64{}
	}
	f.counts[fmt.Sprintf("%s: %v", action, err)]++
}

// addCommit counts an offset commit if it has failed for any partition.
func (f *failures) addCommit(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
	if err != nil {
		f.add("commit", err)
		return
	}

	for _, committed := range response.Topics {
		for _, partition := range committed.Partitions {
			if err := kerr.ErrorForCode(partition.ErrorCode); err != nil {
				f.add("commit", err)
				return
			}
		}
	}
}

func (f *failures) snapshot() map[string]int64 {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	counts := map[string]int64{}
	maps.Copy(counts, f.counts)
	return counts
}
