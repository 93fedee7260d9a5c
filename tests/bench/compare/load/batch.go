// Record batches that are encoded once and reused for every request.

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Positions in the header of a record batch (magic 2).
const (
	lengthAt          = 8
	lengthEnd         = 12
	crcAt             = 17
	crcEnd            = 21
	attributesAt      = 21
	lastOffsetDeltaAt = 23
	producerIDAt      = 43
	producerEpochAt   = 51
	sequenceAt        = 53
	headerBytes       = 61
	// The value of a batch's last record ends with the time at which the batch was due, or with zeros.
	stampBytes = 8
)

const (
	positionBytes = 150
	// With -indexed, every partition receives the same few keys.
	indexedKeys = 100
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A batch has a header of its own, but may share its records with other batches.
type batch struct {
	header  [headerBytes]byte
	records []byte
	// A CRC is linear: flipping one bit of the sequence number always flips the same bits of the CRC, whatever
	// the rest of the batch contains. A new sequence number therefore needs no pass over the records.
	crcFlips *[32]uint32
	// The position of the key in records, or 0 if there is none.
	keyAt int
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	for i := range size - stampBytes {
		value[i] = byte('A' + rand.Intn(26))
	}
	return value
}

// newBatch encodes a batch without a producer id.
func newBatch(count, size int) batch {
	value := randomValue(size)
	return sealedBatch(count, encodeRecords(count, func() []byte { return value }), kgo.CodecNone)
}

// newKeyedBatch encodes a batch of one record, whose key can be changed.
func newKeyedBatch(size int) batch {
	record := kmsg.Record{Key: appendKey(nil, 0), Value: randomValue(size)}
	record.Length = int32(len(record.AppendTo(nil)) - 1)

	b := sealedBatch(1, record.AppendTo(nil), kgo.CodecNone)
	b.keyAt = bytes.Index(b.records, record.Key)
	return b
}

// newJSONBatch encodes distinct records, and compresses them as franz-go's producer does.
func newJSONBatch(count int, codec string) batch {
	body := encodeRecords(count, randomPosition)
	if codec == "none" {
		return sealedBatch(count, body, kgo.CodecNone)
	}

	compressed, kind := must(kgo.DefaultCompressor(codecs[codec])).Compress(new(bytes.Buffer), body)
	return sealedBatch(count, compressed, kind)
}

// randomPosition returns a value of positionBytes that compresses as real events do.
func randomPosition() []byte {
	const format = `{"courier":"courier-%05d","order":"%09x","latitude":60.%06d,"longitude":24.%06d,"speed":%d,"status":"delivering","time_us":%d}`
	return fmt.Appendf(nil, format, rand.Intn(1e5), rand.Uint32(), rand.Intn(1e6), rand.Intn(1e6), 10+rand.Intn(40), time.Now().UnixMicro())
}

func encodeRecords(count int, nextValue func() []byte) (body []byte) {
	for i := range count {
		record := kmsg.Record{OffsetDelta: int32(i), Value: nextValue()}
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		body = record.AppendTo(body)
	}
	return body
}

func sealedBatch(count int, body []byte, compression kgo.CompressionCodecType) batch {
	b := batch{header: newHeader(count, len(body)), records: body, crcFlips: new([32]uint32)}
	binary.BigEndian.PutUint16(b.header[attributesAt:], uint16(compression))

	crc := b.seal()
	for bit := range b.crcFlips {
		flipped := b
		binary.BigEndian.PutUint32(flipped.header[sequenceAt:], ^(uint32(1) << bit))
		b.crcFlips[bit] = crc ^ flipped.seal()
	}
	return b
}

// newHeader encodes a header without a CRC.
func newHeader(count, recordsBytes int) [headerBytes]byte {
	timestamp := time.Now().UnixMilli()
	header := kmsg.RecordBatch{
		Length: int32(headerBytes - lengthEnd + recordsBytes), PartitionLeaderEpoch: -1, Magic: 2,
		LastOffsetDelta: int32(count - 1), FirstTimestamp: timestamp, MaxTimestamp: timestamp,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: int32(count),
	}
	return [headerBytes]byte(header.AppendTo(nil))
}

// seal computes the CRC over the whole batch.
func (b *batch) seal() uint32 {
	crc := crc32.Update(crc32.Checksum(b.header[crcEnd:], castagnoli), castagnoli, b.records)
	binary.BigEndian.PutUint32(b.header[crcAt:], crc)
	return crc
}

func (b *batch) setProducer(id int64, epoch int16) {
	binary.BigEndian.PutUint64(b.header[producerIDAt:], uint64(id))
	binary.BigEndian.PutUint16(b.header[producerEpochAt:], uint16(epoch))
	b.seal()
}

func (b *batch) setSequence(sequence int32) {
	crc := binary.BigEndian.Uint32(b.header[crcAt:])
	changed := binary.BigEndian.Uint32(b.header[sequenceAt:]) ^ uint32(sequence)
	for bit := 0; changed != 0; bit, changed = bit+1, changed>>1 {
		if changed&1 == 1 {
			crc ^= b.crcFlips[bit]
		}
	}
	binary.BigEndian.PutUint32(b.header[sequenceAt:], uint32(sequence))
	binary.BigEndian.PutUint32(b.header[crcAt:], crc)
}

// unshare must precede stamp and setKey.
func (b *batch) unshare() { b.records = slices.Clone(b.records) }

// stamp stores the time for the consumer groups. Only the record's header count follows the value.
func (b *batch) stamp(due time.Duration) {
	binary.BigEndian.PutUint64(b.records[len(b.records)-1-stampBytes:], uint64(due))
	b.seal()
}

func (b *batch) setKey(key int) {
	appendKey(b.records[:b.keyAt], key)
	b.seal()
}

func stampOf(value []byte) time.Duration {
	return time.Duration(binary.BigEndian.Uint64(value[len(value)-stampBytes:]))
}
