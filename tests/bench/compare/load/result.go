// The output of a run.

package main

// A result has null for a figure that was not measured.
type result struct {
	Topic string `json:"topic"`
	// Whether SIGUSR1 ended the load.
	WasEnded bool `json:"was_ended"`

	// These cover the measured interval.
	Seconds       float64  `json:"seconds"`
	RecordsPerS   float64  `json:"records_per_s"`
	MBPerS        float64  `json:"mb_per_s"`
	P50           *float64 `json:"p50_ms"`
	P99           *float64 `json:"p99_ms"`
	Max           *float64 `json:"max_ms"`
	ReadP50       *float64 `json:"read_p50_ms"`
	ReadP99       *float64 `json:"read_p99_ms"`
	BacklogMBPerS float64  `json:"backlog_mb_per_s"`
	CPUPerBatch   *float64 `json:"cpu_us_per_batch"`
	NodeCores     float64  `json:"node_cores"`
	ClientCores   float64  `json:"client_cores"`
	StolenShare   float64  `json:"stolen_share"`
	RequestsPerS  float64  `json:"requests_per_s"`
	// Unlike Max, this includes requests that failed or began during the warm-up.
	LongestWait float64 `json:"longest_wait_s"`
	// The slowest connection's acknowledged bytes, relative to the mean of all connections and of those to its leader.
	// If only the first is low, the leaders differ, for example in their numbers of partitions or connections.
	SlowestShare          *float64 `json:"slowest_share"`
	SlowestShareOfALeader *float64 `json:"slowest_share_of_a_leader"`
	// The totals of all -devices.
	WrittenMBPerS float64                `json:"written_mb_per_s"`
	WritesPerS    float64                `json:"writes_per_s"`
	Threads       map[string]threadGroup `json:"threads"`

	// These include the warm-up. A request has failed if the response reports an error for any of its batches.
	Requests        int64            `json:"requests"`
	Failed          int64            `json:"failed"`
	Unanswered      int64            `json:"unanswered"`
	LostConnections int64            `json:"lost_connections"`
	Errors          map[string]int64 `json:"errors"`
	Verified        bool             `json:"offsets_verified"`
	Missing         int64            `json:"records_missing"`
	Surplus         int64            `json:"records_surplus"`
	AcknowledgedMB  float64          `json:"acknowledged_mb"`
	// With these, the caller can verify a topic that several generators share. A record in doubt may be in the log.
	Appended     int64 `json:"records_appended"`
	Acknowledged int64 `json:"records_acknowledged"`
	InDoubt      int64 `json:"records_in_doubt"`
	// The growth of the partitions' leader epochs, which includes transfers of leadership.
	Elections int `json:"elections"`

	// The nodes' resident bytes before the topic is created, before the producers connect, and after the last response.
	MemoryAtStart          int `json:"memory_at_start"`
	MemoryBeforeConnecting int `json:"memory_before_connecting"`
	MemoryAtEnd            int `json:"memory_at_end"`
}

func (r *result) addMeasurements(acks *latencies, first, last usage) {
	r.Seconds = (acks.until() - acks.from()).Seconds()
	batchesPerS := float64(acks.batches) / r.Seconds
	r.RecordsPerS = batchesPerS * float64(*records)
	r.MBPerS = r.RecordsPerS * float64(*size) / 1e6
	r.P50, r.P99, r.Max = acks.percentileMs(50), acks.percentileMs(99), acks.percentileMs(100)
	elapsed := (last.at - first.at).Seconds()
	r.NodeCores, r.ClientCores, r.StolenShare = last.since(first)
	r.RequestsPerS, r.LongestWait = float64(acks.requests)/r.Seconds, acks.longest.Seconds()
	r.WrittenMBPerS, r.WritesPerS = (last.writtenBytes-first.writtenBytes)/1e6/elapsed, (last.writes-first.writes)/elapsed
	r.Threads = groupThreads(first.threads, last.threads, elapsed)
	if batchesPerS > 0 && *pids != "" {
		r.CPUPerBatch = new(r.NodeCores / batchesPerS * 1e6)
	}
}

func (r *result) addCounts(counts *ledger, before, after []int64) {
	r.Requests, r.Failed, r.Unanswered = counts.requests.Load(), counts.failed.Load(), counts.unanswered.Load()
	r.LostConnections, r.Errors = counts.lostConnections.Load(), counts.errors
	r.AcknowledgedMB = float64(counts.acknowledged()) * float64(*records**size) / 1e6
	r.Verified = after != nil
	r.Missing, r.Surplus = counts.verify(before, after, int64(*records))

	r.Acknowledged = counts.acknowledged() * int64(*records)
	for i := range after {
		own := &counts.partitions[i]
		r.Appended += after[i] - before[i]
		r.InDoubt += (own.sent.Load() - own.acknowledged.Load() - own.refused.Load()) * int64(*records)
	}
}
