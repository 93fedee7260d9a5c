package main

import (
	"bufio"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func override[T any](t *testing.T, option *T, value T) {
	before := *option
	*option = value
	t.Cleanup(func() { *option = before })
}

// writtenRecords encodes 100 writes of 10 keys, and decodes them with franz-go.
func writtenRecords(t *testing.T) []*kgo.Record {
	override(t, keys, 10)
	override(t, writes, 100)
	override(t, records, 100)
	override(t, random, true)
	override(t, partitions, 1)
	var b batch
	writer := keyedWriter{placed: placeKeys(), filler: valueFiller()}
	writer.encode(&b, 0)
	fetched := kmsg.FetchResponseTopicPartition{RecordBatches: append(b.header[:], b.records...)}
	decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &fetched, nil, nil)
	if decoded.Err != nil {
		t.Fatal(decoded.Err)
	}
	return decoded.Records
}

func TestTheVerifierAcceptsOnlyTheLastValueOfEveryKey(t *testing.T) {
	all := writtenRecords(t)
	for name, one := range map[string]struct {
		read []*kgo.Record
		want verifyResult
	}{
		"all writes":     {all, verifyResult{Records: 100}},
		"a lost write":   {all[:99], verifyResult{Records: 99, Wrong: 1}},
		"lost keys":      {all[99:], verifyResult{Records: 1, Missing: 9}},
		"an unknown key": {append([]*kgo.Record{{}}, all...), verifyResult{Records: 101, Unknown: 1}},
	} {
		v := newVerifier()
		for _, record := range one.read {
			v.add(record.Key, record.Value)
		}
		if got := v.result(); got != one.want {
			t.Errorf("%s: got %+v, want %+v", name, got, one.want)
		}
	}
}

func TestAWatcherCountsOnlyRecordsAndReportsTheEnd(t *testing.T) {
	stream := "HTTP/1.1 200 OK\r\n\r\n:\n\nevent: record\ndata: " + strings.Repeat("x", 100) +
		"\n\nevent: deleted\ndata: {}\n\nevent: end\ndata: busy\n\n"
	w := watcher{in: bufio.NewReaderSize(strings.NewReader(stream), 32)}
	if err := w.awaitRecord(); err != nil {
		t.Fatal(err)
	}
	if err := w.awaitRecord(); err == nil || !strings.Contains(err.Error(), "busy") {
		t.Errorf("got %v, want the reason of the end event", err)
	}
}
