// Sends the load of one connection and receives its responses.

package main

import (
	"net"
	"time"
)

// A producer is one connection. One goroutine sends while another receives.
type producer interface {
	// next prepares a request, and flush writes it.
	next(due time.Duration) request
	flush() error
	// receive reads the response to the oldest request in flight and enters it in the ledger.
	receive(sent request) (outcome, error)
	// mustRewind reports that a failed batch has left a gap in the sequence numbers.
	mustRewind() bool
	// rewind resumes after the last acknowledged sequence numbers. No request may be in flight.
	rewind()
	SetDeadline(time.Time) error
	RemoteAddr() net.Addr
	Close() error
}

type request struct {
	due time.Duration
	// The index of the first partition among those of the producer, and the sequence number of each batch.
	first     int
	sequences []int32
}

type outcome struct {
	// A request to several partitions can have both acknowledged and failed batches.
	acknowledged int
	failed       bool
}

// drive returns when the interval has ended and all responses have arrived, or when the connection is lost.
// It leaves a working connection open, so that the nodes' memory can be measured.
func drive(one producer, index int, begin time.Duration, acks *latencies, counts *ledger) share {
	own := share{leader: one.RemoteAddr().String()}
	one.SetDeadline(epoch.Add(acks.until() + drainLimit))
	slots, inFlight := make(chan struct{}, inFlightMax()), make(chan request, inFlightMax())
	go func() {
		defer close(inFlight)
		for turn := 0; ; turn++ {
			var due time.Duration
			if *rate > 0 {
				due = begin + time.Duration(turn**conns+index)*time.Second/time.Duration(*rate)
				if due >= acks.until() {
					return
				}
				time.Sleep(due - now())
			}
			if one.mustRewind() {
				awaitResponses(slots)
				one.rewind()
			}
			slots <- struct{}{}
			if *rate == 0 {
				due = now()
			}
			if due >= acks.until() {
				return
			}
			counts.requests.Add(1)
			inFlight <- one.next(due)
			if one.flush() != nil {
				one.Close()
				return
			}
		}
	}()
	lost := false
	for sent := range inFlight {
		if !lost {
			got, err := one.receive(sent)
			if lost = err != nil; lost {
				counts.lostConnections.Add(1)
				one.Close()
			}
			if got.failed {
				counts.failed.Add(1)
			}
			if got.acknowledged > 0 && acks.add(sent.due, got.acknowledged) {
				own.batches += got.acknowledged
			}
		}
		if lost {
			counts.unanswered.Add(1)
		}
		acks.endRequest(sent.due, now())
		<-slots
	}
	return own
}

// awaitResponses takes every slot, which is possible only when no request is in flight, and releases them again.
func awaitResponses(slots chan struct{}) {
	for range cap(slots) {
		slots <- struct{}{}
	}
	for range cap(slots) {
		<-slots
	}
}
