// Consumer groups that read the records as they arrive. Each has one franz-go member.

package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type group struct {
	client  *kgo.Client
	isReady atomic.Bool
	records atomic.Int64
}

type groups []group

// A recordHandler receives each new record, with the index of its group and the time of the poll that returned it.
type recordHandler func(group int, record *kgo.Record, at time.Duration)

// startGroups returns when every group has read the last record of every partition, which the probe has written.
func startGroups(take recordHandler, options ...kgo.Opt) groups {
	all := make(groups, *readers)
	for i := range all {
		name := fmt.Sprintf("%s-%d-%d", *topic, epoch.UnixMilli(), i)
		own := []kgo.Opt{kgo.ConsumerGroup(name), kgo.ConsumeTopics(*topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd().Relative(-1))}
		all[i].client = newClient(slices.Concat(own, options)...)
		go all[i].consume(i, take)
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

func (g *group) consume(index int, take recordHandler) {
	started := map[int32]bool{}
	for {
		fetches := g.client.PollFetches(context.Background())
		at := now()
		fetches.EachRecord(func(record *kgo.Record) {
			if !g.isReady.Load() {
				started[record.Partition] = true
				g.isReady.Store(len(started) == *partitions)
				return
			}
			take(index, record, at)
			g.records.Add(1)
		})
	}
}

// commit commits what each group has read since its last automatic commit, and passes the outcome to done.
func (all groups) commit(done func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)) {
	ctx, cancel := context.WithTimeout(context.Background(), drainLimit)
	defer cancel()
	for i := range all {
		all[i].client.CommitOffsetsSync(ctx, all[i].client.UncommittedOffsets(), done)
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
