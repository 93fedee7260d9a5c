// Follows the owner and the commits of each partition, as the members see them.
//
// A pause begins when a partition's commit is due or its owner gives it up, and ends with its next accepted commit.
//
// Invariants, whose violation ends the program:
//   - A partition has at most one owner.
//   - A new owner starts at or after the last accepted commit.

package main

import (
	"log"
	"sync"
	"time"
)

// A shorter wait is the ordinary latency of a commit, and is not added to a partition's total.
const pauseMin = 250 * time.Millisecond

type partition struct {
	owner *member
	// Whether this owner has committed.
	isServed    bool
	offset      int64
	committedAt time.Time
	// The start of the current or next pause.
	due            time.Time
	longest, total time.Duration
}

type ledger struct {
	mutex      sync.Mutex
	partitions []partition
	began      time.Time
}

// summary has the pauses of each partition.
type summary struct {
	RestartS float64   `json:"restart_s"`
	LongestS []float64 `json:"longest_s"`
	TotalS   []float64 `json:"total_s"`
}

func newLedger(partitions int) *ledger {
	return &ledger{partitions: make([]partition, partitions)}
}

func (l *ledger) acquire(m *member, partitions []int32) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	for _, index := range partitions {
		if l.partitions[index].owner != nil {
			log.Fatalf("partition %d has two owners: it was assigned to %s in epoch %d before it was released", index, m.id, m.epoch)
		}
		l.partitions[index].owner = m
	}
}

func (l *ledger) checkFetched(index int32, offset int64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if committed := l.partitions[index].offset; offset < committed {
		log.Fatalf("partition %d has the offset %d after the commit of %d", index, offset, committed)
	}
}

// release skips the partitions that the member has already lost.
func (l *ledger) release(m *member, partitions []int32) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	now := time.Now()
	for _, index := range partitions {
		p := &l.partitions[index]
		if p.owner != m {
			continue
		}

		p.owner = nil
		p.isServed = false
		if now.Before(p.due) {
			p.due = now
		}
	}
}

func (l *ledger) noteCommit(offsets map[int32]int64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	now := time.Now()
	for index, offset := range offsets {
		p := &l.partitions[index]
		pause := now.Sub(p.due)
		p.longest = max(p.longest, pause)
		if pause >= pauseMin {
			p.total += pause
		}

		p.isServed = true
		p.offset = offset
		p.committedAt = now
		p.due = now.Add(*commitInterval)
	}
}

// begin forgets the pauses of the group's first start.
func (l *ledger) begin() {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	l.began = time.Now()
	for index := range l.partitions {
		l.partitions[index].longest = 0
		l.partitions[index].total = 0
	}
}

func (l *ledger) areAllReady(members []*member) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	ready := map[*member]bool{}
	for _, p := range l.partitions {
		if p.isServed {
			ready[p.owner] = true
		}
	}

	for _, m := range members {
		if !ready[m] {
			return false
		}
	}
	return true
}

func (l *ledger) haveAllCommittedSince(moment time.Time) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	for _, p := range l.partitions {
		if p.committedAt.Before(moment) {
			return false
		}
	}
	return true
}

func (l *ledger) summarize(finished time.Time) summary {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	result := summary{RestartS: finished.Sub(l.began).Seconds()}
	for _, p := range l.partitions {
		result.LongestS = append(result.LongestS, p.longest.Seconds())
		result.TotalS = append(result.TotalS, p.total.Seconds())
	}
	return result
}
