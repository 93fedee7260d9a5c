// Reads a topic from its start to its end, and compares the last value of every key with the keyed workload.

package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

type verifyResult struct {
	Records int `json:"records"`
	// Keys without a record, keys whose last record is not their last write, and records with an unknown key.
	Missing int `json:"keys_missing"`
	Wrong   int `json:"keys_wrong"`
	Unknown int `json:"records_unknown"`
}

type keyState struct {
	lastWrite       int
	isRead, isRight bool
}

type verifier struct {
	verifyResult
	states map[string]*keyState
	filler []byte
}

func newVerifier() *verifier {
	v := &verifier{states: map[string]*keyState{}, filler: valueFiller()}
	states := make([]keyState, min(*keys, *writes))
	for write := range *writes {
		states[keyOfWrite(write)].lastWrite = write
	}
	for key := range states {
		v.states[string(appendKey(nil, key))] = &states[key]
	}
	return v
}

func (v *verifier) add(key, value []byte) {
	v.Records++
	state := v.states[string(key)]
	if state == nil {
		v.Unknown++
		return
	}
	rest, hasNumber := bytes.CutPrefix(value, appendNumber(nil, uint64(state.lastWrite)))
	state.isRead, state.isRight = true, hasNumber && bytes.Equal(rest, v.filler)
}

func (v *verifier) result() verifyResult {
	out := v.verifyResult
	for _, state := range v.states {
		if !state.isRead {
			out.Missing++
		} else if !state.isRight {
			out.Wrong++
		}
	}
	return out
}

func verifyKeys(t *kafkaTopic) verifyResult {
	v, unread := newVerifier(), map[int32]int64{}
	for partition, end := range t.endOffsets() {
		if end > 0 {
			unread[int32(partition)] = end
		}
	}
	client := newClient(kgo.ConsumeTopics(*topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	for len(unread) > 0 {
		limit, cancel := context.WithTimeout(context.Background(), setupLimit)
		fetches := client.PollFetches(limit)
		cancel()
		if err := fetches.Err(); err != nil {
			check(fmt.Errorf("reading up to the offsets %v: %w", unread, err))
		}
		fetches.EachRecord(func(record *kgo.Record) {
			v.add(record.Key, record.Value)
			if record.Offset+1 >= unread[record.Partition] {
				delete(unread, record.Partition)
			}
		})
	}
	return v.result()
}
