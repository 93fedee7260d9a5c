// How evenly the connections share the throughput. All batches have the same size, so batches stand for bytes.

package main

// A share is what one connection had acknowledged in the measured interval.
type share struct {
	leader  string
	batches int
}

// slowestShare divides the smallest share by the mean. It returns nil if nothing was acknowledged.
func slowestShare(shares []share) *float64 {
	least, total := shares[0].batches, 0
	for _, one := range shares {
		least, total = min(least, one.batches), total+one.batches
	}
	if total == 0 {
		return nil
	}
	return new(float64(least*len(shares)) / float64(total))
}

// slowestShareOfALeader compares only connections to the same leader, and returns the worst result.
func slowestShareOfALeader(shares []share) *float64 {
	byLeader := map[string][]share{}
	for _, one := range shares {
		byLeader[one.leader] = append(byLeader[one.leader], one)
	}
	var worst *float64
	for _, own := range byLeader {
		if found := slowestShare(own); found != nil && (worst == nil || *found < *worst) {
			worst = found
		}
	}
	return worst
}
