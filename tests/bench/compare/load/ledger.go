// Counts every batch of a run, including the warm-up, to verify the log end offsets.

package main

import (
	"sync"
	"sync/atomic"
)

// Batches that were sent but neither acknowledged nor refused may or may not be in the log.
type batchCounts struct{ sent, acknowledged, refused atomic.Int64 }

type ledger struct {
	partitions                                    []batchCounts
	requests, failed, unanswered, lostConnections atomic.Int64

	mutex sync.Mutex
	// The number of failed batches for each error.
	errors map[string]int64
}

func newLedger(partitions int) *ledger {
	return &ledger{partitions: make([]batchCounts, partitions), errors: map[string]int64{}}
}

func (l *ledger) fail(partition int32, name string, isRefusal bool) {
	if isRefusal {
		l.partitions[partition].refused.Add(1)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.errors[name]++
}

func (l *ledger) acknowledged() (batches int64) {
	for i := range l.partitions {
		batches += l.partitions[i].acknowledged.Load()
	}
	return batches
}

// verify returns by how many records the logs have grown less than was acknowledged, and more than can be explained.
func (l *ledger) verify(before, after []int64, recordsPerBatch int64) (missing, surplus int64) {
	for i := range after {
		counts, grown := &l.partitions[i], after[i]-before[i]
		missing += max(0, counts.acknowledged.Load()*recordsPerBatch-grown)
		surplus += max(0, grown-(counts.sent.Load()-counts.refused.Load())*recordsPerBatch)
	}
	return missing, surplus
}
