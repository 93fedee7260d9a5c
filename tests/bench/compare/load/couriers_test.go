package main

import (
	"testing"
	"time"
)

// testFleet has 100 couriers, two groups, a second of warm-up, and 1,000 measured positions.
func testFleet() *fleet {
	f := newFleet(100, 2, 250*time.Millisecond)
	f.start(time.Minute, time.Second, 10*time.Second)
	return f
}

// deliver lets one group read the positions with the numbers from first to before end.
func (f *fleet) deliver(group, first, end int, latency time.Duration) {
	for number := first; number < end; number++ {
		due := f.due(number/f.couriers, number%f.couriers)
		record := newPosition(number%f.couriers, due)
		record.Timestamp = record.Timestamp.Truncate(time.Millisecond)
		f.readers[group].take(record, due+latency)
	}
}

func TestTheScheduleCountsExactlyItsPositions(t *testing.T) {
	s := schedule{couriers: 7}
	s.start(time.Minute, 0, 3*time.Second)
	for number := range 21 {
		due := s.due(number/7, number%7)
		if s.dueBefore(due) != int64(number) || s.dueBefore(due+1) != int64(number+1) {
			t.Errorf("position %d: %d before it, %d with it", number, s.dueBefore(due), s.dueBefore(due+1))
		}
	}
}

func TestUnreadPositionsCountAgainstTheP99(t *testing.T) {
	for unread, p99 := range map[int]float64{0: 5.1, 20: 5.1, 21: 30_000} {
		f := testFleet()
		f.deliver(0, 0, 1100, 5*time.Millisecond)
		f.deliver(1, 0, 1100-unread, 5*time.Millisecond)

		if f.unread() != int64(unread) || f.latencyMs(50) != 5.1 || f.latencyMs(99) != p99 {
			t.Errorf("%d unread: counted %d, p50 %v, p99 %v", unread, f.unread(), f.latencyMs(50), f.latencyMs(99))
		}
	}
}

func TestARepeatedPositionDoesNotReplaceAMissingOne(t *testing.T) {
	f := testFleet()
	f.deliver(0, 0, 1100, 0)
	f.deliver(1, 0, 1099, 0)
	f.deliver(1, 500, 501, 0)

	if repeated := f.readers[1].repeated.Load(); repeated != 1 || f.unread() != 1 {
		t.Errorf("%d repeated, %d unread", repeated, f.unread())
	}
}

func TestTheGoalIsMissedOnlyWhenTheP99CannotRecover(t *testing.T) {
	for late, isMissed := range map[int]bool{20: false, 21: true} {
		f := testFleet()
		f.deliver(0, 0, 300, time.Millisecond)
		// The slow warm-up does not count.
		f.deliver(1, 0, 100+late, time.Second)
		f.deliver(1, 100+late, 300, time.Millisecond)

		if f.hasMissedGoal(f.due(3, 0)+f.goal) != isMissed {
			t.Errorf("with %d late positions, expected %v", late, isMissed)
		}
	}
}
