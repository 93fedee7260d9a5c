// The measured interval and the latencies in it. All times are durations since the start of the program.

package main

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

var epoch = time.Now()

func now() time.Duration { return time.Since(epoch) }

// An interval is the part of a run that is measured. It contains no time until it is set.
type interval struct{ start, stop atomic.Int64 }

func (i *interval) from() time.Duration  { return time.Duration(i.start.Load()) }
func (i *interval) until() time.Duration { return time.Duration(i.stop.Load()) }

func (i *interval) set(from, length time.Duration) {
	i.start.Store(int64(from))
	i.stop.Store(int64(from + length))
}

// end shortens the interval if it has not ended yet.
func (i *interval) end() { i.stop.Store(int64(min(now(), i.until()))) }

func (i *interval) contains(t time.Duration) bool { return i.from() <= t && t < i.until() }

// latencies counts the batches that complete in the interval, but keeps the latencies of those that were due in it,
// so that slow responses at the end are not lost.
type latencies struct {
	*interval
	mutex   sync.Mutex
	batches int
	all     []time.Duration
	// The requests that ended in the interval, and the longest wait of any that overlapped it, even if it failed.
	requests int
	longest  time.Duration
}

// endRequest records a request that was acknowledged, refused or given up.
func (l *latencies) endRequest(due, ended time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.contains(ended) {
		l.requests++
	}
	if ended >= l.from() {
		l.longest = max(l.longest, ended-due)
	}
}

// add reports whether the batches count, because they have completed in the interval.
func (l *latencies) add(due time.Duration, batches int) bool {
	completed := now()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	isCounted := l.contains(completed)
	if isCounted {
		l.batches += batches
	}
	if l.contains(due) {
		l.all = append(l.all, completed-due)
	}
	return isCounted
}

// percentileMs returns nil if there are no latencies.
func (l *latencies) percentileMs(percent float64) *float64 {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if len(l.all) == 0 {
		return nil
	}
	slices.Sort(l.all)
	rank := int(math.Ceil(percent * float64(len(l.all)) / 100))
	return new(float64(l.all[rank-1].Microseconds()) / 1000)
}
