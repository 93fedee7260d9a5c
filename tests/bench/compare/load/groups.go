// Consumer groups that read the records as they arrive. Each has one franz-go member.

package main

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

type group struct {
	isReady atomic.Bool
	records atomic.Int64
}

type groups []group

// startGroups returns when every group has read the last record of every partition, which the probe has written.
func startGroups(reads *latencies) groups {
	all := make(groups, *readers)
	for i := range all {
		go all[i].consume(fmt.Sprintf("%s-%d-%d", *topic, epoch.UnixMilli(), i), reads)
	}
	for i := range all {
		retry("starting the consumer groups", func() error {
			if !all[i].isReady.Load() {
				return fmt.Errorf("group %d does not receive records from every partition", i)
			}
			return nil
		})
	}
	return all
}

func (g *group) consume(name string, reads *latencies) {
	last := kgo.NewOffset().AtEnd().Relative(-1)
	client := newClient(kgo.ConsumerGroup(name), kgo.ConsumeTopics(*topic), kgo.ConsumeResetOffset(last))
	started := map[int32]bool{}
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			if !g.isReady.Load() {
				started[record.Partition] = true
				g.isReady.Store(len(started) == *partitions)
				return
			}
			reads.add(stampOf(record.Value), 1)
			g.records.Add(1)
		})
	}
}

// await returns when every group has read the given number of records.
func (all groups) await(records int64) {
	for i := range all {
		retry("waiting for the consumer groups", func() error {
			if read := all[i].records.Load(); read < records {
				return fmt.Errorf("group %d has read %d of %d acknowledged records", i, read, records)
			}
			return nil
		})
	}
}
