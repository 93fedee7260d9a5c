// A flood in which a few hot partitions receive most of the batches.

package main

import "fmt"

// Each batch for a cold partition follows this many for hot ones, which therefore receive four fifths of the bytes.
const hotPerCold = 4

// skewedOrder returns the cycle in which a producer writes to a leader's partitions, of which those below hotCount are hot.
// Any hotPerCold+1 consecutive partitions of the cycle differ, because a request must not name a partition twice.
func skewedOrder(led []int32, hotCount int) ([]int32, error) {
	var hot, cold []int32
	for _, partition := range led {
		if int(partition) < hotCount {
			hot = append(hot, partition)
		} else {
			cold = append(cold, partition)
		}
	}
	if len(hot) < hotPerCold || len(cold) == 0 {
		return nil, fmt.Errorf("a leader has %d hot and %d cold partitions, but needs %d and 1", len(hot), len(cold), hotPerCold)
	}

	var order []int32
	for turn := range len(hot) * len(cold) {
		for step := range hotPerCold {
			order = append(order, hot[(turn*hotPerCold+step)%len(hot)])
		}
		order = append(order, cold[turn%len(cold)])
	}
	return order, nil
}
