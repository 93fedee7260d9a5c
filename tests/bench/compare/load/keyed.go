// The keyed workload (-keys), in which the number of a write determines its key and its value.
//
// A later run can therefore compute the last value of every key without any record of the run that wrote them.

package main

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A key is a 64-bit number in hexadecimal. A value begins with the number of its write in the same form.
const numberBytes = 16

func runKeyed() {
	var out any
	switch {
	case *watchers > 0:
		runWatchers()
		return
	case *verify:
		out = verifyKeys(openTopic())
	default:
		out = writeKeys(openTopic())
	}
	check(json.NewEncoder(os.Stdout).Encode(out))
}

// openTopic finds an existing topic. Unlike createTopic, it writes no record without a key.
func openTopic() *kafkaTopic {
	t := &kafkaTopic{admin: newClient(kgo.RequestTimeoutOverhead(setupLimit))}
	retry("waiting for the partition leaders", t.findLeaders)
	return t
}

func appendNumber(to []byte, number uint64) []byte {
	var raw [8]byte
	binary.BigEndian.PutUint64(raw[:], number)
	return hex.AppendEncode(to, raw[:])
}

// appendKey appends the key that `floe bench get` uses for this key number.
func appendKey(to []byte, key int) []byte { return appendNumber(to, uint64(key)*0x9e3779b97f4a7c15) }

// keyOfWrite returns a key number. The first writes cover every key once, also with -random.
func keyOfWrite(write int) int {
	if !*random || write < *keys {
		return write % *keys
	}
	mixed := uint64(write) * 0xd1342543de82ef95
	mixed = (mixed ^ mixed>>32) * 0xd1342543de82ef95
	return int((mixed >> 16) % uint64(*keys))
}

// valueFiller returns the part of a value that follows the number of its write.
func valueFiller() []byte {
	filler := make([]byte, *size-numberBytes)
	for i := range filler {
		filler[i] = byte('A' + i%26)
	}
	return filler
}

// placeKeys returns the partition of each key number, as Kafka's Java client chooses it.
func placeKeys() []int32 {
	placed := make([]int32, *keys)
	if *partitions == 1 {
		return placed
	}
	partitioner := kgo.StickyKeyPartitioner(nil).ForTopic(*topic)
	var record kgo.Record
	for key := range placed {
		record.Key = appendKey(record.Key[:0], key)
		placed[key] = int32(partitioner.Partition(&record, *partitions))
	}
	return placed
}
